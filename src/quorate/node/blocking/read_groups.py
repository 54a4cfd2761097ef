"""Lets the readers that arrive in one batch wait for one read index.

The readers of a stream get their replies together, and so send their next calls together. A read of
its own would cost each a reply slot, a timeout and a second wait, which is more than its reply
costs. The index is requested after the last call of the group has arrived, so it is valid for all.

A group never fails. If its index is late, each reader takes one of its own, as an ordinary read
that has a timeout and the usual errors.
"""

from collections import deque
from typing import Final

from quorate.node.connections.waiter import Waiter
from quorate.node.requests.reads_with_writes import PendingReads

GROUP_WAIT_US: Final = 100_000
"""How long a group waits for its read index."""


class ReadGroups:
    """The groups of one node. A reader stays in its group even if its call ends meanwhile.

    Attributes:
        waiting: when each group is overdue, and its readers, by ticket; read-only.
        confirmed: the readers whose read index is applied. The caller takes them.
    """

    def __init__(self, reads: PendingReads) -> None:
        self.waiting: dict[int, tuple[int, list[Waiter]]] = {}
        self.confirmed: deque[Waiter] = deque()
        self._reads = reads

    def add(self, readers: list[Waiter], now: int) -> None:
        """Requests a read index for a group."""
        self.waiting[self._reads.request_index(self._confirm)] = (now + GROUP_WAIT_US, readers)

    def _confirm(self, ticket: int) -> None:
        """Notes that the state has passed the read index of a group."""
        self.confirmed.extend(self.waiting.pop(ticket)[1])

    def deadline(self) -> int | None:
        """Returns when the oldest group is overdue."""
        for overdue_at, _ in self.waiting.values():
            return overdue_at
        return None

    def take_overdue(self, now: int) -> list[Waiter]:
        """Dissolves the groups that are overdue, and returns their readers."""
        readers: list[Waiter] = []
        while (overdue_at := self.deadline()) is not None and overdue_at <= now:
            ticket = next(iter(self.waiting))
            readers += self.waiting.pop(ticket)[1]
            self._reads.cancel(ticket)
        return readers
