"""Checks that a node disconnects its clients when it falls far behind the majority.

The check compares the servers' actual states instead of trusting a node's own lag estimate. When a
serving node falls behind, the check connects a client that sends nothing, like a cache or a
subscriber. The node must catch up or close that connection within a time limit.
"""

from collections.abc import Sequence
from typing import Final

from quorate.node.node import Node
from quorate.node.settings import NodeSettings
from quorate.node.upkeep.serving import ELECTION_TIMEOUTS
from quorate.simulator.checks.invariants import CommittedConfigurations
from quorate.simulator.machines.driver import MemoryDriver
from quorate.simulator.machines.scheduler import Scheduler
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.violations import InvariantError

_PERIOD_US: Final = 50_000
_SLACK_US: Final = 400_000
"""Slack for the intervals of the leader's report, the follower's measurement and both monitors."""


class _SilentClient:
    """A connection to a node that has yet to apply the entry `goal`."""

    def __init__(self, driver: MemoryDriver, goal: int, clock_us: int) -> None:
        self.driver = driver
        self.goal = goal
        self.clock_us = clock_us
        self.waited_us = 0
        self.is_closed = False
        self._id = driver.open_connection(self)

    def send_to_client(self, data: bytes) -> None:
        assert not data, "it has sent no request"

    def close(self) -> None:
        self.is_closed = True
        self.driver.close_connection(self._id)

    def close_when_sent(self) -> None:
        self.close()


class LagCheck:
    """Monitors the lag of all members until the virtual time `until`."""

    def __init__(
        self,
        scheduler: Scheduler,
        servers: Sequence[SimulatedServer],
        configurations: CommittedConfigurations,
        node: NodeSettings,
        *,
        until: int,
    ) -> None:
        self._scheduler = scheduler
        self._servers = servers
        self._configurations = configurations
        self._until = until
        self._clients: dict[SimulatedServer, _SilentClient] = {}
        election_us = ELECTION_TIMEOUTS * node.raft.election_timeout_us
        # Reports may be late by half the lag limit. A node that gets no reports needs a probe to
        # detect its lag.
        probe_us = election_us + max(node.limits.command_timeout_us, election_us)
        self._bound_us = node.replica.max_lag_us * 3 // 2 + probe_us + _SLACK_US

    def check(self) -> None:
        """Checks each server, and schedules the next check. Raises `InvariantError`."""
        nodes = {server.id: server.node for server in self._servers}
        configuration = self._configurations.latest
        applied = configuration.majority_value(lambda node: _applied(nodes.get(node)))
        goes_on = self._scheduler.now < self._until
        for server in self._servers:
            is_member = configuration.member(server.id) is not None
            has_drawn_limit = server.levels.highest > 1
            self._check(server, applied if goes_on and is_member and has_drawn_limit else 0)
        if goes_on:
            self._scheduler.after(_PERIOD_US, self.check)

    def _check(self, server: SimulatedServer, majority_applied: int) -> None:
        client, driver, now = self._clients.pop(server, None), server.driver, server.clock.now
        if driver is None:
            return
        node = driver.node
        reached = _applied(node) + node.state.is_entry_open
        if client is None or client.driver is not driver:
            if reached < majority_applied and not node.overview.serving.reason_not_to_serve:
                self._clients[server] = _SilentClient(driver, majority_applied, now)
        elif client.is_closed:
            server.happened["shed clients while behind"] += 1
        elif not reached < client.goal <= majority_applied:
            client.close()
        else:
            self._clients[server] = client
            if not (server.is_paused or server.is_behind or node.replica.pace.had_long_stall(now)):
                client.waited_us += min(_PERIOD_US, now - client.clock_us)
            client.clock_us = now
            if client.waited_us > self._bound_us:
                raise InvariantError(
                    f"node {server.id} keeps its clients, although it lacks entry {client.goal}, "
                    f"which a majority applied {client.waited_us // 1000} ms ago"
                )


def _applied(node: Node | None) -> int:
    return 0 if node is None else node.state.last_applied
