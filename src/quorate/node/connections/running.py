"""Counts the requests of a connection that have begun and are not answered."""

from quorate.node.calls.requests import (
    Immediate,
    Push,
    Read,
    ReadBeforeWrite,
    Request,
    SessionOperation,
    Write,
)

RequestKind = type[Request | ReadBeforeWrite | Immediate | Push]


class RunningRequests:
    """The number of all such requests, and of the kinds that others wait for; read-only."""

    __slots__ = ("operations", "reads", "reads_before_writes", "total", "writes")

    def __init__(self) -> None:
        self.total = 0
        self.writes = 0
        self.reads = 0
        self.operations = 0
        self.reads_before_writes = 0

    def add(self, kind: RequestKind, count: int) -> None:
        """Adds requests that begin, or with a negative count removes answered ones."""
        self.total += count
        if kind is Write:
            self.writes += count
        elif kind is Read:
            self.reads += count
        elif kind is SessionOperation:
            self.operations += count
        elif kind is ReadBeforeWrite:
            self.reads_before_writes += count
