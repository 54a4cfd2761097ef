"""The ways in which a simulated run can fail."""


class InvariantError(AssertionError):
    """A rule of Raft, or of durability, was violated; the text says which and where."""


class HistoryError(AssertionError):
    """What the clients have seen contradicts itself; the text says how.

    Args:
        calls: the clients' calls that contradict each other, or the final value.
    """

    def __init__(self, text: str, *calls: object) -> None:
        super().__init__(text)
        self.calls = calls


class LivenessError(AssertionError):
    """The run made no progress, though nothing was in its way."""
