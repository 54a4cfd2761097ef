"""Limits the processor time of tests that run all their code in this process.

On a busy machine a simulation may take minutes of real time, but its processor time stays the same.
So such a test has a limit in processor time, and a much higher one in real time, in case it waits
for ever. Tests that start other processes have only a limit in real time (`timeout` in
`pyproject.toml`).
"""

import functools
import math
import signal
import threading
import time
from collections.abc import Generator

import pytest
from tests.support import stages

DEFAULT_S = 120.0
REAL_TIME_FACTOR = 10
_LOOK_EVERY_S = 0.5


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--processor-seconds",
        type=float,
        default=DEFAULT_S,
        help="how much processor time a test may take that has no `processor` mark",
    )


def starts_processes(item: pytest.Item) -> bool:
    return stages.starts_processes(stages.markers_of(item))


def limit_s(item: pytest.Item) -> float | None:
    """Returns the limit on a test's processor time; None if it starts other processes."""
    mark = item.get_closest_marker("processor")
    if mark is not None:
        return float(mark.args[0])
    if starts_processes(item):
        return None
    return float(item.config.getoption("--processor-seconds"))


def limit_real_time(items: list[pytest.Item]) -> None:
    """Gives each test with a limit in processor time a matching one in real time."""
    for item in items:
        limit = limit_s(item)
        if limit is not None:
            item.add_marker(pytest.mark.timeout(REAL_TIME_FACTOR * limit))


class Watch:
    """Ends the running test by a signal when its processor time is used up.

    A thread checks the clock. A timer of the kernel (`ITIMER_PROF`) would make that clock advance
    in steps of milliseconds, and tests read it too.
    """

    def __init__(self) -> None:
        self.due_at = math.inf
        self._test_thread = threading.get_ident()
        signal.signal(signal.SIGPROF, lambda _number, _frame: self._end_test())
        threading.Thread(target=self._look, name="processor time", daemon=True).start()

    def _look(self) -> None:
        while True:
            time.sleep(_LOOK_EVERY_S)
            if time.process_time() > self.due_at:
                signal.pthread_kill(self._test_thread, signal.SIGPROF)

    def _end_test(self) -> None:
        if time.process_time() > self.due_at:  # it may have ended since
            pytest.fail("it has used a processor for longer than it may")


_watch = functools.cache(Watch)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    limit = limit_s(item)
    if limit is None:
        return (yield)
    watch = _watch()
    watch.due_at = time.process_time() + limit
    try:
        return (yield)
    finally:
        watch.due_at = math.inf
