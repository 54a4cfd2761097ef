"""Exchanges reports with the other members, and finds out whether this node differs.

Each node judges from reports that it has received first-hand. The nodes of a majority also report
their verdict to the node that differs, which may have lost its results in a restart or may not hear
all members.

No timer is needed: reports leave in turns that heartbeats and entries cause anyway, in one write
with those messages.
"""

from functools import partial

from quorate.kv.query import Query
from quorate.node.cluster.comparison.disputes import Disputes, Subject
from quorate.node.cluster.comparison.report import (
    MAX_REPORTED_CHECKSUMS,
    ComparisonReport,
    MajorityVerdict,
    Peer,
    decode_report,
    encode_report,
)
from quorate.node.cluster.comparison.schedule import Schedule
from quorate.protocol.comparison_status import ComparisonStatus, DifferenceStatus
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply
from quorate.raft.configuration import NodeId
from quorate.raft.messages import ReplicaReport
from quorate.raft.ready import Envelope
from quorate.replica.comparison.rounds import Round
from quorate.replica.replica import Replica
from quorate.storage.identity import Identity

REPORT_INTERVAL_US = 100_000
"""The least time between two reports to one member."""
_REPETITION_US = 1_000_000
"""An unchanged report is sent again after this time."""
_DISPUTES_AT_A_TIME = 16

_OVERDUE_PERIODS = 3
_OVERDUE_DIGESTS = 10
_OVERDUE_US = 30_000_000
"""A round is overdue after the sum of these: periods, durations of a digest, and a fixed time."""


