"""A log file that accepts no output until the test reads it."""

import os


class StuckOutput:
    """A full named pipe in the place of a log file."""

    def __init__(self, path):
        path.parent.mkdir(parents=True, exist_ok=True)
        os.mkfifo(path)
        self._path = path
        self._descriptor = os.open(path, os.O_RDWR | os.O_NONBLOCK)
        self.fill()

    def fill(self):
        for size in (4096, 1):
            try:
                while True:
                    os.write(self._descriptor, b"\n" * size)
            except BlockingIOError:
                pass

    def read(self):
        """Returns what was written to the pipe, without the line breaks that filled it."""
        data = b""
        try:
            while True:
                data += os.read(self._descriptor, 65_536)
        except BlockingIOError:
            return data.decode().lstrip("\n")

    def close(self):
        """Closes the pipe; programs that write to it get an error."""
        self._path.unlink()
        os.close(self._descriptor)
