"""The exceptions that report a failed simulated run."""


class InvariantError(AssertionError):
    """A Raft or durability invariant was violated. The message says which one, and where."""


class HistoryError(AssertionError):
    """The clients' observations are inconsistent. The message says how.

    Args:
        calls: the client calls that contradict each other or contradict the final value.
    """

    def __init__(self, text: str, *calls: object) -> None:
        super().__init__(text)
        self.calls = calls


class LivenessError(AssertionError):
    """The run made no progress, although no fault prevented it."""
