"""The reports that members exchange about their replicas, and what a node keeps of them."""

import msgspec

from quorate.codec.errors import DECODER_ERRORS
from quorate.protocol.comparison_status import DifferenceStatus
from quorate.raft.messages import Number
from quorate.replica.comparison.checksums import CHECKSUM_BYTES, Window
from quorate.replica.comparison.rounds import Round

MAX_REPORTED_CHECKSUMS = 4_000
"""With this many checksums, a report is still a small message (`wire.pieces`)."""
_SILENCE_US = 5_000_000


class MajorityVerdict(msgspec.Struct, frozen=True, array_like=True):
    """States that the data directory with this id differs from a majority."""

    data_id: str
    difference: DifferenceStatus


class ComparisonReport(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The data of a `ReplicaReport`. A later report makes up for one that was lost.

    Attributes:
        data_id: the id of the sender's data directory.
        boot: how many times the sender has started.
        first_index: the index of the entry that the first checksum covers.
        checksums: consecutive checksums, starting where the receiver asked.
        wanted_index: the first index for which the sender wants the receiver's checksum.
        round: the sender's part in its latest round.
        is_quarantined: whether the sender is known to differ.
        verdict: set if a majority that includes the sender has outvoted the receiver.
    """

    data_id: str
    boot: Number
    first_index: Number
    checksums: bytes
    wanted_index: Number
    round: Round | None
    is_quarantined: bool
    verdict: MajorityVerdict | None


encode_report = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(ComparisonReport).decode


def decode_report(data: bytes) -> ComparisonReport | None:
    """Returns None for a malformed report, which later shows as an overdue round."""
    try:
        report = _decode(data)
    except DECODER_ERRORS:
        return None
    return None if len(report.checksums) % CHECKSUM_BYTES else report


class Peer:
    """What one process of another member has reported.

    Attributes:
        report: its latest report.
        checksums: its recent checksums.
        next_index: the next entry to compare; earlier ones were compared or are no longer kept.
    """

    def __init__(self, report: ComparisonReport) -> None:
        self.report = report
        self.checksums = Window()
        self.next_index = 0
        self._heard_at = 0

    def take(self, report: ComparisonReport, now: int) -> None:
        """Records the member's next report."""
        self.report, self._heard_at = report, now
        if report.checksums:
            self.checksums.add(report.first_index, report.checksums)

    def is_heard(self, now: int) -> bool:
        """Whether its latest report is recent."""
        return now - self._heard_at < _SILENCE_US

    def take_differences(self, own: Window, most: int) -> list[int]:
        """Compares the new entries that both have applied; returns the first `most` that differ."""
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
