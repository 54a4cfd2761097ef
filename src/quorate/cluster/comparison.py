"""Detects diverged replicas by comparing this node's results with those of the other members.

**Reports.** Members send each other the checksums of their replies, and the digest of their
contents from the latest round. No timer is needed: reports are sent in the turns that heartbeats
and entries cause anyway, in the same socket write as those messages.

**Verdicts.** A difference between two nodes opens a *dispute*. Each node decides disputes from the
reports that it has received directly. A verdict requires a majority of the voters to have the same
result. Without such a majority, there is no way to know which side is right. The nodes then report
the dispute but keep serving, because one differing key must not stop a cluster. The dispute stays
open, so that a node that comes back can still decide it. The nodes in the majority also send their
verdict to the outvoted node, which may have lost its results in a restart or may not be able to
reach all members.

**A class without a majority.** If three or more voters have a result and no majority agrees, the
class itself is not deterministic, and its nodes would keep giving different answers. So each node
quarantines itself, and waits until an operator chooses one node's state (`storage.adoption`).
Reports name the choice from which the sender's state descends. A node that hears of a later choice
serves nothing, and replaces its state with a snapshot once the leader has the chosen state.

**Rounds.** In a *round*, the nodes compute a digest of their contents at the same log entry. The
leader starts rounds periodically. The period is measured in cluster time from the last round that
any running node took part in, so it continues across leader changes. If no node remembers a round
after a restart, the next round starts soon. One node of a class keeps serving during a round
(`replica.rounds`), until a difference is suspected.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import Literal, NamedTuple

import msgspec

from quorate.cluster.admin_requests import not_leader_error
from quorate.codec.errors import DECODER_ERRORS
from quorate.kv.errors import RefusedError
from quorate.kv.reads import Query
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply
from quorate.protocol.status import ComparisonStatus, DifferenceStatus, Quarantine
from quorate.raft.configuration import Configuration, NodeId
from quorate.raft.messages import Number, ReplicaReport
from quorate.raft.ready import Envelope
from quorate.replica.checksums import CHECKSUM_BYTES, Window
from quorate.replica.replica import Replica
from quorate.replica.rounds import Round, RoundState, repeat
from quorate.storage.identity import Adoption, Identity

MAX_REPORTED_CHECKSUMS = 4_000
"""With this many checksums, a report is still a small message (`wire.pieces`)."""
_SILENCE_US = 5_000_000

REPORT_INTERVAL_US = 100_000
"""The minimum time between two reports to the same member."""
_REPETITION_US = 1_000_000
"""An unchanged report is sent again after this time."""
_DISPUTES_AT_A_TIME = 16
_OVERDUE_PERIODS = 3
_OVERDUE_DIGESTS = 10
_OVERDUE_US = 30_000_000
"""A round is overdue after the sum of these three: periods, digest durations, and a fixed time."""

_LEAST_TO_STOP = 3
"""This many voters must disagree to stop a class. Of two, one may only be a faulty machine."""
_NO_MAJORITY = "the nodes of its class disagree, and no majority tells which is right"

MAX_DISPUTES = 64
"""Beyond this number, the oldest dispute except the first is dropped."""

MAX_ROUND_MS = 600_000
"""A node that has not finished its part of a round within this time no longer delays the next."""
_MAX_LATE_MS = 60_000
_SHARE_AFTER_RESTART = 60
"""After a restart, a round is due after the period divided by this: a minute by default."""
_QUICK_DIGEST_US = 50_000
_QUICK_SHARE = 60
_LEAST_QUICK_PERIOD_S = 60
"""A user's class may have bugs, so while its digest is fast, the period is divided by
`_QUICK_SHARE`, down to this minimum.
"""


class MajorityVerdict(msgspec.Struct, frozen=True, array_like=True):
    """States that the data directory with this id differs from a majority."""

    data_id: str
    difference: DifferenceStatus


class ComparisonReport(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The data of a `ReplicaReport`. A later report makes up for one that was lost."""

    data_id: str
    boot: Number
    """How many times the sender has started."""
    first_index: Number
    """The index of the entry that the first checksum covers."""
    checksums: bytes
    """Consecutive checksums, starting where the receiver asked."""
    wanted_index: Number
    """The first index for which the sender wants the receiver's checksum."""
    round: Round | None
    """The sender's state and digest in its latest round."""
    is_quarantined: bool
    verdict: MajorityVerdict | None
    """Set if a majority that includes the sender has outvoted the receiver."""
    adoption: Adoption
    """The choice from which the sender's state descends."""
    awaits_adoption: bool
    offers_state: bool
    """Whether the sender may serve, and has taken a snapshot of its state as the leader."""


