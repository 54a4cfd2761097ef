"""A TCP relay in front of a node, which lets a test act in the middle of a long reply."""

import contextlib
import socket
import threading

from quorate.runtime.net.local_ports import LOOPBACK


@contextlib.contextmanager
def relay(target, *, after_bytes, then):
    """Yields the relay's address.

    Once in each connection, when the node has sent more than `after_bytes`, its next bytes go
    through `then`. That returns what the client gets; nothing ends the connection.
    """

    def copy(source, sink, limit):
        with contextlib.suppress(OSError):
            while data := source.recv(64 * 1024):
                if limit is not None and (limit := limit - len(data)) < 0:
                    data, limit = then(data), None
                if not data:
                    break
                sink.sendall(data)
        for end in (source, sink):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def serve(client):
        with contextlib.suppress(OSError), client, socket.create_connection(target) as node:
            requests = threading.Thread(target=copy, args=(client, node, None), daemon=True)
            requests.start()
            copy(node, client, after_bytes)
            requests.join()

    def accept(listener):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=serve, args=(listener.accept()[0],), daemon=True).start()

    with socket.create_server((LOOPBACK, 0)) as listener:
        accepting = threading.Thread(target=accept, args=(listener,), daemon=True)
        accepting.start()
        try:
            yield f"{LOOPBACK}:{listener.getsockname()[1]}"
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            accepting.join()
