"""`INFO`: the state of a node in Redis's format, for tools that monitor Redis."""

from quorate.cluster.levels import ClusterLevel
from quorate.node.calls.traits import Trait
from quorate.node.connection_table import ConnectionTable
from quorate.node.connections.input import Wait, WaitReason
from quorate.node.definitions.node_command import CommandResult, NodeContext, NodeFamily
from quorate.node.definitions.parser import Parser
from quorate.node.features.blocking.clients import BlockedClients
from quorate.node.features.logins.authorizer import BRIEF_WAIT_US, Authorizer
from quorate.node.features.sentinel.master import SentinelMaster
from quorate.node.features.tracking.trackers import Trackers
from quorate.node.monitoring.info import KEYSPACE, SECTIONS, InfoSection
from quorate.node.monitoring.meter import Meter
from quorate.node.monitoring.metrics import describe_metrics
from quorate.node.monitoring.overview import NodeView, Overview
from quorate.node.monitoring.sources import Sources
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.protocol.status import Statistics

INFORMATION = NodeFamily("server")

_LONGEST_NAME = 16
_DEFAULT_SECTIONS = [section for section in SECTIONS if section.is_default]


class NodeDescription(NodePart):
    """Caches the node's status, `INFO` and metrics for one turn, because they are expensive."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._view: NodeView | None = None
        self._sections: dict[str, str] = {}  # by title
        self._metrics: str | None = None
        self.sleep()

    def begin_turn(self, _turn: Turn) -> None:
        self._clear()

    def _clear(self) -> None:
        self._view = self._metrics = None
        self._sections.clear()
        self.sleep()

    def view(self) -> NodeView:
        if self._view is None:
            self._view = self.parts.get(Overview).view(len(self.parts.get(ConnectionTable).by_id))
            self.wake()
        return self._view

    def info(self, sections: list[InfoSection], now: int) -> str:
        view, texts = self._view, self._sections
        if view is not None and view.status.last_applied != self.parts.replica.state.last_applied:
            self._clear()  # the view is from an earlier pass of this turn
        if missing := [section for section in sections if section.title not in texts]:
            sources = self.sources(now)
            texts.update({section.title: section.describe(sources) for section in missing})
        return "\r\n".join([texts[section.title] for section in sections])

    def metrics(self, now: int) -> str:
        if self._metrics is None:
            self._metrics = describe_metrics(self.sources(now))
        return self._metrics

    def sources(self, now: int) -> Sources:
        """Returns what `INFO` and the metrics are read from."""
        parts = self.parts
        overview, level = parts.get(Overview), parts.get(ClusterLevel)
        return Sources(
            view=self.view(),
            figures=overview.figures,
            info=overview.info,
            level=parts.get(Parser).level,
            limits=parts.limits.at_level(parts.get(Parser).level),
            statistics=parts.get(Statistics),
            meter=parts.get(Meter),
            connections=parts.get(ConnectionTable).by_id.values(),
            client_memory=parts.get(ConnectionTable).memory,
            tracking=parts.get(Trackers).counts(),
            blocked=parts.get(BlockedClients).counts(),
            taker=parts.replica.taker,
            sessions=parts.replica.state.sessions,
            now=now,
            started_at=level.started_at,
            date_ms=level.date_ms(now),
            master_address=self.parts.get(SentinelMaster).choose_address(),
            is_cluster_enabled=parts.settings.is_cluster_enabled,
        )


@INFORMATION.command(
    "INFO [section ...]",
    "loading stale @dangerous",
    "Information on this node.",
    Trait.SHOWN_IF_VALID,
)
def info(context: NodeContext, *names: bytes) -> CommandResult:
    sections = _named_sections(names) if names else _DEFAULT_SECTIONS
    if KEYSPACE in sections and not context.is_queued and (wait := _wait_for_writes(context)):
        return wait
    return context.part(NodeDescription).info(sections, context.now)


def _wait_for_writes(context: NodeContext) -> Wait | None:
    """Returns a `Wait` if the node may not have applied the client's writes yet.

    A follower may get the reply to a write before it gets the log entry, and a pool or a proxy
    writes on other connections. So a follower requests a read index, but replies without it after a
    short time.
    """
    connection, now, raft = context.connection, context.now, context.node.replica.raft
    if connection.has_unanswered:
        return Wait(WaitReason.EARLIER_REPLIES)
    if raft.is_leader or raft.leader is None or context.node.turn.outage_error is not None:
        return None
    auth, number = connection.auth, connection.request_number
    previous, auth.counted_keys_for = auth.counted_keys_for, number
    if number <= min(previous + 1, auth.asked_for):  # consecutive calls share one wait
        return None
    return context.part(Authorizer).wait_for_read_index(connection, now, now + BRIEF_WAIT_US)


def _named_sections(names: tuple[bytes, ...]) -> list[InfoSection]:
    wanted = {name[:_LONGEST_NAME].lower() for name in names}
    return [section for section in SECTIONS if _is_wanted(section, wanted)]


def _is_wanted(section: InfoSection, wanted: set[bytes]) -> bool:
    if section.is_default and b"default" in wanted:
        return True
    return not wanted.isdisjoint((b"all", b"everything", section.title.lower().encode()))
