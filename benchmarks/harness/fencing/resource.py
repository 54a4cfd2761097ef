"""A fenced resource outside both systems, and the verdict on the writes that have reached it.

It refuses a token below the greatest that it has seen. It listens on a Unix socket, which no fault
of the network reaches.

The order of the grants is taken from the computer's monotonic clock, which all processes share, and
never from the tokens. A grant appears here only if a check has confirmed it after `granted_s`. So
even a process that was paused inside its call has held the lock at that time, as far as it knows.
"""

import contextlib
import json
import socket
import tempfile
import threading
from collections.abc import Iterator, Sequence
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from benchmarks.harness.jobs.ledger import now_s


class Write(NamedTuple):
    """A write at the resource.

    Attributes:
        contender: the number of the writer. Together with `granted_s` it identifies the grant.
        granted_s: when the writer got the lock.
        checked_s: when it began the check that allowed this write.
        token: None if the lock has no tokens.
        arrived_s: when the write reached the resource.
        is_accepted: the decision of the resource.
    """

    contender: int
    granted_s: float
    checked_s: float
    token: int | None
    arrived_s: float
    is_accepted: bool


class Verdict(NamedTuple):
    """What a run has shown.

    Attributes:
        grants: those that led to a write.
        overlaps: grants that began before a successful check of an earlier holder.
        stale_refused: refused writes that came after an accepted write of a later holder.
        stale_accepted: such writes that were accepted.
        current_refused: refused writes that were not stale.
        repeated_tokens: grants with the token of an earlier one.
        falling_tokens: grants with a smaller token than the grant before.
        longest_pause_s: the longest time without an accepted write.
    """

    grants: int
    overlaps: int
    stale_refused: int
    stale_accepted: int
    current_refused: int
    repeated_tokens: int
    falling_tokens: int
    longest_pause_s: float

    @property
    def broken_promises(self) -> list[str]:
        counts = {
            "overlaps of holders": self.overlaps,
            "stale writes accepted": self.stale_accepted,
            "current writes rejected": self.current_refused,
            "repeated tokens": self.repeated_tokens,
            "falling tokens": self.falling_tokens,
        }
        return [f"{name}: {count:,}" for name, count in counts.items() if count]


def judge(writes: Sequence[Write], end_s: float) -> Verdict:
    """Judges at least one write. The writes are in the order of their arrival."""
    last_writes = {(write.granted_s, write.contender): write for write in writes}
    grants = [last_writes[grant] for grant in sorted(last_writes)]
    tokens = [grant.token for grant in grants if grant.token is not None]
    outcomes = list(zip(_are_stale(writes), (write.is_accepted for write in writes), strict=True))
    times_s = [*(write.arrived_s for write in writes if write.is_accepted), end_s]
    return Verdict(
        grants=len(grants),
        overlaps=_count_overlaps(grants),
        stale_refused=outcomes.count((True, False)),
        stale_accepted=outcomes.count((True, True)),
        current_refused=outcomes.count((False, False)),
        repeated_tokens=len(tokens) - len(set(tokens)),
        falling_tokens=sum(after < before for before, after in pairwise(tokens)),
        longest_pause_s=max(after - before for before, after in pairwise(times_s)),
    )


def _are_stale(writes: Sequence[Write]) -> list[bool]:
    are_stale, newest_s = [], 0.0
    for write in writes:
        are_stale.append(write.granted_s < newest_s)
        if write.is_accepted:
            newest_s = max(newest_s, write.granted_s)
    return are_stale


def _count_overlaps(last_writes: Sequence[Write]) -> int:
    overlaps, held_until_s = 0, 0.0
    for write in last_writes:
        overlaps += write.granted_s < held_until_s
        held_until_s = max(held_until_s, write.checked_s)
    return overlaps


_MESSAGE_BYTES = 256


class Resource:
    """Takes the writes of `contender`.

    Attributes:
        path: of its socket.
        writes: all that have arrived, in order.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.writes: list[Write] = []
        self._greatest_token = 0

    def serve(self, listener: socket.socket) -> None:
        """Takes writes until an empty message arrives."""
        while message := listener.recv(_MESSAGE_BYTES):
            contender, granted_s, checked_s, token = json.loads(message)
            is_accepted = token is None or token >= self._greatest_token
            self._greatest_token = max(self._greatest_token, token or 0)
            self.writes.append(Write(contender, granted_s, checked_s, token, now_s(), is_accepted))


@contextlib.contextmanager
def running_resource() -> Iterator[Resource]:
    with (
        tempfile.TemporaryDirectory() as directory,  # the path of a socket has to be short
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener,
    ):
        resource = Resource(Path(directory, "resource"))
        listener.bind(str(resource.path))
        thread = threading.Thread(target=resource.serve, args=(listener,))
        thread.start()
        try:
            yield resource
        finally:
            listener.sendto(b"", str(resource.path))
            thread.join()
