"""Runs a node's cluster maintenance in each turn, and after each handshake with a peer.

Maintenance includes filling in member details, comparing replicas and clocks, and raising the
feature level. That logic is in `cluster/`, and rarely has work to do. The node parts here only
check when to call it.
"""

from quorate.cluster.comparison import Comparer
from quorate.cluster.levels import ClusterLevel
from quorate.cluster.members import Members
from quorate.cluster.versions import ClusterVersion
from quorate.kv.data.events.records import Event, SettingsChanged
from quorate.node.connection_table import ConnectionTable
from quorate.node.definitions.parser import Parser
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.node.upkeep.preferred_leader import PreferredLeader
from quorate.node.upkeep.serving import Serving
from quorate.protocol.levels import Since
from quorate.raft.ready import Envelope
from quorate.wire.announcement import COMPARISON
from quorate.wire.peer_hello import Hello


class ClusterUpkeep(NodePart):
    """Fills in member details, compares replicas and clocks, and raises the feature level."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._raft = parts.replica.raft
        self._members = parts.get(Members)
        self._level = parts.get(ClusterLevel)
        self._comparer = parts.get(Comparer)
        self._compared = self._raft.configuration
        self._compare_clocks(parts.turn.now)  # a single node never gets a hello
        if parts.info.is_embedded:
            self._members.announced(self._raft.me, parts.info.data_id, parts.info.client_address)
        if parts.service.version is not None:
            self._comparer.set_period(parts.settings.compare_period_s)
        parts.listen(self, SettingsChanged)

    def peer_announced(self, hello: Hello, date_ms: int, now: int) -> None:
        if hello.is_embedded:
            self._members.announced(hello.sender, hello.data_id, hello.client_address)
        self._level.announced(hello.sender, hello.levels)
        self._level.dates.read(hello.sender, hello.date_ms, now)
        self._level.dates.read(self._raft.me, date_ms, now)
        self._comparer.announced(hello.sender, takes_reports=COMPARISON in hello.features)
        self._compare_clocks(now)

    def take_event(self, event: Event, _now: int) -> None:
        assert isinstance(event, SettingsChanged)
        self._comparer.set_period(event.settings.compare_period_s)

    def begin_turn(self, turn: Turn) -> None:
        now = turn.now
        self._members.complete(now)
        if now >= self._comparer.due_at:
            turn.messages = self._compare_replicas(now)
            if self.parts.replica.state.preference:
                self.parts.get(PreferredLeader).schedule_check(now)
        if not self._level.is_latest:
            self._level.begin_turn(now)
        if self._raft.configuration is not self._compared:
            self._compare_clocks(now)  # the set of voters may have changed

    def _compare_replicas(self, now: int) -> list[Envelope]:
        """Quarantines this node if its state cannot be trusted; returns its reports."""
        comparer, serving = self._comparer, self.parts.get(Serving)
        state = serving.state
        comparer.advance(now, state.quarantine)
        if comparer.verdict is not None:
            serving.quarantine(str(comparer.verdict), now)
        elif comparer.reason_to_adopt:
            serving.quarantine(comparer.reason_to_adopt, now, awaits_adoption=True)
        serving.is_class_stopped = comparer.is_class_stopped
        state.is_healing_requested |= comparer.offered is not None
        return comparer.take_messages(now, state.quarantine)

    def _compare_clocks(self, now: int) -> None:
        self._compared = self._raft.configuration
        self._level.dates.compare(now)


class ClientLevel(NodePart):
    """Applies the feature level's commands and limits to clients. Sleeps at the latest level."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._level = parts.get(ClusterLevel)
        self._parser = parts.get(Parser)
        self._table = parts.get(ConnectionTable)
        self._parser.set_level(self._level.for_clients)

    def advance(self, _turn: Turn) -> None:
        parser, level = self._parser, self._level.for_clients
        if level != parser.level:
            parser.set_level(level)
            for connection in self._table.by_id.values():
                connection.parser.large_limits = parser.large_limits
                connection.state.is_trusted = False
        known_level = self.parts.replica.coming_level  # at startup, `level` is only a guess
        if parser.limits.fitted is not None and known_level >= Since.FITTED_MEMORY:
            parser.set_limits(parser.limits.at_level(known_level))
            self._table.memory.set_limits(parser.limits)
            for connection in self._table.by_id.values():
                connection.parser.large_limits = parser.large_limits

    def end_turn(self, _turn: Turn) -> None:
        if self._level.is_latest:
            self.sleep()


class VersionUpkeep(NodePart):
    """Declares the version of an application's class. Sleeps if the machine is not versioned."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        if parts.service.version is None:
            self.sleep()
        else:
            self._version = parts.get(ClusterVersion)

    def peer_announced(self, hello: Hello, _date_ms: int, _now: int) -> None:
        if self.is_awake:
            self._version.announced(hello.sender, hello.machine)

    def advance(self, turn: Turn) -> None:
        self._version.advance(turn.now)
        turn.has_version = self._version.present > 0
