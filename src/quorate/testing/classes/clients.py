"""The application's clients, and the simulated servers that run them.

Each server process contains a node, an event loop and some of the clients. A client dies when that
process dies, and starts again when the process restarts.
"""

import asyncio
import inspect
import random
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from quorate.classes.errors import VersionNotInForceError
from quorate.classes.host import ClassHost
from quorate.classes.replicated import Replicated
from quorate.client.core.errors import CommandError, NotExecutedError, OutcomeUnknownError
from quorate.embedded.handle import AsyncNodeHandle, ClassCalls
from quorate.embedded.link import NodeLink
from quorate.node.node import Node
from quorate.node.service import Service
from quorate.simulator.checks.history import Writer
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.machines.server import SimulatedServer
from quorate.testing.classes.calls import CLIENT_ROUND, CallLog, ClientRound, RecordingLink
from quorate.testing.classes.inspector import Inspector
from quorate.testing.classes.local_inputs import is_users_file
from quorate.testing.classes.steps import MistakeError
from quorate.testing.classes.subject import ClientFunction, describe_error
from quorate.testing.classes.virtual_loop import VirtualLoop

_MAX_RESTART_PAUSE_S = 0.1


class SimulatedNode[ClassT: Replicated](AsyncNodeHandle[ClassT]):
    """The node that is passed to a simulated client.

    It offers the calls and events of an `AsyncEmbeddedNode`.

    Attributes:
        random: this client's random number generator, derived from the run's seed.
        client: the client's name, such as `worker 2`. It is unique within the run, and stays the
            same when the client restarts.
    """

    def __init__(self, link: NodeLink, calls: ClassCalls, client: str, rng: random.Random) -> None:
        super().__init__(link, calls)
        self.random = rng
        self.client = client

    async def sleep(self, seconds: float) -> None:
        """Waits in virtual time. In a simulation, `asyncio.sleep` does the same."""
        await asyncio.sleep(seconds)


class ProgramClient:
    """Runs a client's function in a loop, and starts it again whenever its node restarts.

    Args:
        number: the client's position in the list of clients, starting at 1.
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
        """Whether the function has ever returned."""
        self.repeats = True
        """Whether the function is run again when it has ended."""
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
            except BaseException as error:  # a failed `pytest.raises` is not an `Exception`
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
    """Whether a client is restarted after this error, as it would be under a supervisor."""
    kinds = (NotExecutedError, OutcomeUnknownError, VersionNotInForceError)
    return isinstance(error, kinds) and not isinstance(error, CommandError)


# ---------------------------------------------------------------------- their servers


class Installation(NamedTuple):
    """The application as it is installed on one server."""

    service: Service
    host: ClassHost
    """The host of the class whose methods the clients call."""
    clients: Sequence[ProgramClient]
    """The clients that live on this server."""
    calls: CallLog
    inspector: Inspector
    rng: random.Random
    """The random number generator for the clients' delays."""


class ProgramServer(SimulatedServer):
    """A server that starts the installed clients whenever its process starts."""

    def __init__(self, *args: Any, **options: Any) -> None:  # noqa: ANN401 - those of the base
        super().__init__(*args, **options)
        self.loops: list[VirtualLoop] = []
        """The event loop of each process so far."""
        self._installation: Installation
        self._link: RecordingLink | None = None

    def install(self, installation: Installation) -> None:
        """Replaces the application, and restarts the process if it is running."""
        self._installation, self.service = installation, installation.service
        if self.is_up:
            self.kill(power=False)
            self.start()

    def start(self) -> None:
        super().start()
        if self.node is None:
            return
        _, host, clients, calls, _, rng = self._installation
        loop = VirtualLoop(self._scheduler, self._process, self._task_failed)  # type: ignore[abstract]
        self.loops.append(loop)
        self._link = link = RecordingLink(self.id, calls, host.describe, rng)
        limit = self._settings.node.limits.max_value_bytes
        with loop.as_running_loop():
            link.open()
            link.attach(self.node, lambda: self.feed(lambda _node: None))
            for client in clients:
                client.start(link, ClassCalls(host, max_command_bytes=limit))

    def end_clients(self) -> None:
        """Stops the application's code in this process for good. The node keeps running."""
        if self._link is not None:
            self._link.die()
            self._link = None
            self.loops[-1].stop()

    def _task_failed(self, error: BaseException) -> None:
        text = f"A task on node {self.id} has raised {describe_error(error)}"
        self._installation.inspector.report(MistakeError(text))

    def _turn_ended(self, node: Node) -> None:
        super()._turn_ended(node)
        if self._link is not None:
            with self.loops[-1].as_running_loop():
                self._link.after_turn()

    def _end(self) -> None:
        self.end_clients()
        super()._end()


class ProgramCluster(SimulatedCluster):
    """A cluster of `ProgramServer`s."""

    server_class = ProgramServer

    @property
    def programs(self) -> list[ProgramServer]:
        """All servers."""
        return [server for server in self.in_use if isinstance(server, ProgramServer)]