encode_report = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(ComparisonReport).decode


def _decode_report(data: bytes) -> ComparisonReport | None:
    """Returns None for a malformed report, which later shows as an overdue round."""
    try:
        report = _decode(data)
    except DECODER_ERRORS:
        return None
    return None if len(report.checksums) % CHECKSUM_BYTES else report


class _Subject(NamedTuple):
    """What is compared: the replies to an entry, or the contents at the entry of a round."""

    kind: Literal["replies", "contents"]
    entry: int


class _Peer:
    """What one process of another member has reported."""

    def __init__(self, report: ComparisonReport) -> None:
        self.report = report
        self.checksums = Window()
        self.next_index = 0
        """The next entry to compare; earlier ones were compared or are no longer kept."""
        self._heard_at = 0

    def take(self, report: ComparisonReport, now: int) -> None:
        self.report, self._heard_at = report, now
        if report.checksums:
            self.checksums.add(report.first_index, report.checksums)

    def is_heard(self, now: int) -> bool:
        """Whether the peer's latest report is recent."""
        return now - self._heard_at < _SILENCE_US

    def result_of(self, subject: _Subject) -> bytes:
        """Returns the checksum or digest that the peer reported for a subject; empty if none."""
        if subject.kind == "replies":
            return self.checksums.at(subject.entry)
        latest = self.report.round
        return latest.digest if latest is not None and latest.index == subject.entry else b""

    def may_report(self, subject: _Subject) -> bool:
        """Whether the peer's result is still to come, in a later round if it skipped this one."""
        if subject.kind == "replies":
            return self.checksums.next_index <= subject.entry
        latest = self.report.round
        if latest is None or latest.index != subject.entry:
            return True
        return latest.state not in {RoundState.DONE, RoundState.MISSED}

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


