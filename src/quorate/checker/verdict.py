"""The checker's entry point: `check` decides whether a history is linearizable.

Each key is checked separately. That is sufficient because linearizability is a local property
(Herlihy and Wing, "Linearizability: a correctness condition for concurrent objects", 1990, theorem
1).
"""

from collections.abc import Callable, Iterable

import msgspec

from quorate.checker.history import Operation
from quorate.checker.model import KeySpecification, Model
from quorate.checker.search import OrderSearch, Outcome, SearchResult, in_order_of_return

DEFAULT_MAX_STEPS = 1_000_000


class KeyVerdict(msgspec.Struct, frozen=True):
    """The result for one key.

    Attributes:
        key: the key that was checked.
        outcome: whether the key's operations have a linearization.
        operations: all operations on the key, in the order of their calls.
        linearization: the operations that took effect, in an order that explains all results. If
            the outcome is not OK, it explains the results only up to the return of `blocked`.
        blocked: the first operation whose result could not be explained; None if the outcome is OK.
            If the outcome is UNKNOWN, the search has ended there.
    """

    key: bytes
    outcome: Outcome
    operations: tuple[Operation, ...]
    linearization: tuple[Operation, ...]
    blocked: Operation | None


class Verdict(msgspec.Struct, frozen=True):
    """The result for a history.

    Attributes:
        keys: one verdict for each key, sorted by key.
    """

    keys: tuple[KeyVerdict, ...]

    @property
    def outcome(self) -> Outcome:
        """ILLEGAL if any key is illegal, otherwise UNKNOWN if any is undecided, otherwise OK."""
        outcomes = {verdict.outcome for verdict in self.keys}
        for outcome in (Outcome.ILLEGAL, Outcome.UNKNOWN):
            if outcome in outcomes:
                return outcome
        return Outcome.OK

    @property
    def worst(self) -> KeyVerdict | None:
        """The verdict of the key to report first, or None if all keys are OK.

        Among the keys with the overall outcome, this is the key whose `blocked` returned first.
        """
        if self.outcome is Outcome.OK:
            return None
        return min(
            (verdict for verdict in self.keys if verdict.outcome is self.outcome),
            key=_blocked_until,
        )


def check(
    history: Iterable[Operation],
    *,
    model: Model = KeySpecification,
    max_steps: int | None = DEFAULT_MAX_STEPS,
    is_expired: Callable[[], bool] = lambda: False,
) -> Verdict:
    """Decides whether a history is linearizable.

    Args:
        history: operations, in any order.
        model: builds each key's specification. The default supports get, put, append and delete.
        max_steps: how many configurations the search may visit for each key; None for no limit.
            A linearizable history needs about one per operation.
        is_expired: called periodically. If it returns True, the search stops, and undecided keys
            get the outcome UNKNOWN.
    """
    of_key: dict[bytes, list[Operation]] = {}
    for operation in history:
        of_key.setdefault(operation.key, []).append(operation)
    return Verdict(
        tuple(_check_key(key, of_key[key], model, max_steps, is_expired) for key in sorted(of_key))
    )


def _check_key(
    key: bytes,
    operations: list[Operation],
    model: Model,
    max_steps: int | None,
    is_expired: Callable[[], bool],
) -> KeyVerdict:
    operations.sort(key=lambda operation: operation.called)
    specification = model(operations)

    def search(end: int) -> SearchResult:
        return OrderSearch(
            operations, specification, end=end, max_steps=max_steps, is_expired=is_expired
        ).run()

    returns = in_order_of_return(operations)
    impossible = (k for k, number in enumerate(returns) if number in specification.impossible)
    end = next(impossible, len(returns))
    finding = search(end)
    if finding.outcome is Outcome.ILLEGAL:
        finding = _longest_explained(finding, end, search)
    elif end < len(returns):
        finding = msgspec.structs.replace(finding, outcome=Outcome.ILLEGAL, returns=end)
    return KeyVerdict(
        key,
        finding.outcome,
        tuple(operations),
        tuple(operations[number] for number in finding.linearization),
        None if finding.outcome is Outcome.OK else operations[returns[finding.returns]],
    )


def _longest_explained(
    found: SearchResult, illegal: int, search: Callable[[int], SearchResult]
) -> SearchResult:
    """Finds the longest linearizable prefix of an illegal history.

    A search of the whole history stops as soon as a later read becomes impossible, so the offending
    operation may return after that point. This function searches longer and longer prefixes, first
    doubling the increment and then bisecting.

    Args:
        found: the result of searching the whole history.
        illegal: the number of returns in the shortest prefix known to be illegal.
        search: searches the prefix with the given number of returns.

    Returns:
        The result for the longest linearizable prefix, but with the outcome ILLEGAL. It may be
        incomplete if a search reached its limit.
    """
    explained, stride = found.returns, 1
    while illegal - explained > 1:
        middle = min(explained + stride, (explained + illegal) // 2)
        attempt = search(middle)
        if attempt.outcome is Outcome.ILLEGAL:
            illegal = middle
        else:
            found, explained, stride = attempt, middle, 2 * stride
    return msgspec.structs.replace(found, outcome=Outcome.ILLEGAL, returns=explained)


def _blocked_until(verdict: KeyVerdict) -> float:
    assert verdict.blocked is not None
    assert verdict.blocked.returned is not None
    return verdict.blocked.returned
