"""How much space the file system of a directory has left."""

import asyncio
import shutil
from functools import partial

from quorate.runtime.background import in_background


def free_bytes(directory: str) -> int | None:
    """Returns the space that a process without privileges may use; None if that is not known."""
    try:
        return shutil.disk_usage(directory).free
    except OSError:
        return None


class FreeSpace:
    """Measures in a thread, because a network file system that hangs would stop the node."""

    PERIOD_S = 1.0

    def __init__(self, directory: str) -> None:
        self._measure = partial(free_bytes, directory)
        self._bytes = self._measure()
        self._due_at: float | None = 0.0  # None during a measurement

    def read(self) -> int | None:
        """Returns the last measurement, and begins the next one if that is due."""
        now = asyncio.get_running_loop().time()
        if self._due_at is not None and self._due_at <= now:
            self._due_at = None
            in_background(self._measure).add_done_callback(partial(self._store, now))
        return self._bytes

    def _store(self, began_at: float, measurement: "asyncio.Future[int | None]") -> None:
        self._bytes, self._due_at = measurement.result(), began_at + self.PERIOD_S
