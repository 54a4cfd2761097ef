"""Uncaught errors that real event loops report: some of them end the server."""

import asyncio
import errno
import gc
from collections.abc import Callable
from typing import Any

import pytest
import uvloop

from quorate.server.life.stop import fatal_error

pytestmark = pytest.mark.long


@pytest.fixture(params=[asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def reported(request):
    """Runs something on an event loop, and returns the fatal error of each report."""

    def run(cause: Callable[[asyncio.AbstractEventLoop], Any]) -> list[BaseException | None]:
        failures: list[BaseException | None] = []

        async def main() -> None:
            loop = asyncio.get_running_loop()
            loop.set_exception_handler(lambda _loop, context: failures.append(fatal_error(context)))
            cause(loop)
            await asyncio.sleep(0)
            await asyncio.sleep(0)
            gc.collect()

        with asyncio.Runner(loop_factory=request.param) as runner:
            runner.run(main())
        return failures

    return run


def fail(error):
    raise error


async def fail_in_task(error):
    raise error


@pytest.mark.parametrize(
    "error",
    [
        AssertionError("an invariant"),
        TimeoutError("of our own"),
        ConnectionResetError("in our own code"),
        OSError(errno.EIO, "the disk"),
    ],
    ids=lambda error: type(error).__name__,
)
def test_own_errors_end_the_server(reported, error):
    assert reported(lambda loop: loop.call_soon(fail, error)) == [error]
    assert reported(lambda loop: loop.create_task(fail_in_task(error)) and None) == [error]


@pytest.mark.parametrize(
    "error",
    [
        OSError(errno.EHOSTUNREACH, "No route to host"),
        ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused"),
        TimeoutError(),
    ],
    ids=lambda error: type(error).__name__,
)
def test_late_connection_errors_end_nothing(reported, error):
    assert reported(lambda loop: loop.create_future().set_exception(error)) == [None]


def test_an_error_without_exception_ends_it(reported):
    (failure,) = reported(lambda loop: loop.call_exception_handler({"message": "a broken handle"}))
    assert str(failure) == "a broken handle"