class Comparer:
    """Compares one replica with the others.

    Args:
        replica: this node's replica.
        identity: the identity stored in the node's data directory.
        now: monotonic time in microseconds.

    Attributes:
        due_at: the earliest time at which `advance` has work; read-only.
        verdict: this node's first difference from a majority since it started; read-only.
        undecided: the oldest difference that no majority has decided; read-only.
    """

    def __init__(self, replica: Replica[Query, Reply], identity: Identity, now: int) -> None:
        self.due_at = now
        self.verdict: DifferenceStatus | None = None
        self.undecided: DifferenceStatus | None = None
        self._replica = replica
        self._raft = replica.raft
        self._identity = identity
        self._schedule = Schedule(replica, now)
        self._disputes = Disputes(replica.raft.me)
        self._takes_reports: set[NodeId] = set()
        self._peers: dict[NodeId, Peer] = {}
        self._sent: dict[NodeId, tuple[ComparisonReport, int]] = {}
        self._set_period_s = 0
        self._period_s = 0  # in force
        self._compared_round = 0
        self._compared_at = now

    def announced(self, node: NodeId, *, takes_reports: bool) -> None:
        """Records whether another node has announced that it accepts reports."""
        if takes_reports:
            self._takes_reports.add(node)
        else:
            self._takes_reports.discard(node)

    def set_period(self, period_s: int) -> None:
        """Records the cluster's `compare-period-s`."""
        self._set_period_s = period_s

    def advance(self, now: int) -> None:
        """Compares what has been reported, and begins a round that is due."""
        self.due_at = now + REPORT_INTERVAL_US
        self._replica.digester.check_snapshot()
        self._take_reports(now)
        self._replica.set_quarantined_peers(self._quarantined)
        for node, peer in self._peers.items():
            self._compare_with(node, peer, now)
        for node, peer in self._peers.items():
            self._disputes.collect(node, partial(_result_of, peer))
        self._disputes.judge(self._raft.configuration, self._quarantined)
        self.verdict = self.verdict or self._disputes.outvoted.get(self._raft.me)
        self.undecided = next(self._disputes.undecided(self._quarantined), None)
        period_s = self._present_period_s
        if period_s != self._period_s:
            self._period_s, self._compared_at = period_s, now
        if self._peers:
            self._schedule.advance(self._rounds(now), now, period_s=period_s)

    def take_messages(self, now: int, *, is_quarantined: bool) -> list[Envelope]:
        """Returns the reports to send after `advance`."""
        messages = []
        for member in self._raft.configuration.members:
            if member.id in self._takes_reports:
                report = self._report_for(member.id, now, is_quarantined=is_quarantined)
                last, sent_at = self._sent.get(member.id, (None, 0))
                if report != last or now >= sent_at + _REPETITION_US:
                    self._sent[member.id] = report, now
                    messages.append(Envelope(member.id, ReplicaReport(0, 0, encode_report(report))))
        return messages

    def begin_round(self, now: int, *, leader_address: str | None = None) -> int:
        """Executes `QUORATE.COMPARE`; see `Schedule.begin`."""
        return self._schedule.begin(self._rounds(now), now, leader_address=leader_address)

    def status(self, now: int) -> ComparisonStatus:
        """Describes the comparison."""
        digester = self._replica.digester
        own = digester.round
        allowed_us = (
            _OVERDUE_PERIODS * self._period_s * 1_000_000
            + _OVERDUE_DIGESTS * digester.duration_us
            + _OVERDUE_US
        )
        waited_us = now - self._compared_at
        return ComparisonStatus(
            replies_index=max([0, *(peer.next_index - 1 for peer in self._peers.values())]),
            period_s=self._period_s,
            proposed_index=self._schedule.proposed_index,
            round_index=0 if own is None else own.index,
            round_state="" if own is None else own.state.value,
            digest="" if own is None else own.digest.hex(),
            overdue_ms=waited_us // 1000 if self._period_s and waited_us > allowed_us else 0,
            undecided=self.undecided,
        )

    @property
    def _present_period_s(self) -> int:
        state, configuration = self._replica.state, self._raft.configuration
        has_others = len(configuration.members) > 1 and configuration.member(self._raft.me)
        return self._set_period_s if state.level >= Since.COMPARISON and has_others else 0

    @property
    def _quarantined(self) -> list[NodeId]:
        return [node for node, peer in self._peers.items() if peer.report.is_quarantined]

    def _rounds(self, now: int) -> list[Round]:
        rounds = [peer.report.round for peer in self._peers.values() if peer.is_heard(now)]
        return [each for each in (self._replica.digester.round, *rounds) if each is not None]

    def _take_reports(self, now: int) -> None:
        for node, data in self._replica.take_peer_reports().items():
            if (report := decode_report(data)) is not None:
                self._take_report(node, report, now)
        configuration = self._raft.configuration
        for node in [node for node in self._peers if configuration.member(node) is None]:
            del self._peers[node]
            self._sent.pop(node, None)
            self._disputes.forget(node)

    def _take_report(self, node: NodeId, report: ComparisonReport, now: int) -> None:
        peer = self._peers.get(node)
        if peer is not None and peer.report.data_id != report.data_id:
            self._disputes.forget(node)
            peer = None
        if peer is None or peer.report.boot != report.boot:  # a replay may give other replies
            peer = self._peers[node] = Peer(report)
        peer.take(report, now)
        if report.verdict is not None and report.verdict.data_id == self._identity.data_id:
            self.verdict = self.verdict or report.verdict.difference

    def _compare_with(self, node: NodeId, peer: Peer, now: int) -> None:
        checksums = self._replica.checksums
        for index in peer.take_differences(checksums, _DISPUTES_AT_A_TIME):
            self._disputes.open(Subject("replies", index), checksums.at(index))
        own = self._replica.digester.round
        if own is None or not own.digest:
            return
        subject = Subject("contents", own.index)
        if not (digest := _result_of(peer, subject)):
            return
        if digest == own.digest:
            self._disputes.agreed(node, own.index)
        else:
            self._disputes.open(subject, own.digest)
        if own.index > self._compared_round:
            self._compared_round, self._compared_at = own.index, now

    def _report_for(self, node: NodeId, now: int, *, is_quarantined: bool) -> ComparisonReport:
        own, peer = self._replica.checksums, self._peers.get(node)
        start, checksums, verdict = 0, b"", None
        wanted = own.first_index or self._replica.state.last_applied + 1
        if peer is not None:
            wanted = max(wanted, peer.checksums.next_index)
            if peer.is_heard(now):
                start = max(peer.report.wanted_index, own.first_index)
                checksums = own.between(start, start + MAX_REPORTED_CHECKSUMS)
            lost = self._disputes.outvoted.get(node)
            if lost is not None and self._raft.me in lost.nodes and not is_quarantined:
                verdict = MajorityVerdict(peer.report.data_id, lost)
        return ComparisonReport(
            data_id=self._identity.data_id,
            boot=self._identity.boot,
            first_index=start,
            checksums=checksums,
            wanted_index=wanted,
            round=self._replica.digester.round,
            is_quarantined=is_quarantined,
            verdict=verdict,
        )


def _result_of(peer: Peer, subject: Subject) -> bytes:
    """Returns what another node has reported on a subject; empty if nothing."""
    if subject.kind == "replies":
        return peer.checksums.at(subject.entry)
    latest = peer.report.round
    return latest.digest if latest is not None and latest.index == subject.entry else b""
