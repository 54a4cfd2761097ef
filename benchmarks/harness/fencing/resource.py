"""A fenced resource outside both systems: it refuses a token below the greatest that it has seen.

It listens on a Unix socket, which no fault of the network reaches.
"""

import contextlib
import json
import socket
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

from benchmarks.harness.fencing.verdict import Write
from benchmarks.harness.jobs.ledger import now_s

_MESSAGE_BYTES = 256


class Resource:
    """Takes the writes of `contender`.

    Attributes:
        path: of its socket.
        writes: all that have arrived, in order.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.writes: list[Write] = []
        self._greatest_token = 0

    def serve(self, listener: socket.socket) -> None:
        """Takes writes until an empty message arrives."""
        while message := listener.recv(_MESSAGE_BYTES):
            contender, granted_s, checked_s, token = json.loads(message)
            is_accepted = token is None or token >= self._greatest_token
            self._greatest_token = max(self._greatest_token, token or 0)
            self.writes.append(Write(contender, granted_s, checked_s, token, now_s(), is_accepted))


@contextlib.contextmanager
def running_resource() -> Iterator[Resource]:
    with (
        tempfile.TemporaryDirectory() as directory,  # the path of a socket has to be short
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener,
    ):
        resource = Resource(Path(directory, "resource"))
        listener.bind(str(resource.path))
        thread = threading.Thread(target=resource.serve, args=(listener,))
        thread.start()
        try:
            yield resource
        finally:
            listener.sendto(b"", str(resource.path))
            thread.join()
