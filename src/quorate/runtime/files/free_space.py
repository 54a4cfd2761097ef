"""How much space the file system of a directory has left."""

import shutil
import threading
import weakref
from collections.abc import Callable

PERIOD_S = 1.0


def free_bytes(directory: str) -> int | None:
    """Returns the space that a process without privileges may use; None if that is not known."""
    try:
        return shutil.disk_usage(directory).free
    except OSError:
        return None


class FreeSpace:
    """Measures in a thread, because a network file system that hangs would stop the node."""

    def __init__(self, directory: str) -> None:
        self._directory = directory
        self._bytes = free_bytes(directory)
        measure = weakref.WeakMethod(self._measure)  # the thread ends when this object is gone
        threading.Thread(target=_repeat, args=(measure,), name="free-space", daemon=True).start()

    def read(self) -> int | None:
        """Returns the last measurement."""
        return self._bytes

    def _measure(self) -> None:
        self._bytes = free_bytes(self._directory)


def _repeat(reference: "weakref.WeakMethod[Callable[[], None]]") -> None:
    while (work := reference()) is not None:
        work()
        del work
        threading.Event().wait(PERIOD_S)  # `time.sleep` fails under libfaketime
