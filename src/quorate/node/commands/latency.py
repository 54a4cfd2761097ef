"""`LATENCY`: events of this node that took long, and how long its commands take."""

from itertools import zip_longest

from quorate.kv.errors import CommandError
from quorate.kv.table.help import help_on
from quorate.node.connections.requests import printable
from quorate.node.monitoring.histogram import Histogram
from quorate.node.monitoring.latency_events import COMMAND, LOG_SYNC, LatencyEvents, Series
from quorate.node.monitoring.meter import Meter
from quorate.node.parsing.parser import Arguments
from quorate.protocol.replies import Reply, Shape, Shaped

_HELP = {
    "DOCTOR": "Return a human readable latency analysis report.",
    "GRAPH <event>": "Return an ASCII latency graph for the <event> class.",
    "HISTORY <event>": "Return time-latency samples for the <event> class.",
    "LATEST": "Return the latest latency samples for all events.",
    "RESET [<event> ...]": "Reset latency data of these <event> classes (default: all).",
    "HISTOGRAM [<command> ...]": "Return cumulative distributions of latencies (default: all).",
}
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


def latency(arguments: Arguments, meter: Meter, now: int) -> Reply:
    """Executes the command."""
    events = meter.events
    match [arguments[1].upper(), *arguments[2:]]:
        case [b"LATEST"]:
            return [
                [name, *each.samples[-1], each.longest_ms] for name, each in events.series.items()
            ]
        case [b"HISTORY", event]:
            return list(events.series.get(printable(event), Series()).samples)
        case [b"RESET", *named]:
            names = events.series.keys() & (map(printable, named) if named else events.series)
            for name in names:
                del events.series[name]
            return len(names)
        case [b"GRAPH", event]:
            name = printable(event)
            if name not in events.series:
                raise CommandError(f"No samples available for event '{name}'")
            return _graph(name, events.series[name], meter.date_us(now) // 1_000_000)
        case [b"DOCTOR"]:
            return _report(events)
        case [b"HISTOGRAM", *named]:
            wanted = {printable(word).lower() for word in named}
            return {
                name: _distribution(histogram)
                for name, histogram in meter.by_command().items()
                if name in wanted or not wanted
            }
        case [b"HELP"]:
            return help_on("LATENCY", _HELP)
        case [b"DOCTOR" | b"GRAPH" | b"HELP" | b"HISTORY" | b"LATEST" as known, *_]:
            name = known.decode().lower()
            raise CommandError(f"wrong number of arguments for 'latency|{name}' command")
        case _:
            raise CommandError(f"unknown subcommand '{printable(arguments[1])}'. Try LATENCY HELP.")


def _distribution(histogram: Histogram) -> Reply:
    """Returns the bounds at which the count grows. Longer durations are at twice the last one."""
    cumulative = histogram.cumulative()
    counts = [0, 0]
    for bound_us, count in (*cumulative, (2 * cumulative[-1][0], histogram.count)):
        if count > counts[-1]:
            counts += (bound_us, count)
    return {"calls": histogram.count, "histogram_usec": Shaped(Shape.MAP, counts[2:])}


def _graph(name: str, series: Series, date_s: int) -> str:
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
