"""Slow work in threads that do not keep the process alive."""

import asyncio
import threading
from collections import deque
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import Future
from functools import partial
from itertools import islice
from typing import TypeVar

ItemT = TypeVar("ItemT")
ResultT = TypeVar("ResultT")

READ_AHEAD = 8
"""How many items `map_ahead` works on at a time."""


def _start(work: Callable[[], ResultT]) -> "Future[ResultT]":
    """Starts a daemon thread. An executor's threads would delay the exit if they hang."""
    future: Future[ResultT] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:  # noqa: BLE001 - raised by the future
            future.set_exception(error)

    threading.Thread(target=run, name="background", daemon=True).start()
    return future


def in_background(work: Callable[[], ResultT]) -> "asyncio.Future[ResultT]":
    """Starts work in a thread at once. Cancelling the future does not stop the work."""
    return asyncio.wrap_future(_start(work))


def map_ahead(
    work: Callable[[ItemT], ResultT], items: Iterable[ItemT]
) -> Generator[ResultT, None, None]:
    """Yields what `map` would, while it works on the next items."""
    started = (_start(partial(work, item)) for item in items)
    pending = deque(islice(started, READ_AHEAD))
    while pending:
        result = pending.popleft().result()
        pending.extend(islice(started, 1))
        yield result
