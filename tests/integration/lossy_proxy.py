"""A proxy before one node that loses the reply to one request."""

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
def losing_reply(address, marker, then=lambda: None, restored=None):
    """Yields a port. In place of the first reply after `marker`, calls `then` and disconnects.

    With the event `restored`, it then passes nothing on until that is set. Clients cannot evade
    this outage, because the node's replies name the proxy's address.
    """
    lost = threading.Event()

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            is_marked = False
            with contextlib.suppress(OSError), socket.create_connection(address) as node:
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
                        if restored is not None:
                            data = data.replace(_bulk(*address), _bulk(*server.server_address))
                        self.request.sendall(data)
                    else:
                        node.sendall(data.replace(LEADER_QUERY, NIL_QUERY))

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()
    assert lost.is_set(), "no reply was lost"
