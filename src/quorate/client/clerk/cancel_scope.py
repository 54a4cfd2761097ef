"""Ends a waiting call from another thread or task, without closing the Clerk."""

import contextlib
import threading
from collections.abc import Callable, Iterator

from quorate.client.core.errors import NotExecutedError


class CancelScope:
    """Covers one call at a time. After `cancel`, that call and all later ones fail."""

    def __init__(self) -> None:
        self.is_cancelled = False
        self._lock = threading.RLock()  # a signal handler may cancel
        self._interrupt: Callable[[], None] | None = None

    def cancel(self) -> None:
        with self._lock:  # so that the call's link cannot pass to another call meanwhile
            self.is_cancelled = True
            if self._interrupt is not None:
                self._interrupt()

    @contextlib.contextmanager
    def covering(self, interrupt: Callable[[], None]) -> Iterator[None]:
        """Within this block, `cancel` calls `interrupt`."""
        try:
            self._interrupt = interrupt
            if self.is_cancelled:
                raise NotExecutedError("the call was cancelled")
            yield
        finally:
            with self._lock:
                self._interrupt = None
