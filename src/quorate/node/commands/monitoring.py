"""`MONITOR`, `SLOWLOG` and `LATENCY`: which commands a node receives, and what is slow."""

from itertools import zip_longest

from quorate.kv.acl.users import User
from quorate.kv.definitions.access import READ_ALL, categories_of
from quorate.kv.definitions.subcommands import SURPLUS, Subcommands
from quorate.kv.errors import RefusedError, printable
from quorate.node.calls.traits import Trait
from quorate.node.connection_table import ConnectionTable
from quorate.node.connections.connection import Connection
from quorate.node.definitions.node_command import AccessRule, NodeContext, NodeFamily
from quorate.node.definitions.parser import Arguments, Parser
from quorate.node.features.logins.authorizer import Authorizer
from quorate.node.monitoring.histogram import Histogram
from quorate.node.monitoring.meter import Meter
from quorate.node.monitoring.slow_log import COMMAND, LOG_SYNC, LatencyEvents, LatencySeries
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.protocol.integers import is_integer
from quorate.protocol.replies import OK, Reply, Shape, Shaped

MONITORING = NodeFamily("server")
_SLOWLOG = Subcommands[Reply]("SLOWLOG", "admin")
_LATENCY = Subcommands[Reply]("LATENCY", "admin")

_ADVICE = {
    COMMAND: (
        "SLOWLOG GET shows the commands. Their time includes the wait for the other nodes, for "
        "the disks and for other commands. `quorate explain` tells whether a node is in trouble."
    ),
    LOG_SYNC: (
        "Every write waits for the disks of a majority. Give the data directory a fast disk that "
        "no other program writes much to."
    ),
}
_GRAPH_COLUMNS = 80
_GRAPH_ROWS = 4


