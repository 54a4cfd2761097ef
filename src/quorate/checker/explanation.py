"""Explains why a key's history is not linearizable, in words.

A linearization can pass through many long values. Each value is therefore shortened as soon as it
is computed, and the full values are not kept.
"""

from collections.abc import Iterator, Sequence

import msgspec

from quorate.checker.history import Kind, Operation
from quorate.checker.lines import to_text
from quorate.checker.search import Outcome
from quorate.checker.verdict import KeyVerdict

_SHOWN_BYTES = 60
"""A longer value is shown as its start and its end, each with half this many bytes."""


class Explanation(msgspec.Struct, frozen=True):
    """Describes why a key has no linearization, or where the search gave up."""

    headline: str
    """A sentence about the operation that could not be explained."""
    details: tuple[str, ...]
    unplaced: tuple[Operation, ...]
    """The blocked operation, then writes that were called before it returned but are not part of
    the linearization."""


def explain(verdict: KeyVerdict) -> Explanation:
    """Explains a verdict whose outcome is not OK."""
    blocked = verdict.blocked
    assert blocked is not None
    assert blocked.returned is not None
    placed = set(map(id, verdict.linearization))
    others = (
        operation
        for operation in verdict.operations
        if operation is not blocked
        and id(operation) not in placed
        and operation.kind is not Kind.GET
        and operation.returned is not None
        and operation.called <= blocked.returned
    )
    unplaced = (blocked, *others)
    if verdict.outcome is Outcome.UNKNOWN:
        headline = f"Not decided: the search reached its limit at {describe(blocked)}."
    else:
        headline = f"Nothing explains {describe(blocked)}."
    return Explanation(headline, tuple(_details(verdict, blocked)), unplaced)


def explained(verdict: KeyVerdict) -> str:
    """Returns the explanation of a verdict as multi-line text."""
    explanation = explain(verdict)
    headline = f"key {quote(verdict.key)}: {explanation.headline}"
    return "\n".join((headline, *explanation.details))


def describe(operation: Operation) -> str:
    """Describes an operation, including its client and its call and return times."""
    until = "never returned" if operation.returned is None else f"returned {operation.returned}"
    client = printable(operation.client)
    return f"client {client}'s {summarize(operation)} (called {operation.called}, {until})"


def summarize(operation: Operation) -> str:
    """Returns an operation's kind, argument and result, such as `get → "a"`."""
    argument = "" if operation.argument is None else f" {quote(operation.argument)}"
    return f"{operation.kind}{argument}{_result(operation)}"


def _result(operation: Operation) -> str:
    match operation.result:
        case bytes(value):
            return f" → {quote(value)}"
        case int(number):
            return f" → {number}"
        case None if operation.kind is Kind.GET and operation.returned is not None:
            return " → missing"
        case None:
            return ""


def quote(value: bytes | bytearray | None) -> str:
    """Returns a value in quotation marks, shortened to a line."""
    return "missing" if value is None else _shorten(value)


def printable(text: str) -> str:
    """Escapes characters that could control a terminal."""
    return "".join(
        character if character.isprintable() else character.encode("unicode_escape").decode()
        for character in text
    )


def _details(verdict: KeyVerdict, blocked: Operation) -> Iterator[str]:
    count = len(verdict.linearization)
    value: bytearray | None = None
    matching: int | None = None
    for number, value in enumerate(values_after(verdict.linearization)):
        if blocked.kind is Kind.GET and _explains(value, blocked.result):
            matching = number
    yield (
        f"The longest linearization has {count:,} of {len(verdict.operations):,} operations; after "
        f"it the value is {quote(value)}."
    )
    if blocked.kind is not Kind.GET or matching == count - 1:
        return
    if matching is None:
        if not _explains(None, blocked.result):
            yield f"In this order the value is never {quote(_read(blocked))}."
        return
    change = verdict.linearization[matching + 1]
    yield f"The value was {quote(_read(blocked))} until {describe(change)} took effect."
    if change.returned is not None and change.returned < blocked.called:
        yield "This operation had returned before the get was called, so the read is stale."


def _read(operation: Operation) -> bytes | None:
    assert not isinstance(operation.result, int)
    return operation.result


def _explains(value: bytearray | None, result: bytes | int | None) -> bool:
    """Whether the value explains the result of a get. An empty result also fits a missing key."""
    if value is None:
        return result in (None, b"")
    return isinstance(result, bytes) and value == result


def values_after(linearization: Sequence[Operation]) -> Iterator[bytearray | None]:
    """Yields the value after each operation. The next operation may modify the yielded object."""
    value: bytearray | None = None
    for operation in linearization:
        match operation.kind:
            case Kind.PUT:
                assert operation.argument is not None
                value = bytearray(operation.argument)
            case Kind.APPEND:
                assert operation.argument is not None
                value = bytearray() if value is None else value
                value += operation.argument
            case Kind.DELETE:
                value = None
            case Kind.GET:
                pass
        yield value


def _shorten(value: bytes | bytearray) -> str:
    if len(value) <= _SHOWN_BYTES:
        return f'"{printable(to_text(bytes(value)))}"'
    half = _SHOWN_BYTES // 2
    head, tail = (printable(to_text(bytes(end))) for end in (value[:half], value[-half:]))
    return f'"{head}…{tail}" ({len(value):,} bytes)'
