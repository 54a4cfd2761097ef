"""The logins and commands that this node has refused, for `ACL LOG` and `INFO`."""

from collections import Counter, OrderedDict
from dataclasses import dataclass
from itertools import islice

from quorate.node.connections.connection import Connection
from quorate.node.connections.description import describe_client
from quorate.protocol.replies import Reply

MAX_DENIALS = 128
_JOINED_WITHIN_US = 60_000_000
"""Equal denials within this time of each other are one entry."""
_SHOWN_BYTES = 256


@dataclass(slots=True)
class _Denial:
    id: int
    first_at: int
    last_at: int = 0
    count: int = 0
    client: str = ""
    # Unix times, fixed when they are first shown: a new conversion may give another millisecond.
    first_ms: int = 0
    last_ms: int = 0


class Denials:
    """The latest denials.

    Args:
        counts: counts all denials, by reason.
    """

    def __init__(self, counts: Counter[str]) -> None:
        self._counts = counts
        self._latest: OrderedDict[tuple[str, str, bytes, bytes], _Denial] = OrderedDict()
        self._next_id = 0

    def add(
        self, connection: Connection, now: int, *, reason: str, subject: bytes, user: bytes
    ) -> None:
        """Records a denial of `subject`, for the `reason` auth, command, key or channel."""
        self._counts[reason] += 1
        context = "toplevel" if connection.state.transactions.queue is None else "multi"
        kind = (reason, context, subject[:_SHOWN_BYTES], user[:_SHOWN_BYTES])
        denial = self._latest.pop(kind, None)
        if denial is None or now > denial.last_at + _JOINED_WITHIN_US:
            denial = _Denial(self._next_id, now)
            self._next_id += 1
        denial.count += 1
        denial.last_at, denial.last_ms = now, 0
        denial.client = describe_client(connection, now)
        self._latest[kind] = denial
        if len(self._latest) > MAX_DENIALS:
            self._latest.popitem(last=False)

    def clear(self) -> None:
        self._latest.clear()

    def describe(self, count: int, now: int, date_ms: int) -> Reply:
        """Returns the denials, newest first; `date_ms` is the Unix time at `now`."""
        latest = [*islice(reversed(self._latest.items()), max(0, count))]
        for _, denial in latest:
            denial.first_ms = denial.first_ms or date_ms - (now - denial.first_at) // 1000
            last_ms = denial.last_ms or date_ms - (now - denial.last_at) // 1000
            denial.last_ms = max(denial.first_ms, last_ms)
        return [
            {
                "count": denial.count,
                "reason": reason,
                "context": context,
                "object": subject,
                "username": user,
                "age-seconds": (now - denial.last_at) // 1000 / 1000,
                "client-info": denial.client,
                "entry-id": denial.id,
                "timestamp-created": denial.first_ms,
                "timestamp-last-updated": denial.last_ms,
            }
            for (reason, context, subject, user), denial in latest
        ]
