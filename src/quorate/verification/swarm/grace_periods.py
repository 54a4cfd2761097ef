"""Lets simulated servers raise their feature level by themselves, and checks that none is early."""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from quorate.admin.automatic_raise import AutomaticRaise
from quorate.node.node import Node
from quorate.raft.configuration import NodeId
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.violations import InvariantError
from quorate.wire.announcement import LEVELS_WITHOUT_DRAFT, Levels
from quorate.wire.clock_message import (
    ClockAnswer,
    ClockMessage,
    ClockQuestion,
    decode_clock_message,
    encode_clock_message,
)

_PERIOD_US = 100_000
_DRIFT = 0.99
"""A server's clock may run this much faster than virtual time."""


class _Process(NamedTuple):
    """One start of a server. Messages to or from it are lost when it stops."""

    server: SimulatedServer
    node: Node
    raiser: AutomaticRaise

    @property
    def is_upgraded(self) -> bool:
        return self.node.level.levels == LEVELS_WITHOUT_DRAFT

    def do(self, action: Callable[[], None]) -> None:
        if self.server.node is self.node:
            self.server.feed(lambda _node: action())


class GracePeriods:
    """Runs each server's `AutomaticRaise`, as `server.life.upkeep` does in production."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster
        self._length_us = _DRIFT * cluster.settings.node.grace_period_us
        self._processes: dict[NodeId, _Process] = {}
        self._began: dict[NodeId, tuple[tuple[str, Levels], int]] = {}  # what runs, since when
        self._tick()

    def is_running(self, node: NodeId) -> bool:
        """Whether a server's grace period cannot be over yet, so that it may still go back."""
        return self._cluster.scheduler.now < self._began[node][1] + self._length_us

    def note_start(self, server: SimulatedServer) -> None:
        """Records when a server began to run its present release on its present directory."""
        what = (server.disk.data_id, server.levels)
        if server.id not in self._began or self._began[server.id][0] != what:
            self._began[server.id] = what, self._cluster.scheduler.now

    def _tick(self) -> None:
        for server in self._cluster.in_use:
            self.note_start(server)
            process = self._processes.get(server.id)
            if server.node is None or server.driver is None:
                continue
            if process is None or process.node is not server.node:
                raiser = AutomaticRaise(server.node, server.driver.store, server.clock.now)
                process = self._processes[server.id] = _Process(server, server.node, raiser)
            if process.is_upgraded:
                process.do(partial(self._advance, process))
        self._cluster.scheduler.after(_PERIOD_US, self._tick)

    def _advance(self, process: _Process) -> None:
        server, members = process.server, process.node.raft.configuration.members
        if process.raiser.advance(server.clock.now):
            server.happened["automatic raises of the level"] += 1
            if early := [member.id for member in members if self.is_running(member.id)]:
                raise InvariantError(f"the level was raised in the grace period of nodes {early}")
        if process.node.level.present < process.node.level.offered:
            for member in members:
                if member.id != server.id and (other := self._processes.get(member.id)):
                    self._send(process, other, process.raiser.question(server.clock.now))

    def _send(self, sender: _Process, to: _Process, message: ClockMessage) -> None:
        data = encode_clock_message(message)
        deliver = partial(to.do, partial(self._receive, sender, to, data))
        is_reply = isinstance(message, ClockAnswer)
        self._cluster.network.carry(
            sender.server.id, to.server.id, data, deliver, is_reply=is_reply
        )

    def _receive(self, sender: _Process, process: _Process, data: bytes) -> None:
        if sender.server.node is not sender.node:
            return
        match decode_clock_message(data):
            case ClockAnswer() as answer:
                process.raiser.answered(sender.server.id, answer)
            case ClockQuestion(asked_at) if not process.is_upgraded:
                self._send(process, sender, ClockAnswer(asked_at, 0, 0))
            case question:
                self._send(process, sender, process.raiser.answer(question, 0, 0))
