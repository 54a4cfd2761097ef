"""What clients have sent since the node last submitted a batch of writes.

A pop need not wait until the node has applied the push that it takes. If that push comes from a
client of the same node, the attempt follows it in the same entry. The job then costs one round of
Raft instead of two, and a call that has just arrived needs no read index.

Such an attempt claims nothing, because no state shows its element. If the push fails, or another
command takes the element first, the attempt finds nothing, like any other that loses a race. If it
meets a key of another type, a waiter that had found nothing before goes on waiting.
"""

from quorate.node.connections.waiter import Waiter


class NextBatch:
    """The calls and the pushes of one batch.

    Attributes:
        arrivals: the new waiters that take elements. Those without an attempt need a read index.
        readers: the new waiters that only read.
        pushes: how many pushes each key gets, by the number of its database and its name.
    """

    def __init__(self) -> None:
        self.arrivals: list[Waiter] = []
        self.readers: list[Waiter] = []
        self.pushes: dict[tuple[int, bytes], int] = {}

    @property
    def is_empty(self) -> bool:
        return not (self.arrivals or self.readers or self.pushes)
