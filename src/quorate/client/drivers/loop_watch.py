"""Detects the shutdown of an asyncio event loop."""

import contextlib
from collections.abc import AsyncGenerator, Callable


class LoopWatch:
    """Calls `on_shutdown` when the running event loop shuts down, unless it is cancelled before.

    The watch is an asynchronous generator, which `asyncio.run` closes after it has cancelled all
    tasks. The order matters, because cancelling a task may abandon a pop.
    """

    def __init__(self, on_shutdown: Callable[[], None]) -> None:
        self._on_shutdown: Callable[[], None] | None = on_shutdown
        self._generator = self._wait()
        with contextlib.suppress(StopIteration):
            self._generator.asend(None).send(None)

    def cancel(self) -> None:
        on_shutdown, self._on_shutdown = self._on_shutdown, None
        if on_shutdown is not None:
            with contextlib.suppress(StopIteration):
                self._generator.aclose().send(None)

    async def _wait(self) -> AsyncGenerator[None]:
        try:
            yield
        finally:
            on_shutdown, self._on_shutdown = self._on_shutdown, None
            if on_shutdown is not None:
                on_shutdown()
