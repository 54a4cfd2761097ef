"""The event loops on which tests run."""

import asyncio

import pytest
import uvloop


class SteppedLoop(asyncio.SelectorEventLoop):
    """An event loop whose clock stands still until the test moves it: timers without waiting.

    Sockets and threads work as ever.
    """

    def __init__(self):
        self._time_s = 0.0
        super().__init__()

    def time(self):
        return self._time_s

    def step(self, seconds: float) -> None:
        """Lets time pass; timers that are due then fire when the loop goes on."""
        self._time_s += seconds


FACTORIES = {
    "production": uvloop.new_event_loop,
    "standard": asyncio.SelectorEventLoop,
    "stepped": SteppedLoop,
}
_ON_UVLOOP = (
    "tests/server/",
    "tests/runtime/",
    "tests/cli/bench/",
    "tests/cli/up/",
    "tests/client/",
)

on_both_loops = pytest.mark.asyncio(loop_factories=["production", "standard"])
"""Marks a test of a client, which most programs run on the standard loop."""

stepped = pytest.mark.asyncio(loop_factories=["stepped"])
"""Marks a test that moves the clock itself, by `asyncio.get_running_loop().step()`."""


def pytest_asyncio_loop_factories(item):
    """Chooses the loop that the tested code has in production, unless the test is marked."""
    marker = item.get_closest_marker("asyncio")
    if marker is not None and "loop_factories" in marker.kwargs:
        return FACTORIES
    name = "production" if item.nodeid.startswith(_ON_UVLOOP) else "standard"
    return {name: FACTORIES[name]}
