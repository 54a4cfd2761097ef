"""The commands by which programs ask a Redis how it is, and the snapshots of a node."""

from collections.abc import Callable

from quorate.kv.errors import CommandError
from quorate.kv.query import Query
from quorate.kv.table.syntax import parse_integer
from quorate.node.cluster.levels import ClusterLevel
from quorate.node.commands.config import config
from quorate.node.commands.info import describe
from quorate.node.commands.latency import latency
from quorate.node.commands.sentinel import role, sentinel
from quorate.node.limits import NodeLimits
from quorate.node.monitoring.meter import Meter
from quorate.node.monitoring.metrics import Sources, describe_metrics
from quorate.node.monitoring.overview import NodeView, Overview
from quorate.node.parsing.parser import Arguments
from quorate.protocol.replies import OK, Reply, SimpleString
from quorate.protocol.status import NodeStatus, Statistics
from quorate.replica.replica import Replica


class ServerCommands:
    """Executes these commands.

    Args:
        overview: describes the node.
        level: of the cluster; knows the date.
        replica: takes snapshots.
        meter: of the node.
        limits: of this node.

    Attributes:
        statistics: since the start of the node.
        meter: see above.
    """

    def __init__(
        self,
        overview: Overview,
        level: ClusterLevel,
        replica: Replica[Query, Reply],
        meter: Meter,
        limits: NodeLimits,
    ) -> None:
        self.statistics = Statistics()
        self.meter = meter
        self._overview = overview
        self._level = level
        self._replica = replica
        self._limits = limits
        self._described: tuple[NodeView, Arguments, str] | None = None  # the last reply to `INFO`
        self._measured: tuple[NodeView, str] | None = None  # the last reply to `QUORATE.METRICS`

    def execute(
        self, name: str, arguments: Arguments, look: Callable[[], NodeView], now: int, *, level: int
    ) -> Reply:
        """Executes a command.

        Args:
            name: of the command, in lower case.
            arguments: the call.
            look: describes the node.
            now: the present time.
            level: of the cluster.

        Raises:
            CommandError: with the words that Redis uses.
        """
        match name:
            case "info":
                return self._info(look(), now, arguments[1:])
            case "config":
                return self._config(arguments, level)
            case "slowlog":
                return self.meter.slow_log.execute(arguments)
            case "latency":
                return latency(arguments, self.meter, now)
            case "time":
                date_ms = self._level.date_ms(now)
                return [b"%d" % (date_ms // 1000), b"%d" % (date_ms % 1000 * 1000)]
            case "bgsave":
                return self._bgsave(arguments, look().status)
            case "lastsave":
                return self._saved_s(look().status, now)
            case "wait":
                return self._wait(arguments)
            case "role":
                return role(self._overview, self._replica.raft.commit_index)
            case "sentinel":
                return sentinel(arguments, self._overview)
            case _:
                raise AssertionError(f"{name} has no implementation")

    def _info(self, view: NodeView, now: int, sections: Arguments) -> str:
        if self._described is not None:
            described, named, text = self._described
            if described is view and named == sections:
                return text  # the text takes much longer than other commands
        info = self._overview.info
        text = describe(
            view,
            self.statistics,
            uptime_s=(now - self._level.started_at) // 1_000_000,
            memory=info.measure_memory(),
            only={section.decode(errors="replace").lower() for section in sections},
        )
        self._described = view, sections, text
        return text

    def metrics(self, view: NodeView) -> str:
        """Returns the reply to `QUORATE.METRICS`, which is made once for each view."""
        if self._measured is None or self._measured[0] is not view:
            state = self._replica.state
            sources = Sources(
                view,
                self._overview.info,
                self.statistics,
                self.meter,
                self._replica.taker,
                state.sessions,
                self._overview.figures.expired_keys,
            )
            self._measured = view, describe_metrics(sources)
        return self._measured[1]

    def _config(self, arguments: Arguments, level: int) -> Reply:
        if [word.upper() for word in arguments[1:]] != [b"RESETSTAT"]:
            return config(arguments, self._limits, level, self._overview.figures, self.meter)
        self.statistics.reset()
        self.meter.reset_commands()
        return OK

    def _wait(self, arguments: Arguments) -> int:
        """Returns how many other servers have every write that was answered."""
        parse_integer(arguments[1])
        try:
            timeout = parse_integer(arguments[2])
        except CommandError:
            raise CommandError("timeout is not an integer or out of range") from None
        if timeout < 0:
            raise CommandError("timeout is negative")
        return self._overview.majority - 1

    # ------------------------------------------------------------------ snapshots

    def _bgsave(self, arguments: Arguments, status: NodeStatus) -> Reply:
        """Requests a snapshot, in the words of Redis."""
        is_scheduled = [word.upper() for word in arguments[1:]] == [b"SCHEDULE"]
        if len(arguments) > 1 and not is_scheduled:
            raise CommandError("syntax error")
        if status.snapshot_taking is not None and not is_scheduled:
            raise CommandError("Background save already in progress")
        self.snapshot(status)
        is_busy = status.snapshot_taking is not None
        return SimpleString(f"Background saving {'scheduled' if is_busy else 'started'}")

    def _saved_s(self, status: NodeStatus, now: int) -> int:
        """Returns the date as of which everything is in a snapshot, in seconds since 1970."""
        is_up_to_date = status.last_applied <= status.snapshot_index
        age_ms = 0 if is_up_to_date else status.snapshot_age_ms
        if age_ms is None:  # there is none: Redis answers the date of its start
            return self._overview.info.started_ms // 1000
        return (self._level.date_ms(now) - age_ms) // 1000

    def snapshot(self, status: NodeStatus) -> Reply:
        """Requests a snapshot, if there is anything new; returns what becomes of it."""
        if status.snapshot_is_lost:
            raise CommandError(
                "this node has lost its snapshot and waits for one from the leader: there is "
                "nothing to take one of"
            )
        if status.snapshot_restoring is not None:
            raise CommandError("this node restores a snapshot: try again when it is done")
        if status.snapshot_taking is None and status.last_applied <= status.snapshot_index:
            return SimpleString("Snapshot is up to date")
        self._replica.request_snapshot()
        is_busy = status.snapshot_taking is not None
        return SimpleString(f"Background snapshot {'scheduled' if is_busy else 'started'}")
