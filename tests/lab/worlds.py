"""Runs `async def` tests on the scheduler of a `LabWorld`, which has its own clock."""

import functools

import pytest

on_both_clocks = pytest.mark.parametrize("world", ["virtual", "real"], indirect=True)


def in_world(test):
    """Makes a test for pytest from an `async def` whose first argument is a world, or has one."""

    @functools.wraps(test)
    def run(**arguments):
        first = next(iter(arguments.values()))
        world = getattr(first, "world", first)
        try:
            world.tasks.run(test(**arguments))
        finally:
            world.network.close()
            world.tasks.cancel_all()

    return run
