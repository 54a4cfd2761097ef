"""The result of a write that waits for the end of its transaction."""

from typing import Generic, NoReturn, TypeVar

Result = TypeVar("Result")

_TOO_EARLY = (
    "this write has not been executed: its `result` is known once its transaction has succeeded. "
    "To decide on a value, read it before you write"
)


class Pending(Generic[Result]):
    """What a write to a collection returns in a transaction.

    Args:
        results: a list that is empty until the transaction has succeeded; then it holds the result.
    """

    def __init__(self, results: list[Result]) -> None:
        self._results = results

    @property
    def result(self) -> Result:
        """What the write returns outside a transaction.

        Raises:
            RuntimeError: the transaction has not succeeded yet, or has run again.
        """
        if not self._results:
            raise RuntimeError(_TOO_EARLY)
        return self._results[0]

    def __bool__(self) -> NoReturn:
        # Otherwise `if t.set("seen").add(order):` would always be true.
        raise TypeError("a Pending is neither true nor false: use its `result` afterwards")
