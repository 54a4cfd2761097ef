"""One server of the exploration: the real core, with a small driver and a disk in memory.

Time stands still, and a timer fires when the search says so. Otherwise no two states would be
equal. The state machine is the list of applied entries, and a snapshot contains that list. So each
server has a *whole log*, from index 1 on, against which the properties are checked.
"""

from typing import NamedTuple

import msgspec
from tests.raft.cluster import Disk

from quorate.raft.configuration import Member
from quorate.raft.core import Raft
from quorate.raft.entry import Entry
from quorate.raft.messages import AppendEntriesAnswer
from quorate.raft.ready import Envelope

NOW = 0
_entries_decoder = msgspec.msgpack.Decoder(tuple[Entry, ...])


class Facts(NamedTuple):
    """What the properties need to know about a server."""

    term: int
    is_leader: bool
    voters: tuple[int, ...]
    commit_index: int
    log: tuple[Entry, ...]
    durable_log: tuple[Entry, ...]
    applied: tuple[Entry, ...]
    match_indexes: tuple[tuple[int, int], ...]
    """On a leader, each follower and its `match_index`."""


class NoJitter:
    def randrange(self, _stop):
        return 0


class Server:
    """A server. Each public method, apart from the queries, is an action of the exploration.

    Args:
        slow: which of `fsync`, `store_chunk` and `apply` are separate steps. The others happen at
            once.
        has_clients: whether it makes commit offers, and as a follower asks for them.
    """

    def __init__(self, me, durable, settings, slow, *, has_clients):
        self.me, self.settings, self.slow = me, settings, slow
        self.has_clients = has_clients
        self.disk = Disk(durable)
        self.boots = 0
        self.crash()

    def do(self, action, arguments):
        """Performs an action and all work that is not slow. Returns the messages that it sends."""
        led_term, log = self.raft.is_leader and self.raft.current_term, self._whole_log()
        getattr(self, action)(*arguments)
        sent = self._run_turn()
        while quick := [work for work in self.pending_work() if work not in self.slow]:
            getattr(self, quick[0])()
            sent += self._run_turn()
        if self.raft.is_leader and self.raft.current_term == led_term:
            assert self._whole_log()[: len(log)] == log, "Leader Append-Only"
        return sent

    def _run_turn(self):
        """Starts the disk's work, and returns the messages to send."""
        self._check_reads(self.raft.take_events(NOW, can_apply=False))
        ready = self.raft.take_ready(NOW)
        if ready.write is not None:
            self.disk.issue(ready.write)
        self.chunks += tuple(ready.received)
        sent = ready.messages
        for chunk in ready.chunks:
            data = self.disk.read(chunk.request, chunk.length)
            assert data is not None, "the disk has each snapshot that Raft sends"
            sent.append(Envelope(chunk.to, msgspec.structs.replace(chunk.request, data=data)))
        for envelope in sent:
            if isinstance(envelope.message, AppendEntriesAnswer):
                assert envelope.message.term <= self.disk.term, "an answer's term is durable"
        return sent

    def _check_reads(self, events):
        assert all(read.index >= read.ticket for read in events.reads), "no read is stale"

    # ------------------------------------------------------------------ queries

    def pending_work(self):
        is_pending = {
            "fsync": self.disk.pending is not None,
            "store_chunk": bool(self.chunks),
            "apply": self.raft.awaits_restore or len(self.applied) < self.raft.commit_index,
        }
        return [work for work in is_pending if is_pending[work]]

    def facts(self):
        """Checks the properties that concern this server alone, and returns the rest."""
        raft, durable, log = self.raft, self.disk.state, self._whole_log()
        assert raft.snapshot == durable.snapshot, "Raft's snapshot is the disk's newest"
        assert [entry.index for entry in log] == [*range(1, raft.last_index + 1)], "no gaps"
        after = tuple(entry for entry in durable.entries if entry.index > durable.snapshot.index)
        return Facts(
            term=raft.current_term,
            is_leader=raft.is_leader,
            voters=raft.configuration.voter_ids,
            commit_index=raft.commit_index,
            log=log,
            durable_log=self._snapshot_entries() + after,
            applied=self.applied,
            match_indexes=tuple((node, each.match_index) for node, each in raft.followers.items()),
        )

    def _snapshot_entries(self):
        return () if self.disk.newest is None else _entries_decoder.decode(self.disk.newest.data)

    def _whole_log(self):
        after = range(self.raft.snapshot.index + 1, self.raft.last_index + 1)
        return self._snapshot_entries() + tuple(map(self.raft.entry_at, after))

    # ------------------------------------------------------------------ messages and pending work

    def receive(self, sender, message):
        self.raft.receive(sender, message, NOW)

    def fsync(self):
        self.raft.persisted(self.disk.complete(), NOW)

    def store_chunk(self):
        chunk, self.chunks = self.chunks[0], self.chunks[1:]
        self.raft.chunk_written(chunk, self.disk.receive(chunk.request), NOW)

    def apply(self):
        events = self.raft.take_events(NOW)
        self._check_reads(events)
        if events.snapshot is not None:
            assert events.snapshot.index >= len(self.applied), "the state never goes back"
            self.applied = self._snapshot_entries()
            self.raft.snapshot_restored(events.snapshot.index, NOW)
        self.applied += events.committed

    # ------------------------------------------------------------------ faults and timers

    def crash(self):
        """Loses all that is not fsynced, and starts again."""
        self.disk.crash(keep_write=False)
        self.boots += 1
        self.applied = self.chunks = ()
        self.raft = Raft(
            self.me,
            durable=self.disk.recover(),
            settings=self.settings,
            rng=NoJitter(),
            now=NOW,
            first_request_id=100 * self.boots,
        )
        if self.has_clients:
            self.raft.want_commits(is_wanted=True)
            self.raft.allow_offers()

    def time_out(self):
        if not self.raft.is_leader:
            self.raft._role.election_deadline = NOW  # noqa: SLF001 - time stands still
            self.raft.wake(NOW)

    def miss_leader(self):
        """Stops hearing from the leader, and so becomes willing to vote."""
        if self.raft.leader not in (None, self.me):
            self.raft.link_changed(self.raft.leader, up=False, now=NOW)

    def send_heartbeat(self, to):
        if to in self.raft.followers:
            self.raft._role.progress[to].last_sent_at = None  # noqa: SLF001 - time stands still

    def resend(self, to):
        """Gives up on the requests that a follower has not answered. They may still arrive."""
        if to in self.raft.followers:
            self.raft.link_changed(to, up=True, now=NOW)

    # ------------------------------------------------------------------ requests from above

    def propose(self):
        self.raft.propose(b"write", NOW)

    def read(self, commit_index):
        """Begins a read, which must see all that any server has committed so far."""
        self.raft.read(ticket=commit_index, now=NOW)

    def take_snapshot(self):
        if len(self.applied) > self.raft.snapshot.index:
            metadata = self.raft.snapshot_metadata(len(self.applied))
            data = msgspec.msgpack.encode(self.applied)
            self.disk.store_new(metadata, data)
            self.raft.compact(metadata, len(data), NOW)

    def offer_snapshot(self, to):
        if self.raft.snapshot.index:
            self.raft.offer_snapshot(to)

    def remove(self, node):
        members = self.raft.configuration
        if members.member(node) is not None and members.voter_ids != (node,):
            self.raft.change_configuration(members.without(node), NOW)

    def add_learner(self, node, *, promote=False):
        members = self.raft.configuration
        if members.member(node) is None:
            self.raft.change_configuration(members.with_learner(Member(node), promote=promote), NOW)

    def add_voter(self, node):
        """Adds a learner, which the leader promotes once it has caught up."""
        self.add_learner(node, promote=True)
