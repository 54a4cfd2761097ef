"""Simulated servers whose processes run the user's program: a node, an event loop and clients."""

import random
from collections.abc import Sequence
from typing import Any, NamedTuple

from quorate.classes.host import ClassHost
from quorate.embedded.class_calls import ClassCalls
from quorate.node.node import Node
from quorate.node.service import Service
from quorate.testing.classes.calls import CallLog, RecordingLink
from quorate.testing.classes.clients import ProgramClient
from quorate.testing.classes.inspector import Inspector
from quorate.testing.classes.steps import MistakeError
from quorate.testing.classes.subject import describe_error
from quorate.testing.classes.virtual_loop import VirtualLoop
from quorate.testing.simulator.cluster import SimulatedCluster
from quorate.testing.simulator.machines.server import SimulatedServer


class Installation(NamedTuple):
    """The program on one server.

    Attributes:
        service: what its node replicates.
        host: the class, as the clients call it.
        clients: the clients that live on this server.
        calls: records their calls.
        inspector: gets their mistakes.
        rng: draws their pauses.
    """

    service: Service
    host: ClassHost
    clients: Sequence[ProgramClient]
    calls: CallLog
    inspector: Inspector
    rng: random.Random


class ProgramServer(SimulatedServer):
    """A server that starts the clients of its installation with each process.

    Attributes:
        loops: the event loop of each process so far.
    """

    def __init__(self, *args: Any, **options: Any) -> None:  # noqa: ANN401 - those of the base
        super().__init__(*args, **options)
        self.loops: list[VirtualLoop] = []
        self._installation: Installation
        self._link: RecordingLink | None = None

    def install(self, installation: Installation) -> None:
        """Replaces the program, and restarts the process if one runs."""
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
        """Ends the program's own code for good, and lets the node go on."""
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
