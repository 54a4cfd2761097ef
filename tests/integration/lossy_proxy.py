"""A proxy before a node that loses the reply to one request."""

import contextlib
import select
import socket
import socketserver
import threading

from quorate.wire.resp_client import encode_command

# A Clerk would leave the proxy if it learned the leader's address.
LEADER_QUERY = encode_command("QUORATE.LEADER")
NIL_QUERY = encode_command("CLIENT", "GETNAME")


def _bulk(host, port):
    return encode_command(f"{host}:{port}").removeprefix(b"*1\r\n")


@contextlib.contextmanager
def losing_reply(address, marker, then=lambda: None, restored=None, members=()):
    """Yields a port. In place of the first reply after `marker`, calls `then` and disconnects.

    With the event `restored`, it then passes nothing on until that is set.

    A client that learned a node's own address would switch to it whenever a busy machine delayed
    this proxy, and no reply would be lost. So the node and the cluster's other `members` each get
    a port here, and the replies name these ports.
    """
    lost, disguises = threading.Event(), {}

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            is_marked = False
            with contextlib.suppress(OSError), socket.create_connection(self.server.node) as node:
                while True:
                    source = select.select([self.request, node], [], [])[0][0]
                    if not (data := source.recv(65536)):
                        return
                    if restored is not None and lost.is_set() and not restored.is_set():
                        return
                    if source is node and is_marked and not lost.is_set():
                        lost.set()
                        then()
                        return
                    is_marked |= marker in data
                    if source is node:
                        for real, disguise in disguises.items():
                            data = data.replace(_bulk(*real), _bulk(*disguise))
                        self.request.sendall(data)
                    else:
                        node.sendall(data.replace(LEADER_QUERY, NIL_QUERY))

    with contextlib.ExitStack() as stack:
        for node in {address, *members}:
            server = stack.enter_context(socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler))
            server.daemon_threads, server.node, disguises[node] = True, node, server.server_address
            threading.Thread(target=server.serve_forever, args=(0.01,)).start()
            stack.callback(server.shutdown)
        yield disguises[address][1]
    assert lost.is_set(), "no reply was lost"
