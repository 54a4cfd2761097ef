"""Histories drawn as text, and a simple twin of the checker that tries every order."""

import itertools
import re
import textwrap

from quorate.checker import Kind, Operation


def execute(table, operation):
    """Executes an operation; returns False if the history has another result."""
    key, argument, result = operation.key, operation.argument, operation.result
    before = table.get(key)
    has_result = operation.returned is not None and result is not None
    match operation.kind:
        case Kind.GET:
            if operation.returned is None:
                return True
            return before is None if result is None else (before or b"") == result
        case Kind.PUT:
            table[key] = argument
            return True
        case Kind.APPEND:
            table[key] = (before or b"") + argument
            return not has_result or result == len(table[key])
        case Kind.DELETE:
            table.pop(key, None)
            return not has_result or result == int(before is not None)


def explains(order):
    """Whether all times and results are right if the operations take effect in this order."""
    table = {}
    latest_call = float("-inf")
    for operation in order:
        latest_call = max(latest_call, operation.called)
        if operation.returned is not None and operation.returned < latest_call:
            return False
        if not execute(table, operation):
            return False
    return True


def is_explainable(certain, possible):
    """Whether an order of all certain and any possible operations explains the results."""
    return any(
        explains(order)
        for count in range(len(possible) + 1)
        for chosen in itertools.combinations(possible, count)
        for order in itertools.permutations((*certain, *chosen))
    )


def is_linearizable(history, until=float("inf")):
    """Whether the operations that returned up to this time are linearizable; tries every order."""
    history = [operation for operation in history if operation.called <= until]
    certain = [o for o in history if o.returned is not None and o.returned <= until]
    return is_explainable(certain, [o for o in history if o not in certain])


# ---------------------------------------------------------------------- shorthand

_OPERATION = re.compile(r"\[(get|put|append|delete) ?([^\s=\].]*) ?(?:=(\d+))? *(\]|\.\.\.)")


def drawn(picture):
    """Returns the history of one key that is drawn as text.

    There is a line for each client. An operation lasts from its `[` to its `]`; it is pending if it
    ends in `...`. After `get` stands its result: nothing for an empty value, `-` for a missing key.
    After `=` stands the result of an append (a length) or of a delete (a count).
    """
    history = []
    for line in filter(None, map(str.strip, textwrap.dedent(picture).splitlines())):
        client, _, _ = line.partition(":")
        for found in _OPERATION.finditer(line):
            kind, word, number, end = found.groups()
            is_pending = end == "..."
            result = int(number) if number else None
            if kind == "get" and not is_pending and word != "-":
                result = word.encode()
            history.append(
                Operation(
                    client=client,
                    kind=Kind(kind),
                    key=b"k",
                    argument=word.encode() if kind in ("put", "append") else None,
                    result=result,
                    called=found.start(),
                    returned=None if is_pending else found.end() - 1,
                )
            )
    return history