class Comparer:
    """Compares one replica with the others."""

    def __init__(
        self, replica: Replica[Query, Reply], identity: Identity, now: int, *, has_class: bool
    ) -> None:
        self.due_at = now
        """The earliest time at which `advance` has work; read-only."""
        self.verdict: DifferenceStatus | None = None
        """This node's first difference from a majority since it started; read-only."""
        self.undecided: DifferenceStatus | None = None
        """The oldest difference that no majority has decided; read-only."""
        self.reason_to_adopt = ""
        """Why this node of a class needs an operator's choice of a state, if it does; read-only."""
        self.is_class_stopped = False
        """Whether so many voters wait for that choice that the rest is no majority; read-only."""
        self.offered: Adoption | None = None
        """A later choice than this node's, whose state the leader can send; read-only."""
        self._adoption = identity.adoption or Adoption()
        self._started_at = now
        self._serving_leader: NodeId | None = None
        self._replica = replica
        self._raft = replica.raft
        self._identity = identity
        self._has_class = has_class
        self._schedule = _Schedule(replica, now, has_class=has_class)
        self._disputes = _Disputes(replica.raft.me)
        self._takes_reports: set[NodeId] = set()
        self._peers: dict[NodeId, _Peer] = {}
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

    def advance(self, now: int, quarantine: Quarantine | None) -> None:
        """Compares the received reports, and starts a round if one is due."""
        self.due_at = now + REPORT_INTERVAL_US
        self._replica.digester.check_snapshot()
        self._take_reports(now)
        self._replica.set_quarantined_peers(self._quarantined)
        for node, peer in self._peers.items():
            self._compare_with(node, peer, now)
        for node, peer in self._peers.items():
            self._disputes.collect(node, peer)
        self._disputes.judge(self._raft.configuration, self._quarantined)
        self.verdict = self.verdict or self._disputes.outvoted.get(self._raft.me)
        self.undecided = next(self._disputes.undecided(self._quarantined), None)
        if self._has_class:
            self._review_class(now, quarantine)
            self._schedule.suspects_difference = self.undecided is not None
        period_s = self._present_period_s
        if period_s != self._period_s:
            self._period_s, self._compared_at = period_s, now
        if self._has_class and self._replica.digester.duration_us < _QUICK_DIGEST_US:
            period_s = min(period_s, max(period_s // _QUICK_SHARE, _LEAST_QUICK_PERIOD_S))
        if self._peers:
            heard = 1 + sum(peer.is_heard(now) for peer in self._peers.values())
            self._schedule.advance(self._rounds(now), now, period_s=period_s, heard=heard)

    def take_messages(self, now: int, quarantine: Quarantine | None) -> list[Envelope]:
        """Returns the reports to send after `advance`."""
        messages = []
        for member in self._raft.configuration.members:
            if member.id in self._takes_reports:
                report = self._report_for(member.id, now, quarantine)
                last, sent_at = self._sent.get(member.id, (None, 0))
                if report != last or now >= sent_at + _REPETITION_US:
                    self._sent[member.id] = report, now
                    messages.append(Envelope(member.id, ReplicaReport(0, 0, encode_report(report))))
        return messages

    def begin_round(self, now: int, *, leader_address: str | None = None) -> int:
        """Executes `QUORATE.COMPARE`; see `_Schedule.begin`."""
        return self._schedule.begin(self._rounds(now), now, leader_address=leader_address)

    def status(self, now: int) -> ComparisonStatus:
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
    def knows_difference(self) -> bool:
        """Whether a dispute is open, or another member is quarantined."""
        return self.undecided is not None or bool(self._quarantined)

    @property
    def _present_period_s(self) -> int:
        state, configuration = self._replica.state, self._raft.configuration
        has_others = len(configuration.members) > 1 and configuration.member(self._raft.me)
        return self._set_period_s if state.level >= Since.COMPARISON and has_others else 0

    @property
    def _quarantined(self) -> list[NodeId]:
        return [node for node, peer in self._peers.items() if peer.report.is_quarantined]

    def _rounds(self, now: int) -> dict[NodeId, Round]:
        rounds = {n: peer.report.round for n, peer in self._peers.items() if peer.is_heard(now)}
        rounds[self._raft.me] = self._replica.digester.round
        return {node: each for node, each in rounds.items() if each is not None}

    def _take_reports(self, now: int) -> None:
        for node, data in self._replica.take_peer_reports().items():
            if (report := _decode_report(data)) is not None:
                self._take_report(node, report, now)
        configuration = self._raft.configuration
        for node in [node for node in self._peers if configuration.member(node) is None]:
            del self._peers[node]
            self._sent.pop(node, None)
            self._disputes.forget(node)

    def _take_report(self, node: NodeId, report: ComparisonReport, now: int) -> None:
        if report.adoption != self._adoption:  # one of the states is being replaced
            report = msgspec.structs.replace(report, checksums=b"", round=None, verdict=None)
        peer = self._peers.get(node)
        if peer is not None and peer.report.data_id != report.data_id:
            self._disputes.forget(node)
            peer = None
        if peer is None or peer.report.boot != report.boot:  # a replay may give other replies
            peer = self._peers[node] = _Peer(report)
        peer.take(report, now)
        if report.verdict is not None and report.verdict.data_id == self._identity.data_id:
            self.verdict = self.verdict or report.verdict.difference

    def _compare_with(self, node: NodeId, peer: _Peer, now: int) -> None:
        checksums = self._replica.checksums
        for index in peer.take_differences(checksums, _DISPUTES_AT_A_TIME):
            self._disputes.open(_Subject("replies", index), checksums.at(index))
        own = self._replica.digester.round
        if own is None or not own.digest:
            return
        subject = _Subject("contents", own.index)
        if not (digest := peer.result_of(subject)):
            return
        if digest == own.digest:
            self._disputes.agreed(node, own.index)
        else:
            self._disputes.open(subject, own.digest)
        if own.index > self._compared_round:
            self._compared_round, self._compared_at = own.index, now

    def _report_for(
        self, node: NodeId, now: int, quarantine: Quarantine | None
    ) -> ComparisonReport:
        own, peer = self._replica.checksums, self._peers.get(node)
        start, checksums, verdict = 0, b"", None
        wanted = own.first_index or self._replica.state.last_applied + 1
        if peer is not None:
            wanted = max(wanted, peer.checksums.next_index)
            if peer.is_heard(now):
                start = max(peer.report.wanted_index, own.first_index)
                checksums = own.between(start, start + MAX_REPORTED_CHECKSUMS)
            lost = self._disputes.outvoted.get(node)
            if lost is not None and self._raft.me in lost.nodes and quarantine is None:
                verdict = MajorityVerdict(peer.report.data_id, lost)
        return ComparisonReport(
            data_id=self._identity.data_id,
            boot=self._identity.boot,
            first_index=start,
            checksums=checksums,
            wanted_index=wanted,
            round=self._replica.digester.round,
            is_quarantined=quarantine is not None,
            verdict=verdict,
            adoption=self._adoption,
            awaits_adoption=quarantine is not None and quarantine.awaits_adoption,
            offers_state=quarantine is None and self._has_snapshot_as_leader,
        )

    # ------------------------------------------------------------------ a class without a majority

    @property
    def _has_snapshot_as_leader(self) -> bool:
        return self._raft.is_leader and self._raft.snapshot.term == self._raft.current_term

    def _review_class(self, now: int, quarantine: Quarantine | None) -> None:
        """Sets `reason_to_adopt`, `is_class_stopped` and `offered`, and prepares an offer."""
        raft, own, configuration = self._raft, self._adoption, self._raft.configuration
        reports = {node: peer.report for node, peer in self._peers.items()}
        adoptions = [own, *(each.adoption for each in reports.values())]
        if (latest := max(adoptions)) > own:
            self.reason_to_adopt = f"it has yet to copy the adopted state of node {latest.node}"
            self.is_class_stopped = False
            offer = None if raft.leader is None else reports.get(raft.leader)
            is_offered = offer is not None and offer.offers_state and offer.adoption == latest
            has_entry = min(raft.commit_index, raft.durable_index) > 0  # see `discard_state`
            if is_offered and has_entry:
                self.offered = latest
            return
        is_current = raft.is_leader and self._replica.state.last_applied_term == raft.current_term
        is_taking = self._replica.taker.snapshot_under_way is not None
        if min(adoptions) < own and is_current and not (self._has_snapshot_as_leader or is_taking):
            self._replica.taker.want()
        waiting = {
            n for n, each in reports.items() if each.awaits_adoption and each.adoption == own
        }
        if quarantine is not None and quarantine.awaits_adoption:
            waiting.add(raft.me)
        voters = {member.id for member in configuration.voters}
        self.is_class_stopped = bool(waiting) and len(voters - waiting) < configuration.majority
        if not waiting:  # from then on, each leader hands over when it stops
            self._serving_leader = raft.leader or self._serving_leader
        if quarantine is None:
            if subject := self._find_hopeless(now, voters, waiting):
                leader = f"; node {self._serving_leader} led" if self._serving_leader else ""
                where = f"{subject.kind} differ at index {subject.entry}{leader}"
                self.reason_to_adopt = f"{_NO_MAJORITY} ({where})"
            elif self.is_class_stopped:
                self.reason_to_adopt = _NO_MAJORITY

    def _find_hopeless(
        self, now: int, voters: set[NodeId], waiting: set[NodeId]
    ) -> _Subject | None:
        """Returns a dispute of three or more voters that no running voter can still decide.

        The voters that are `waiting` for an adoption count as differing from all others.
        """
        is_starting = now - self._started_at < _SILENCE_US
        ignored = {*self._quarantined, *self._disputes.outvoted, *self._peers.keys() - voters}
        for subject, results, _ in self._disputes.unsettled(ignored - waiting):
            votes = [results[node] for node in voters & results.keys()]
            missing = voters - results.keys() - waiting
            expected = sum(
                is_starting if peer is None else peer.is_heard(now) and peer.may_report(subject)
                for peer in map(self._peers.get, missing)
            )
            most = max(map(votes.count, votes), default=0) + expected
            if len(voters - missing) >= _LEAST_TO_STOP and most < self._raft.configuration.majority:
                return subject
        return None


class _Disputes:
    """The open disputes of one node."""

    def __init__(self, me: NodeId) -> None:
        self.outvoted: dict[NodeId, DifferenceStatus] = {}
        """The first dispute that each node has lost, this node included; read-only."""
        self._me = me
        self._results: dict[_Subject, dict[NodeId, bytes]] = {}
        self._agreed_index: dict[NodeId, int] = {}

    def open(self, subject: _Subject, own: bytes) -> None:
        """Records that another node's result differs from this one."""
        self._results.setdefault(subject, {self._me: own})
        if len(self._results) > MAX_DISPUTES:
            del self._results[list(self._results)[1]]

    def collect(self, node: NodeId, peer: _Peer) -> None:
        """Records another node's results, as far as it has reported them."""
        for subject, results in self._results.items():
            if result := peer.result_of(subject):
                results[node] = result

    def agreed(self, node: NodeId, index: int) -> None:
        """Records equal contents in a round: earlier differences have left no trace in the data."""
        self._agreed_index[node] = index

    def forget(self, node: NodeId) -> None:
        """Drops the results of a data directory that is no longer a member."""
        self.outvoted.pop(node, None)
        self._agreed_index.pop(node, None)
        for results in self._results.values():
            results.pop(node, None)

    def judge(self, configuration: Configuration, quarantined: Collection[NodeId]) -> None:
        """Closes the disputes that are decided, and records which nodes lost them.

        A majority that consists only of quarantined or outvoted nodes cannot outvote another node.
        All nodes decide disputes in log order, so one node is left to serve even if every node
        differs once before any quarantine is reported.
        """
        for subject in sorted(self._results, key=lambda each: each.entry):
            results = self._results[subject]
            if len(set(results.values())) > 1:
                majority = _majority(results, configuration)
                if not set(majority).difference(quarantined, self.outvoted):
                    continue
                for node, result in results.items():
                    if result != results[majority[0]]:
                        self.outvoted.setdefault(node, DifferenceStatus(*subject, majority))
            del self._results[subject]

    def undecided(self, quarantined: Collection[NodeId]) -> Iterator[DifferenceStatus]:
        """Yields the differences from nodes that still serve, oldest first."""
        for subject, _, nodes in self.unsettled(quarantined):
            yield DifferenceStatus(*subject, tuple(sorted(nodes)))

    def unsettled(
        self, ignored: Collection[NodeId]
    ) -> Iterator[tuple[_Subject, dict[NodeId, bytes], list[NodeId]]]:
        """Yields each dispute with its results, and the nodes that still differ from this one."""
        for subject, results in self._results.items():
            nodes = [
                node
                for node, result in results.items()
                if result != results[self._me]
                and node not in ignored
                and self._agreed_index.get(node, 0) < subject.entry
            ]
            if nodes:
                yield subject, results, nodes


def _majority(results: dict[NodeId, bytes], configuration: Configuration) -> tuple[NodeId, ...]:
    """Returns the voters that share a result, if they are a majority."""
    sides: dict[bytes, list[NodeId]] = {}
    for node in filter(configuration.is_voter, sorted(results)):
        sides.setdefault(results[node], []).append(node)
    largest = max(sides.values(), key=len, default=[])
    return tuple(largest) if len(largest) >= configuration.majority else ()


class _Schedule:
    """Starts comparison rounds while this node leads.

    The `rounds` argument holds the latest round of this node and of each recently heard member.
    """

    def __init__(self, replica: Replica[Query, Reply], now: int, *, has_class: bool) -> None:
        self.suspects_difference = False
        """Whether all nodes of a class must take part in a round, even if its commands wait."""
        self._has_class = has_class
        self._replica = replica
        self._raft = replica.raft
        self._restarted_at = now if replica.raft.last_index else None
        self._last_time_ms: int | None = None
        self._proposed = (0, 0)  # term and index

    @property
    def proposed_index(self) -> int:
        """The index of the last round that this node started as the current leader, or 0."""
        term, index = self._proposed
        return index if self._raft.is_leader and term == self._raft.current_term else 0

    def advance(
        self, rounds: Mapping[NodeId, Round], now: int, *, period_s: int, heard: int
    ) -> None:
        """Starts a round if the period has elapsed, or repeats a round that a node skipped.

        Args:
            heard: how many members are running, including this one.
        """
        for each in rounds.values():
            if each.state is not RoundState.MISSED:
                self._last_time_ms = max(self._last_time_ms or 0, each.time_ms)
        if not self._raft.is_leader or self._is_busy(rounds, now):
            return
        latest = self._latest(rounds, now)
        states = {each.state for each in latest.values()}
        if RoundState.SNAPSHOTTING in states:
            return
        digests = [each.digest for each in latest.values() if each.digest]
        has_spared = self._replica.digester.has_spared
        is_partial = has_spared or RoundState.LEFT_OUT in states
        if is_partial and self._awaits_reports(latest, now, expected=heard - has_spared):
            return
        is_alone = has_spared and len(digests) == 1
        if is_alone or (is_partial and len(set(digests)) > 1):
            self._propose(repeat(spared=None), now)
        elif RoundState.LEFT_OUT in states:
            self._propose(repeat(spared=self._node_to_spare(latest)), now)
        elif period_s and self._is_due(now, period_s * 1000):
            self._propose_regular(now)

    def _awaits_reports(self, latest: Mapping[NodeId, Round], now: int, *, expected: int) -> bool:
        """Whether a node of a class has yet to reach the round, perhaps behind its snapshot."""
        began_ms = max((each.time_ms for each in latest.values()), default=0)
        is_recent = self._raft.time_ms(now) < began_ms + _MAX_LATE_MS
        return self._has_class and is_recent and len(latest) < expected

    def _node_to_spare(self, latest: Mapping[NodeId, Round]) -> NodeId | None:
        """Returns who keeps a class serving while a round without differences is repeated."""
        if not self._has_class or self.suspects_difference:
            return None
        me, is_voter = self._raft.me, self._raft.configuration.is_voter
        equal = sorted(node for node, each in latest.items() if each.digest)
        if len(equal) > 1:
            return me if me in equal else next(filter(is_voter, equal), None)
        others = [each for node, each in latest.items() if node != me]
        was_snapshotting = any(each.state is RoundState.LEFT_OUT for each in others)
        return me if was_snapshotting and len(others) > 1 and me not in equal else None

    def begin(self, rounds: Mapping[NodeId, Round], now: int, *, leader_address: str | None) -> int:
        """Starts a round at an operator's request, and returns its log index.

        Raises:
            RefusedError: a round is impossible, or has to wait.
        """
        raft = self._raft
        if not raft.is_leader:
            raise not_leader_error(leader_address)
        if len(raft.configuration.members) == 1:
            raise RefusedError("the cluster has one member, so there is nothing to compare")
        if self._is_busy(rounds, now):
            raise RefusedError("a comparison or a change of leader is under way", code="TRYAGAIN")
        if self._replica.state.level < Since.COMPARISON:
            raise RefusedError(
                f"comparing contents needs level {Since.COMPARISON}, and this cluster has an "
                "earlier one: see `quorate upgrade`"
            )
        self._propose_regular(now)
        return self.proposed_index

    def _is_busy(self, rounds: Mapping[NodeId, Round], now: int) -> bool:
        state = self._replica.state
        return (
            state.last_applied_term < self._raft.current_term  # a round may be unapplied
            or state.last_applied < self.proposed_index
            or self._raft.is_transferring
            or any(
                each.state is RoundState.COMPUTING for each in self._latest(rounds, now).values()
            )
        )

    def _latest(self, rounds: Mapping[NodeId, Round], now: int) -> dict[NodeId, Round]:
        latest = max((each.index for each in rounds.values()), default=0)
        oldest_ms = self._raft.time_ms(now) - MAX_ROUND_MS
        return {
            node: each
            for node, each in rounds.items()
            if each.index == latest
            and (each.time_ms > oldest_ms or each.state is RoundState.LEFT_OUT)
        }

    def _is_due(self, now: int, period_ms: int) -> bool:
        if self._raft.time_ms(now) >= (self._last_time_ms or 0) + period_ms:
            return True
        if self._last_time_ms is not None or self._restarted_at is None:
            return False
        return now - self._restarted_at >= period_ms * 1000 // _SHARE_AFTER_RESTART

    def _propose_regular(self, now: int) -> None:
        self._propose(repeat(spared=None) if self.suspects_difference else b"", now)

    def _propose(self, data: bytes, now: int) -> None:
        if self._replica.state.level >= Since.COMPARISON:
            self._replica.begin_round(data, now)
            self._proposed = (self._raft.current_term, self._raft.last_index)
