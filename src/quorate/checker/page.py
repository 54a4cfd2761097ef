"""Renders the result of a linearizability check as a web page (docs/internals/testing.md).

The page shows a timeline for each client, together with the linearization. It is one self-contained
file: `page.html` contains the layout and the script, and this module computes the data. Calls and
returns are evenly spaced, because only their order matters.
"""

import importlib.resources
import re
from bisect import bisect_left
from collections.abc import Sequence
from math import inf

import msgspec

from quorate.checker.explanation import explain, printable, quote, summarize, values_after
from quorate.checker.history import Kind, Operation
from quorate.checker.search import Outcome
from quorate.checker.verdict import KeyVerdict

__all__ = ["render"]

MAX_SHOWN = 1_000
"""The page's limit on operations. Of a longer history, it shows those around the violation."""

_BEFORE_BREAK = 0.8
"""The share of the shown operations that precede the blocked one, if there are that many."""


class _Bar(msgspec.Struct):
    """One operation on the page. Horizontal positions are measured in calls and returns."""

    lane: int
    client: str
    kind: str
    summary: str
    called: float
    returned: float | None
    """The time of the return; None if pending."""
    begin: int
    """The position of the call."""
    end: int
    """The position of the return, or the right edge of the page for a pending operation."""
    state: str
    """`placed` (in the linearization), `blocked` (its result cannot be explained), `unplaced`
    (called before the blocked operation returned) or `later`."""
    step: int | None = None
    """The operation's number in the linearization, from 1, or None if it is not included."""
    at: float | None = None
    """The position at which the operation took effect."""
    value: str | None = None
    """The key's value after the operation."""


class _HistoryPage(msgspec.Struct):
    key: str
    outcome: str
    headline: str
    details: Sequence[str]
    total: int
    linearized: int
    width: int
    lanes: list[str]
    times: list[float]
    bars: list[_Bar]


def render(verdict: KeyVerdict) -> str:
    """Returns a web page about one key, whose verdict may have any outcome."""
    template = importlib.resources.files(__package__).joinpath("page.html").read_text("utf-8")
    data = msgspec.json.encode(_page(verdict)).decode()
    # Escape `<`, so that text in the history cannot close the script element.
    return template.replace("/*DATA*/null", data.replace("<", "\\u003c"))


def _page(verdict: KeyVerdict) -> _HistoryPage:
    headline = "All results can be explained."
    details: tuple[str, ...] = ()
    if verdict.outcome is not Outcome.OK:
        explanation = explain(verdict)
        headline, details = explanation.headline, explanation.details
    shown = _around_break(verdict)
    times = sorted({t for o in shown for t in (o.called, o.returned) if t is not None})
    lanes, lane_of = _lanes(shown)
    bars = {
        id(operation): _Bar(
            lane=lane_of[id(operation)],
            client=printable(operation.client),
            kind=operation.kind,
            summary=summarize(operation),
            called=operation.called,
            returned=operation.returned,
            begin=bisect_left(times, operation.called),
            end=len(times)
            if operation.returned is None
            else bisect_left(times, operation.returned),
            state=_state(operation, verdict.blocked),
        )
        for operation in shown
    }
    _place(bars, verdict.linearization)
    return _HistoryPage(
        key=quote(verdict.key),
        outcome=verdict.outcome.value,
        headline=headline,
        details=details,
        total=len(verdict.operations),
        linearized=len(verdict.linearization),
        width=len(times),
        lanes=lanes,
        times=times,
        bars=list(bars.values()),
    )


def _around_break(verdict: KeyVerdict) -> Sequence[Operation]:
    """Returns the operations to show: those around the blocked one, without pending gets."""
    shown = [o for o in verdict.operations if o.kind is not Kind.GET or o.returned is not None]
    first = 0
    if verdict.blocked is not None:
        broken = next(k for k, operation in enumerate(shown) if operation is verdict.blocked)
        first = max(0, min(broken - int(MAX_SHOWN * _BEFORE_BREAK), len(shown) - MAX_SHOWN))
    return shown[first : first + MAX_SHOWN]


def _lanes(shown: Sequence[Operation]) -> tuple[list[str], dict[int, int]]:
    """Assigns rows, so that concurrent operations of one client do not overlap.

    Returns:
        The client of each row, and a mapping from each operation's `id()` to its row.
    """
    free_from: dict[str, list[float]] = {}
    rows: dict[int, tuple[str, int]] = {}
    for operation in shown:
        own = free_from.setdefault(operation.client, [])
        row = next((k for k, free in enumerate(own) if free < operation.called), len(own))
        own[row : row + 1] = [inf if operation.returned is None else operation.returned]
        rows[id(operation)] = operation.client, row
    order = [
        (c, row) for c in sorted(free_from, key=_naturally) for row in range(len(free_from[c]))
    ]
    number = {lane: position for position, lane in enumerate(order)}
    return [printable(client) for client, _ in order], {o: number[row] for o, row in rows.items()}


def _naturally(client: str) -> list[tuple[bool, int, str]]:
    """The sort key that puts client 2 before client 10."""
    return [
        (part.isdecimal(), int(part) if part.isdecimal() else 0, part)
        for part in re.split(r"(\d+)", client)
    ]


def _state(operation: Operation, blocked: Operation | None) -> str:
    if operation is blocked:
        return "blocked"
    if blocked is None or blocked.returned is None or operation.called <= blocked.returned:
        return "unplaced"
    return "later"


def _place(bars: dict[int, _Bar], linearization: Sequence[Operation]) -> None:
    """Sets the step, the position and the value of each operation in the linearization."""
    since = 0
    together: list[_Bar] = []
    for step, (operation, value) in enumerate(
        zip(linearization, map(quote, values_after(linearization)), strict=True), start=1
    ):
        bar = bars.get(id(operation))
        if bar is None:
            continue
        bar.step, bar.value, bar.state = step, value, "placed"
        if bar.begin > since:
            since, together = bar.begin, []
        together.append(bar)
        for position, other in enumerate(together, start=1):
            other.at = since + position / (len(together) + 1)
