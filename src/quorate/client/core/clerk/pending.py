"""`Pending`, a placeholder for a write's result until its transaction has committed."""

from typing import NoReturn

_TOO_EARLY = (
    "this write has not been executed: its `result` is known once its transaction has succeeded. "
    "To decide on a value, read it before you write"
)


class Pending[Result]:
    """The future result of a write to a collection in a transaction.

    Args:
        results: a list that stays empty until the transaction succeeds, and then holds the result.
    """

    def __init__(self, results: list[Result]) -> None:
        self._results = results

    @property
    def result(self) -> Result:
        """The value that the same write would return outside a transaction.

        Raises:
            RuntimeError: the transaction has not succeeded yet, or this write belongs to a run that
                was retried.
        """
        if not self._results:
            raise RuntimeError(_TOO_EARLY)
        return self._results[0]

    def __bool__(self) -> NoReturn:
        # Otherwise `if t.set("seen").add(order):` would always be true.
        raise TypeError("a Pending is neither true nor false: use its `result` afterwards")
