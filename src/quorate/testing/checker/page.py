"""Shows one key's history as a web page: a time line for each client, and the linearization.

The page is a single file that loads nothing. `page.html` has its design and its script; this module
computes the data. Calls and returns are drawn at equal distances, since only their order matters.
"""

import importlib.resources
import re
from bisect import bisect_left
from collections.abc import Sequence
from math import inf

import msgspec

from quorate.testing.checker.explanation import explain, printable, quote, summarize, values_along
from quorate.testing.checker.history import Kind, Operation
from quorate.testing.checker.search import Outcome
from quorate.testing.checker.verdict import KeyVerdict

MAX_SHOWN = 1_000
"""In a longer history, only the operations around the break are shown."""

_BEFORE_BREAK = 0.8
"""The part of the operations shown that were called before the blocked one, if there are enough."""


class _Bar(msgspec.Struct):
    """An operation. Horizontal positions count calls and returns.

    Attributes:
        lane: the row.
        client: the name of the client.
        kind: `get`, `put`, `append` or `delete`.
        summary: kind, argument and result.
        called: the time of the call.
        returned: the time of the return; None if pending.
        begin: the position of the call.
        end: the position of the return, or the end of the page.
        state: `placed` (in the linearization), `blocked` (its result cannot be explained),
            `unplaced` (called before the blocked operation returned) or `later`.
        step: its number in the linearization, from 1; None if it is not part of it.
        at: the position at which it took effect.
        value: the value after it.
    """

    lane: int
    client: str
    kind: str
    summary: str
    called: float
    returned: float | None
    begin: int
    end: int
    state: str
    step: int | None = None
    at: float | None = None
    value: str | None = None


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
    """Returns a web page about one key.

    Args:
        verdict: the verdict on the key, with any outcome.
    """
    template = importlib.resources.files(__package__).joinpath("page.html").read_text("utf-8")
    data = msgspec.json.encode(_page(verdict)).decode()
    # Escaped, so that the history cannot end the script element.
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
        The client of each row, and the row of each operation by its identity.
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
        zip(linearization, values_along(linearization), strict=True), start=1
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
