"""The event loops on which the tests of this folder run."""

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

on_both_loops = pytest.mark.asyncio(loop_factories=["production", "standard"])
"""Marks a test of a client, which most programs run on the standard loop."""

stepped = pytest.mark.asyncio(loop_factories=["stepped"])
"""Marks a test that moves the clock itself, by `asyncio.get_running_loop().step()`."""


@pytest.hookimpl(optionalhook=True)  # pytest-asyncio has it from 1.4 on
def pytest_asyncio_loop_factories(item):
    """Runs tests on an event loop as production has it, unless they are marked otherwise."""
    marker = item.get_closest_marker("asyncio")
    chooses = marker is not None and "loop_factories" in marker.kwargs
    return FACTORIES if chooses else {"production": FACTORIES["production"]}