class MonitorWatch(NodePart):
    """Disconnects `MONITOR` clients that lose their permission. Sleeps while there are none."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._monitors = parts.get(Meter).monitors
        self.sleep()

    def add(self, connection: Connection) -> None:
        self._monitors.add(connection)
        self.wake()

    def advance(self, _turn: Turn) -> None:
        permits = self.parts.get(Authorizer).permits
        forbidden = self._monitors.forbidden(lambda each: permits(each, [b"MONITOR"]))
        self.parts.get(ConnectionTable).killed.extend(forbidden)
        if not self._monitors.count:
            self.sleep()


def _check_monitor(user: User, _arguments: Arguments, _parser: Parser) -> None:
    """A monitor sees the values that all other users write."""
    user.permissions.require("monitor", categories_of("admin"), b"", [(b"*", READ_ALL)])


@MONITORING.command(
    "MONITOR",
    "admin noscript loading stale",
    "Shows the commands that this node accepts.",
    Trait.NOT_IN_TRANSACTION,
    Trait.OBSERVES_NODE,
    access_rule=AccessRule(check=_check_monitor),
)
def monitor(context: NodeContext) -> Reply:
    context.part(MonitorWatch).add(context.connection)
    return OK


# ---------------------------------------------------------------------- SLOWLOG


@MONITORING.command(
    "SLOWLOG subcommand [argument ...]",
    "admin loading stale",
    "Shows the slow commands on this node.",
    subcommands=_SLOWLOG,
)
def slowlog(context: NodeContext, *arguments: bytes) -> Reply:
    return _SLOWLOG.execute(context, arguments)


@_SLOWLOG.define(
    "GET [<count>]",
    "Return the newest <count> entries (default: 10, -1 means all). Each has an id, a "
    "timestamp, the time in microseconds, the arguments, the client's address and its name.",
)
def slowlog_get(context: NodeContext, count: bytes = b"10", *surplus: bytes) -> Reply:
    if surplus:
        raise _SLOWLOG.refusal(SURPLUS, context.arguments[1])
    if not is_integer(count) or int(count) < -1:
        raise RefusedError("count should be greater than or equal to -1")
    return context.part(Meter).slow_log.newest(
        None if count == b"-1" else int(count),
        shows_arguments=context.part(Authorizer).may_read_all_keys(context.connection),
    )


@_SLOWLOG.define("LEN", "Return the length of the slowlog.")
def slowlog_len(context: NodeContext) -> Reply:
    return len(context.part(Meter).slow_log)


@_SLOWLOG.define("RESET", "Reset the slowlog.")
def slowlog_reset(context: NodeContext) -> Reply:
    context.part(Meter).slow_log.clear()
    return OK


_SLOWLOG.define_help(flags="")


# ---------------------------------------------------------------------- LATENCY


@MONITORING.command(
    "LATENCY subcommand [argument ...]",
    "admin noscript loading stale",
    "Shows the latency spikes on this node.",
    subcommands=_LATENCY,
)
def latency(context: NodeContext, *arguments: bytes) -> Reply:
    return _LATENCY.execute(context, arguments)


@_LATENCY.define("DOCTOR", "Return a human readable latency analysis report.")
def doctor(context: NodeContext) -> Reply:
    return _report(context.part(Meter).events)


@_LATENCY.define("GRAPH <event>", "Return an ASCII latency graph for the <event> class.")
def graph(context: NodeContext, event: bytes) -> Reply:
    meter, name = context.part(Meter), printable(event)
    if name not in meter.events.series:
        raise RefusedError(f"No samples available for event '{name}'")
    return _graph(name, meter.events.series[name], meter.date_us(context.now) // 1_000_000)


@_LATENCY.define("HISTORY <event>", "Return time-latency samples for the <event> class.")
def history(context: NodeContext, event: bytes) -> Reply:
    return list(context.part(Meter).events.series.get(printable(event), LatencySeries()).samples)


@_LATENCY.define("LATEST", "Return the latest latency samples for all events.")
def latest(context: NodeContext) -> Reply:
    series = context.part(Meter).events.series
    return [[name, *each.samples[-1], each.longest_ms] for name, each in series.items()]


@_LATENCY.define(
    "RESET [<event> ...]", "Reset latency data of these <event> classes (default: all)."
)
def latency_reset(context: NodeContext, *events: bytes) -> Reply:
    series = context.part(Meter).events.series
    names = series.keys() & (map(printable, events) if events else series)
    for name in names:
        del series[name]
    return len(names)


@_LATENCY.define(
    "HISTOGRAM [<command> ...]", "Return cumulative distributions of latencies (default: all)."
)
def histograms(context: NodeContext, *commands: bytes) -> Reply:
    wanted = {printable(command).lower() for command in commands}
    return {
        name: _distribution(histogram)
        for name, histogram in context.part(Meter).by_command().items()
        if name in wanted or not wanted
    }


_LATENCY.define_help(flags="")


def _distribution(histogram: Histogram) -> Reply:
    """Returns the cumulative counts of non-empty buckets.

    The overflow bucket is shown with twice the last bound.
    """
    cumulative = histogram.cumulative()
    counts = [0, 0]
    for bound_us, count in (*cumulative, (2 * cumulative[-1][0], histogram.count)):
        if count > counts[-1]:
            counts += (bound_us, count)
    return {"calls": histogram.count, "histogram_usec": Shaped(Shape.MAP, counts[2:])}


def _graph(name: str, series: LatencySeries, date_s: int) -> str:
    """Draws a column for each of the last samples, with its age written downward below it."""
    samples = list(series.samples)[-_GRAPH_COLUMNS:]
    durations = [duration_ms for _, duration_ms in samples]
    high, low = max(durations), min(durations)
    heights = [1 + (each - low) * (_GRAPH_ROWS - 1) // max(1, high - low) for each in durations]
    bars = [
        "".join("#" if height == row else "|" if height > row else " " for height in heights)
        for row in range(_GRAPH_ROWS, 0, -1)
    ]
    ages = [_age(max(0, date_s - sampled_s)) for sampled_s, _ in samples]
    lines = [
        f"{name} - high {high} ms, low {low} ms (all time high {series.longest_ms} ms)",
        "-" * _GRAPH_COLUMNS,
        *bars,
        "",
        *map("".join, zip_longest(*ages, fillvalue=" ")),
    ]
    return "\n".join(lines) + "\n"


def _age(seconds: int) -> str:
    for unit, length_s in (("d", 86_400), ("h", 3_600), ("m", 60)):
        if seconds >= length_s:
            return f"{seconds // length_s}{unit}"
    return f"{seconds}s"


def _report(events: LatencyEvents) -> str:
    if not events.series and not events.threshold_ms:
        return (
            "Latency monitoring is off on this node. CONFIG SET latency-monitor-threshold "
            "<milliseconds> turns it on.\n"
        )
    if not events.series:
        return f"No event on this node has taken {events.threshold_ms} ms or longer.\n"
    paragraphs = []
    for number, (name, series) in enumerate(events.series.items(), 1):
        durations = [duration_ms for _, duration_ms in series.samples]
        paragraphs.append(
            f"{number}. {name}: {len(durations)} latency spikes (average "
            f"{sum(durations) // len(durations)} ms). Worst all time event {series.longest_ms} ms."
            f"\n{_ADVICE[name]}\n"
        )
    return "\n".join(paragraphs)
