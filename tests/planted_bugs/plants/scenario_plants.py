"""Bugs that other systems had; `tests/incidents` tells their stories."""

import contextlib

import msgspec

from quorate.node.calls.replies import NOT_EXECUTED
from quorate.node.in_flight.own_session import OwnSession
from quorate.raft.core import Raft
from quorate.raft.follower.remote import RemoteCalls
from quorate.raft.leader.snapshot_transfer import SnapshotTransfer
from quorate.raft.messages import PreVote, PreVoteAnswer
from quorate.raft.ready import LogWrite
from quorate.replica.replica import Replica
from quorate.replica.replicated_state import ReplicatedState
from quorate.simulator.machines.memory_disk import MemoryFile
from quorate.storage.errors import DiskFullError
from quorate.storage.wal import WriteAheadLog

# ---------------------------------------------------------------------- elections


def old_pre_votes_ignored(patches):
    """etcd-io/etcd#8243. Answers to pre-votes are ignored too."""
    receive = Raft.receive

    def deaf(self, sender, message, now):
        if isinstance(message, PreVote | PreVoteAnswer) and message.term < self.current_term:
            return
        receive(self, sender, message, now)

    patches.setattr(Raft, "receive", deaf)


# ---------------------------------------------------------------------- a disk that stalls


def leader_waits_for_its_disk(patches):
    """etcd-io/etcd#15247: nothing is committed while its own write is not synced."""
    advance = Raft._advance_commit_index

    def waiting(self, leader):
        if self._persistence.durable_index > self.commit_index:
            advance(self, leader)

    patches.setattr(Raft, "_advance_commit_index", waiting)


def stalled_leader_ignores_timers(patches):
    """etcd-io/etcd#13527: it continues to lead without a majority."""
    wake = Raft.wake

    def stuck(self, now):
        if not (self.is_leader and self._persistence.durable_index < self.last_index):
            wake(self, now)

    patches.setattr(Raft, "wake", stuck)


# ---------------------------------------------------------------------- replies


def answers_matched_by_order(patches):
    """RedisLabs/redisraft#26: answers are matched by their order on a connection."""
    forward_answered = RemoteCalls.forward_answered

    def by_order(self, answer, now):
        oldest = next(iter(self._forwards), answer.id)
        return forward_answered(self, msgspec.structs.replace(answer, id=oldest), now)

    patches.setattr(RemoteCalls, "forward_answered", by_order)


def interrupted_write_not_executed(patches):
    """RedisLabs/redisraft#23."""
    interrupted = OwnSession.interrupted

    def refused(self, ticket, now):
        for write in self._attempts[ticket].writes:
            self._settle(write, NOT_EXECUTED)
        interrupted(self, ticket, now)

    patches.setattr(OwnSession, "interrupted", refused)


# ---------------------------------------------------------------------- the state


def new_leader_starts_empty(patches):
    """RedisLabs/redisraft#14: the entries before its leadership are not applied."""
    become_leader = Raft._become_leader
    take_reports = Replica.take_reports
    new = set()

    def become(self):
        become_leader(self)
        new.add(id(self))

    def empty(self, now):
        if id(self._raft) in new:
            new.remove(id(self._raft))
            self.state._machine = self._in_use._new_state()._machine
        return take_reports(self, now)

    patches.setattr(Raft, "_become_leader", become)
    patches.setattr(Replica, "take_reports", empty)


def snapshot_index_too_low(patches):
    """etcd-io/etcd#13514: an entry is applied again after a restart."""
    snapshot_metadata = Raft.snapshot_metadata

    def behind(self, index):
        return snapshot_metadata(self, max(index - 1, self.snapshot.index + 1))

    patches.setattr(Raft, "snapshot_metadata", behind)


# ---------------------------------------------------------------------- snapshots on their way


def partial_state_installed(patches):
    """A node serves when it has read a part of its snapshot."""
    patches.setattr(
        ReplicatedState, "is_restored", property(lambda self: self._sections > 0, None, None)
    )


def leader_waits_for_lost_piece(patches):
    """etcd-io/etcd#10225: it waits for the answer forever."""
    patches.setattr(SnapshotTransfer, "may_send", lambda self, _now: self.expires_at is None)
    patches.setattr(SnapshotTransfer, "restart", lambda _self: None)


def leader_never_repeats_pieces(patches):
    """logcabin/logcabin#174."""
    answered = SnapshotTransfer.answered

    def forward_only(self, request_id, next_offset):
        return answered(self, request_id, max(next_offset, self.offset))

    patches.setattr(SnapshotTransfer, "answered", forward_only)


# ---------------------------------------------------------------------- the disk


def missing_space_ignored(patches):
    """cockroachdb/cockroach#32631."""
    for name in ("write_at", "preallocate"):
        operation = getattr(MemoryFile, name)

        def careless(self, *arguments, operation=operation, **_options):
            with contextlib.suppress(DiskFullError):
                operation(self, *arguments)

        patches.setattr(MemoryFile, name, careless)


def term_and_vote_in_two_records(patches):
    """hashicorp/raft#661."""
    append = WriteAheadLog.append

    def in_two(self, write):
        if write.term > self._live.term:
            append(self, LogWrite(write.number, write.term, self._live.voted_for, ()))
            self.sync()
        append(self, write)

    patches.setattr(WriteAheadLog, "append", in_two)


# ---------------------------------------------------------------------- clocks


def clock_jump_counts_as_time(patches):
    """etcd-io/etcd#6700: a leader does not notice that it was suspended."""

    def observe(self, now):
        self._now = now

    patches.setattr(Raft, "_observe", observe)
