"""A small cluster for tests of the Clerks' I/O: threads of this process that speak enough RESP."""

import contextlib
import socket
import socketserver
import threading


def execute_all(_server, _request):
    """The `on_request` of a cluster without faults."""


class Server(socketserver.ThreadingTCPServer):
    """One server of a `FakeCluster`, in a thread of its own."""

    daemon_threads = True
    allow_reuse_address = True

    def __init__(self, cluster):
        super().__init__(("127.0.0.1", 0), Handler)
        self.cluster = cluster
        self.connections = []
        self.seen = []
        self.address = f"127.0.0.1:{self.server_address[1]}"
        self.thread = threading.Thread(target=self.serve_forever, args=(0.01,))
        self.thread.start()

    def has_seen(self, command):
        return any(request[0] == command for request in self.seen)

    def drop_connections(self):
        for connection in self.connections:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def stop(self):
        self.shutdown()
        self.thread.join()
        self.server_close()
        self.drop_connections()


class Handler(socketserver.StreamRequestHandler):
    server: Server

    def handle(self):
        self.server.connections.append(self.connection)
        with contextlib.suppress(OSError, ValueError):
            while (count := self.rfile.readline()).startswith(b"*"):
                request = [
                    self.rfile.read(int(self.rfile.readline()[1:]) + 2)[:-2]
                    for _ in range(int(count[1:]))
                ]
                self.server.seen.append(request)
                reply = self.server.cluster.reply(self.server, request)
                if reply is None:
                    return
                self.wfile.write(reply)


class FakeCluster:
    """Servers that share one table, with the faults that a test asks for.

    Attributes:
        on_request: called with the server and each request. Returns the reply as `reply` does, or
            None to execute the request.
        lost_replies: how many of the next writes are executed without a reply.
        leader: the reply to `QUORATE.LEADER`.
    """

    def __init__(self, size=2):
        self.lock = threading.Lock()
        self.values = {}
        self.replies = {}
        self.acked = {}
        self.leader = b"$-1\r\n"
        self.members = b"*1\r\n:0\r\n"
        self.on_request = execute_all
        self.lost_replies = 0
        self.servers = [Server(self) for _ in range(size)]
        self.addresses = [server.address for server in self.servers]

    def stop(self):
        for server in self.servers:
            server.stop()

    def drop_connections(self):
        for server in self.servers:
            server.drop_connections()

    def set_members(self, *addresses):
        bulks = [b"$%d\r\n%b\r\n" % (len(address), address.encode()) for address in addresses]
        self.members = b"*%d\r\n:5\r\n%b" % (1 + len(bulks), b"".join(bulks))

    def hold_back(self, word, on_arrival):
        """Neither executes nor answers the first request that contains this word.

        Returns:
            A list to which that request is added before `on_arrival` is called.
        """
        held = []

        def on_request(_server, request):
            if held or word not in request:
                return None
            held.append(request)
            on_arrival()
            return b""

        self.on_request = on_request
        return held

    def reply(self, server, request):
        """Returns the reply as bytes: `b""` for no reply, None to close the connection."""
        instead = self.on_request(server, request)
        if instead is not None:
            return instead
        with self.lock:
            reply = self.execute(request)
            if request[0] == b"ONCE" and self.lost_replies:
                self.lost_replies -= 1
                return None
            return reply

    def execute(self, request):
        match request:
            case [b"QUORATE.IDENTITY"]:
                return b"*5\r\n$4\r\nfake\r\n$1\r\n1\r\n:1\r\n:1\r\n*0\r\n"
            case [b"QUORATE.LEADER"]:
                return self.leader
            case [b"QUORATE.SERVERS"]:
                return self.members
            case [b"QUORATE.SESSION"]:
                self.acked[b"%d" % (len(self.acked) + 1)] = 0
                return b":%d\r\n" % len(self.acked)
            case [b"ONCE", session, seq, acked, *command]:
                self.acked[session] = max(self.acked[session], int(acked))
                if int(seq) <= self.acked[session]:
                    return b"-STALE\r\n"
                if (session, int(seq)) not in self.replies:
                    self.replies[session, int(seq)] = self.execute(command)
                return self.replies[session, int(seq)]
            case [b"SET", key, value]:
                self.values[key] = value
                return b"+OK\r\n"
            case [b"APPEND", _, b"too large"]:
                return b"-ERR value is too large\r\n"
            case [b"APPEND", key, value]:
                self.values[key] = self.values.get(key, b"") + value
                return b":%d\r\n" % len(self.values[key])
            case [b"DEL", key]:
                return b":%d\r\n" % (self.values.pop(key, None) is not None)
            case [b"GET", key]:
                found = self.values.get(key)
                return b"$-1\r\n" if found is None else b"$%d\r\n%b\r\n" % (len(found), found)
        return b"-ERR unknown command\r\n"

    def count_requests(self, command):
        return sum(command in request for server in self.servers for request in server.seen)


def unused_address():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"
