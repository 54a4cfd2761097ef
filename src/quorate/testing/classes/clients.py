"""The program's clients: each lives in the process of one node, and dies and starts with it."""

import asyncio
import inspect
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

from quorate.classes.errors import VersionNotInForceError
from quorate.client.core.errors import CommandError, NotExecutedError, OutcomeUnknownError
from quorate.embedded.async_handle import AsyncNodeHandle
from quorate.embedded.base_handle import ClassT_co
from quorate.embedded.class_calls import ClassCalls
from quorate.embedded.link import NodeLink
from quorate.testing.classes.calls import CLIENT_ROUND, ClientRound
from quorate.testing.classes.local_inputs import is_users_file
from quorate.testing.classes.steps import MistakeError
from quorate.testing.classes.subject import ClientFunction, describe_error
from quorate.testing.simulator.checks.history import Writer

_MAX_RESTART_PAUSE_S = 0.1


class SimulatedNode(AsyncNodeHandle[ClassT_co]):
    """What a simulated client gets: the calls and events of an `AsyncEmbeddedNode`.

    Attributes:
        random: this client's random numbers, which the seed of the run determines.
        client: a name that no other client of the run has, such as `worker 2`. It stays the same
            when the client starts again.
    """

    def __init__(self, link: NodeLink, calls: ClassCalls, client: str, rng: random.Random) -> None:
        super().__init__(link, calls)
        self.random = rng
        self.client = client

    async def sleep(self, seconds: float) -> None:
        """Waits in virtual time, as `asyncio.sleep` does here."""
        await asyncio.sleep(seconds)


class ProgramClient:
    """Runs a client's function again and again, in each process of its node.

    Args:
        function: the user's function.
        number: its position among the clients, from 1.
        rng: its random numbers.
        report: called with a mistake of the client.

    Attributes:
        function: the user's function.
        name: the name of the function, and the number.
        has_returned: whether the function has ever returned.
        repeats: whether the function is run again when it has ended.
    """

    def __init__(
        self,
        function: ClientFunction,
        number: int,
        *,
        rng: random.Random,
        report: Callable[[MistakeError], None],
    ) -> None:
        self.function = function
        name = getattr(getattr(function, "func", function), "__name__", "client")
        self.name = f"{name.strip('<>')} {number}"
        self.has_returned = False
        self.repeats = True
        self._rng = rng
        self._report = report
        self._starts = 0
        self._task: asyncio.Task[None] | None = None

    def start(self, link: NodeLink, calls: ClassCalls) -> None:
        """Starts the client on the running loop."""
        self._starts += 1
        writer = Writer(f"{self.name}-{self._starts}".encode())
        node: SimulatedNode[Any] = SimulatedNode(link, calls, self.name, self._rng)
        self._task = asyncio.create_task(self._repeat(node, writer))

    @property
    def is_running(self) -> bool:
        return self._task is not None and not self._task.done()

    def describe_wait(self) -> str:
        """Returns the line of the user's code in which the client waits."""
        assert self._task is not None
        place, waiting = "", self._task.get_coro()
        while frame := getattr(waiting, "cr_frame", None):
            if is_users_file(path := frame.f_code.co_filename):
                place = f" at {Path(path).name}:{frame.f_lineno}"
            waiting = waiting.cr_await  # type: ignore[union-attr]
        return f"{self.name} still runs{place}"

    async def _repeat(self, node: SimulatedNode[Any], writer: Writer) -> None:
        loop = asyncio.get_running_loop()
        while True:
            CLIENT_ROUND.set(this_round := ClientRound(writer, []))
            try:
                await self._run_once(node)
            except BaseException as error:  # `pytest.raises` fails with no `Exception`
                if loop.is_closed() or isinstance(error, KeyboardInterrupt):
                    raise
                self._judge(error)
            for listener in this_round.listeners:
                listener.remove()
            await asyncio.sleep(self._rng.uniform(0, _MAX_RESTART_PAUSE_S))
            if not self.repeats:
                return

    def _judge(self, error: BaseException) -> None:
        _, others = BaseExceptionGroup("", [error]).split(_is_caused_by_faults)
        if others is not None:
            self._report(MistakeError(f"Client {self.name} has raised {describe_error(others)}"))

    async def _run_once(self, node: SimulatedNode[Any]) -> None:
        running = self.function(node)
        if not inspect.isawaitable(running):
            raise TypeError("a client is an `async def client(node)`, which awaits each call")
        await running
        self.has_returned = True


def _is_caused_by_faults(error: BaseException) -> bool:
    """Whether a client that this error has ended starts again, as it would under a supervisor."""
    kinds = (NotExecutedError, OutcomeUnknownError, VersionNotInForceError)
    return isinstance(error, kinds) and not isinstance(error, CommandError)
