"""What a node tells each other member about its replica, and what it keeps of their reports."""

import msgspec

from quorate.codec.errors import DECODER_ERRORS
from quorate.protocol.comparison_status import DifferenceStatus
from quorate.raft.messages import Number
from quorate.replica.comparison.checksums import CHECKSUM_BYTES, Window
from quorate.replica.comparison.rounds import Round

MAX_REPORTED_CHECKSUMS = 4_000
"""With these a report is still a small message (`wire.pieces`)."""
_SILENCE_US = 5_000_000


class Verdict(msgspec.Struct, frozen=True, array_like=True):
    """That the data directory with this id has differed from a majority."""

    data_id: str
    difference: DifferenceStatus


class Report(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The data of a `ReplicaReport`. A later report makes up for one that was lost.

    Attributes:
        data_id: of the sender.
        boot: counts its starts.
        first_index: of the entry of the first checksum.
        checksums: from the index on that the receiver wants.
        wanted_index: from where on the sender wants the receiver's checksums.
        round: the sender's latest.
        is_quarantined: whether the sender is known to differ.
        verdict: on the receiver, if a majority that includes the sender has outvoted it.
    """

    data_id: str
    boot: Number
    first_index: Number
    checksums: bytes
    wanted_index: Number
    round: Round | None
    is_quarantined: bool
    verdict: Verdict | None


encode_report = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Report).decode


def decode_report(data: bytes) -> Report | None:
    """Returns None for bytes that are no report; the finding about overdue rounds then follows."""
    try:
        report = _decode(data)
    except DECODER_ERRORS:
        return None
    return None if len(report.checksums) % CHECKSUM_BYTES else report


class Peer:
    """What one process of another member has reported.

    Attributes:
        report: its latest.
        checksums: all recent ones.
        next_index: before it, they were compared with this node's own, or cannot be any more.
    """

    def __init__(self, report: Report) -> None:
        self.report = report
        self.checksums = Window()
        self.next_index = 0
        self._heard_at = 0

    def take(self, report: Report, now: int) -> None:
        """Takes in its next report."""
        self.report, self._heard_at = report, now
        if report.checksums:
            self.checksums.add(report.first_index, report.checksums)

    def is_heard(self, now: int) -> bool:
        """Whether its latest report is recent."""
        return now - self._heard_at < _SILENCE_US

    def take_differences(self, own: Window, most: int) -> list[int]:
        """Compares the entries that both have applied since; returns the first that differ."""
        theirs = self.checksums
        start = max(self.next_index, own.first_index, theirs.first_index)
        stop = min(own.next_index, theirs.next_index, start + 2 * MAX_REPORTED_CHECKSUMS)
        if start >= stop:
            return []
        self.next_index = stop
        one, other = own.between(start, stop), theirs.between(start, stop)
        if one == other:
            return []
        pairs = zip(memoryview(one).cast("I"), memoryview(other).cast("I"), strict=True)
        return [index for index, (mine, its) in enumerate(pairs, start) if mine != its][:most]
