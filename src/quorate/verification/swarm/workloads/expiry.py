"""Tests key expiry with a client that sets and reads keys, and checks the cluster's Unix time.

A key expires with the first entry whose Unix time is at or after the key's deadline. So the applied
entries determine exactly which keys a read may return. A `GET` also waits for that entry once the
deadline has passed by its node's clock (`replica.expiry`).

The cluster's Unix time must be correct after each election, because the nodes keep track of it. It
must also be correct after an outage, because the nodes' wall clocks agree. These errors are
allowed:

- If some wall clocks are wrong (they "lie"), an outage can make the time fall behind.
- An election loses the time that the old leader's messages spent waiting on a congested link.
- A candidate that learns the time only from a vote loses the time that the vote waited for its
  fsync.
- The time drifts with the monotonic clocks, in either direction. Nothing else can move it ahead.

These rules apply to the stored Unix time (`replica.records`), which an operator's correction must
not change.
"""

import random
from collections.abc import Callable, Sequence

import msgspec

from quorate.node.node import Node
from quorate.protocol.levels import Since
from quorate.protocol.replies import ErrorReply
from quorate.raft.clock import MAX_SILENCE_US
from quorate.raft.entry import EntryKind
from quorate.replica.expiry import EXPIRY_INTERVAL_US
from quorate.simulator.cluster import SimulatedCluster, address_of
from quorate.simulator.machines.network import Dial
from quorate.simulator.machines.scheduler import FIRST_UNIX_MS
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.settings import RATES_FOR_EXPIRY, RunOptions, fork
from quorate.simulator.violations import HistoryError, InvariantError
from quorate.verification.swarm.workloads.base import ClientSetup, ConnectingClient, Workload
from quorate.wire.resp_client import ReceivedReply, encode_command

_INACCURACY_MS = 100
"""The maximum error of a TTL across all elections in a run, not counting clock drift."""
_DRIFT_PERMILLE = max(abs(rate - 1000) for rate in RATES_FOR_EXPIRY)
"""The maximum drift of any node's clock.

Followers matter too, because voters carry the time, and nodes extrapolate wall clock readings.
"""
_APPENDED_WITHIN_MS = 150
"""When a key expires, the leader appends an entry within this time."""
_SLOW_COMMIT_MS = _APPENDED_WITHIN_MS - EXPIRY_INTERVAL_US // 1000
"""The commit latency above which the next expiry entry cannot be appended in time.

A leader learns the next deadline only when it applies the entry for the previous deadline.
"""
_KEEPS_TIME_US = 5_000_000
"""A server still knows the time for this long after it last heard from a leader."""


class TimeSample(msgspec.Struct, frozen=True):
    """The cluster's Unix time, as far as it is known at one point in time."""

    applied_ms: int
    """The Unix time of the latest entry that a node has applied."""
    present_ms: int
    """The Unix time by the leader's clock; 0 if no leader can append entries."""
    term: int
    """The latest leader's term."""


class UnixTimeCheck:
    """Checks the cluster's Unix time after each event."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self.spread_ms = 0
        """The largest error of a wall clock that does not lie."""
        self.liars = 0
        """How many clocks lie."""
        self._scheduler = cluster.scheduler
        self._network = cluster.network
        self._servers = cluster.in_use
        self._last_applied = 0
        self._applied_ms = 0
        self._leader: SimulatedServer | None = None
        self._term = 0
        self._is_checked = False
        self._witnesses: list[Node] = []
        self._heard_at = 0
        self._followed_at: dict[int, tuple[Node, int]] = {}  # by server, in any term
        self._time_was_kept = True
        self._time_was_lost = False
        self._behind_ms = 0
        self._lost_in_waits_ms = 0
        self._held_up_at = -_APPENDED_WITHIN_MS * 1000

    @property
    def _true_ms(self) -> int:
        return FIRST_UNIX_MS + self._scheduler.now // 1000

    @property
    def _tolerance_ms(self) -> int:
        """How far the Unix time may be off in either direction."""
        drift_ms = self._scheduler.now // 1000 * _DRIFT_PERMILLE // 1000
        return self.spread_ms + _INACCURACY_MS + drift_ms

    @property
    def _allowed_ms(self) -> int:
        """How far the Unix time may be behind if no clock lies."""
        return self._tolerance_ms + self._lost_in_waits_ms

    @property
    def now(self) -> TimeSample:
        """A sample of the cluster's present Unix time."""
        return TimeSample(self._applied_ms, 0 if self._is_held_up else self._present_ms, self._term)

    @property
    def _present_ms(self) -> int:
        """The Unix time by the leader's clock; 0 if there is no leader."""
        leader = self._leader
        if leader is None or leader.node is None or not leader.node.raft.is_leader:
            return 0
        return _unix_time_by(leader, leader.node)

    @property
    def _is_held_up(self) -> bool:
        """Whether a transfer or a slow commit has kept the leader from appending entries."""
        leader = self._leader
        return self._scheduler.now < self._held_up_at + _APPENDED_WITHIN_MS * 1000 or (
            leader is not None
            and leader.node is not None
            and _waits_for_slow_commit(leader, leader.node)
        )

    def note_applied_time(self) -> None:
        """Keeps `now.applied_ms` current in a run that does not check the time."""
        for server in self._servers:
            if server.node is not None:
                self._note_applied(server.node)

    def after_event(self) -> None:
        """Checks the Unix time of newly applied entries and of a new leader.

        Raises:
            InvariantError: the time is wrong.
        """
        for server in self._servers:
            node = server.node
            if node is None:
                continue
            if self.liars and node.raft.leader not in (None, server.id):
                self._followed_at[server.id] = node, self._scheduler.now
            if self._note_applied(node):
                self._check_applied()
                if server is self._leader and _is_slow_no_op(server, node, self._last_applied):
                    self._held_up_at = self._scheduler.now
            if node.raft.is_leader and node.raft.current_term > self._term:
                self._elected(server, node)
        leader = self._leader
        if leader is None or leader.node is None or not leader.node.raft.is_leader:
            return
        if leader.node.raft.is_transferring:
            self._held_up_at = self._scheduler.now
        if self.liars:
            self._note_witnesses(leader)
        if not self._is_checked and _is_in_charge(leader.node):
            self._is_checked = True
            self._check_leader(leader, leader.node)

    def _note_witnesses(self, leader: SimulatedServer) -> None:
        """Notes which servers have just heard the leader, and so know the time."""
        self._heard_at = self._scheduler.now
        self._witnesses = [
            server.node
            for server in self._servers
            if server.node is not None
            and server.node.raft.leader == leader.id
            and server.node.raft.current_term == self._term
            and not server.is_paused
        ]

    def _note_applied(self, node: Node) -> bool:
        """Returns whether the node is the first to have applied its latest entry."""
        state = node.state
        is_first = state.last_applied > self._last_applied and state.level >= Since.DATES
        if is_first:
            self._last_applied, self._applied_ms = state.last_applied, _applied_unix_time(node)
        return is_first

    def _check_applied(self) -> None:
        ahead_ms = self._applied_ms - self._true_ms
        if ahead_ms > self._tolerance_ms:
            raise InvariantError(f"the date of entry {self._last_applied} is {ahead_ms} ms ahead")

    def _elected(self, server: SimulatedServer, node: Node) -> None:
        """Notes whether the new leader has to know the time."""
        running = {id(each.node) for each in self._servers}
        witnesses = {each.raft.me for each in self._witnesses if id(each) in running}
        voters = node.raft.configuration.voter_ids
        are_majority = len(witnesses.intersection(voters)) > len(voters) // 2
        is_fresh = self._scheduler.now - self._heard_at < _KEEPS_TIME_US
        self._time_was_kept = self._time_was_kept and are_majority and is_fresh
        # A follower of an earlier term may still vote with a time that a slow link has delayed.
        self._time_was_lost = not witnesses and not any(
            id(each) in running and self._scheduler.now - at < MAX_SILENCE_US
            for each, at in self._followed_at.values()
        )
        self._leader, self._term, self._is_checked = server, node.raft.current_term, False

    def _check_leader(self, server: SimulatedServer, node: Node) -> None:
        behind_ms = self._true_ms - _unix_time_by(server, node)
        waited_ms = self._network.take_longest_wait_us() // 1000
        must_know_time = self._time_was_kept or not self.liars
        lost_ms = min(self._lost_in_waits_ms + waited_ms, max(0, behind_ms))
        self._lost_in_waits_ms = lost_ms if must_know_time else 0
        allowed_ms = self._allowed_ms
        if self.liars:
            allowed_ms += self._behind_ms
        if behind_ms > allowed_ms and must_know_time:
            raise InvariantError(
                f"the date of node {server.id}, which leads term {self._term}, is {behind_ms} ms "
                "behind"
            )
        self._behind_ms, self._time_was_kept = max(0, behind_ms), True

    def check_end(self) -> None:
        """Checks the Unix time when all servers have been in touch for a while.

        Raises:
            InvariantError: there was an outage, most clocks agree, and yet the time is wrong.
        """
        behind_ms = self._true_ms - self._present_ms
        are_right = self.liars <= (len(self._servers) - 1) // 2
        if self._time_was_lost and are_right and behind_ms > self._allowed_ms:
            raise InvariantError(f"the date is {behind_ms} ms behind, though most clocks agree")

    # ------------------------------------------------------------------ keys

    def check_key(
        self,
        key: bytes,
        ttl_ms: int,
        *,
        written: tuple[TimeSample, TimeSample],
        is_there: bool,
        begun: TimeSample,
    ) -> None:
        """Checks the reply to a read that has just finished.

        Args:
            written: the time samples from the start and the end of the key's write.
            is_there: whether the read found the key.
            begun: the time sample from the start of the read.

        Raises:
            HistoryError: the key expired too early or too late.
        """
        earliest_ms, latest_ms = (sample.applied_ms + ttl_ms for sample in written)
        if not is_there:
            if self._applied_ms < earliest_ms:
                early_ms = earliest_ms - self._applied_ms
                raise HistoryError(f"{key!r} was gone {early_ms} ms before its time")
            return
        late_ms = begun.applied_ms - latest_ms
        if late_ms < 0 and begun.present_ms > latest_ms + _APPENDED_WITHIN_MS:
            nodes = [server.node for server in self._servers if server.node is not None]
            # The entry that expires the key may take longer than that to reach a majority.
            if max(map(_last_unix_time, nodes)) < earliest_ms:
                late_ms = begun.present_ms - latest_ms
        if late_ms >= 0:
            raise HistoryError(f"{key!r} was there {late_ms} ms after its time")

    def check_found(self, key: bytes, deadline_ms: int, *, address: str, begun: TimeSample) -> None:
        """Raises `HistoryError` if a leader's `GET` began after the deadline and found the key.

        A follower may not know the time, and an election can lose time, so neither is checked.
        """
        leader, late_ms = self._leader, begun.present_ms - deadline_ms
        is_leader = leader is not None and address == address_of(leader.id)
        if is_leader and begun.term == self._term and late_ms >= 0:
            raise HistoryError(f"{key!r} was there {late_ms} ms after its time, on the leader")


def _is_in_charge(node: Node) -> bool:
    """Whether a leader has executed everything up to its first entry."""
    state, raft = node.state, node.raft
    return (
        state.level >= Since.DATES
        and raft.has_committed_in_term
        and state.last_applied == raft.commit_index
    )


def _is_slow_no_op(server: SimulatedServer, node: Node, index: int) -> bool:
    """Whether the entry is a no-op (as used to expire keys) older than `_SLOW_COMMIT_MS`."""
    raft = node.raft
    if not raft.is_leader or index <= raft.log_start.index:
        return False
    entry = raft.entry_at(index)
    age_ms = raft.time_ms(server.clock.now) - entry.time_ms
    return entry.kind is EntryKind.NO_OP and age_ms > _SLOW_COMMIT_MS


def _waits_for_slow_commit(server: SimulatedServer, node: Node) -> bool:
    """Whether a slow no-op is not committed yet, or is the last entry and not applied yet."""
    raft = node.raft
    first = max(node.state.last_applied + 1, min(raft.commit_index + 1, raft.last_index))
    return any(_is_slow_no_op(server, node, index) for index in range(first, raft.last_index + 1))


def _offset_ms(node: Node) -> int:
    """Returns how far Unix time is ahead of cluster time."""
    return node.state.calendar.stored_offset_ms


def _applied_unix_time(node: Node) -> int:
    return node.state.time_ms + _offset_ms(node)


def _unix_time_by(server: SimulatedServer, leader: Node) -> int:
    return leader.raft.time_ms(server.clock.now) + _offset_ms(leader)


def _last_unix_time(node: Node) -> int:
    """Returns the Unix time of the last entry in a node's log, committed or not."""
    raft = node.raft
    if raft.last_index == raft.log_start.index:
        return _applied_unix_time(node)
    return raft.entry_at(raft.last_index).time_ms + _offset_ms(node)


# ---------------------------------------------------------------------- the client

_PAUSE_US = 300_000
"""The longest pause between two rounds."""

_TTLS_MS = (50, 500, 3_000, 20_000)
"""The possible upper limits for the TTLs in a round."""
_LONGEST_WAIT_US = 3_000_000
"""Keys are read within this time, expired or not."""
_READ_AGAIN = 0.5
"""The probability that keys are read again."""
_FEW = (1, 8, 30)
_CROWD = 2_500
"""The size of a crowd: keys that expire together, more than two log entries can remove."""
_CROWDS = (0.0, 0.0, 0.3)
"""The fraction of rounds with a crowd. Each run picks one of these."""

_CROWD_TTLS_MS = (500, 2_000)
_SCANNED = 400
"""The `COUNT` of each `SCAN` that reads a crowd."""


class ExpiryWorkload(Workload):
    name = "expiry"

    def __init__(
        self,
        cluster: SimulatedCluster,
        dial: Dial,
        options: RunOptions,
        unix_time: UnixTimeCheck,
        rng: random.Random,
    ) -> None:
        super().__init__(cluster, dial, options)
        self._unix_time = unix_time
        setup = self.setup(rng=fork(rng))
        crowds = rng.choice(_CROWDS) if cluster.settings.node.limits.own_window >= _CROWD else 0.0
        self.clients["expiring"] = self._client = _ExpiringClient(
            setup, unix_time, crowds, reads_wait=not options.slices
        )

    def check(self, _node: Node) -> None:
        self._unix_time.check_end()

    @property
    def memory_in_keys(self) -> int:
        return 2 * self._client.sent  # a key has a deadline, and its reply may be kept

    @property
    def happened(self) -> dict[str, int]:
        return {"expiring keys read": self._client.checked}


class _ExpiringClient(ConnectingClient):
    """Sets a few keys, or a crowd that expires at once, and reads them once or several times.

    A crowd is read by `SCAN`. Each command may go to another server. After `stop`, it still reads
    its present keys.

    Args:
        reads_wait: whether every `GET` of an overdue key waits. A node cannot look at the key while
            a command is paused.
    """

    def __init__(
        self, setup: ClientSetup, unix_time: UnixTimeCheck, crowds: float, *, reads_wait: bool
    ) -> None:
        super().__init__(setup)
        self.sent = 0
        """How many keys it has tried to set."""
        self.checked = 0
        """The number of replies checked."""
        self._unix_time = unix_time
        self._crowds = crowds
        self._reads_wait = reads_wait
        self._is_over = True
        self._rounds = 0
        self._ttls_ms: dict[bytes, int] = {}
        self._written = (unix_time.now, unix_time.now)
        self._found: set[bytes] = set()
        self._scan_begun = unix_time.now
        # The commands in flight, and the callbacks to run after them.
        self._commands = b""
        self._replies: list[ReceivedReply] = []
        self._awaited = 0
        self._begun = unix_time.now
        self._finish: Callable[[], None] = self.start
        self._repeat: Callable[[], None] = self.start

    @property
    def is_idle(self) -> bool:
        return self._is_over

    # ------------------------------------------------------------------ a round

    def start(self) -> None:
        """Sets the next keys."""
        self._is_over = self._stopped
        if self._is_over:
            return
        self._rounds += 1
        longest_ms = self._rng.choice(_TTLS_MS)
        if self.checked and self._rng.random() < self._crowds:
            ttls_ms = [self._rng.choice(_CROWD_TTLS_MS)] * _CROWD
        else:
            count = self._rng.choice(_FEW)
            ttls_ms = [self._rng.randrange(1, longest_ms) for _ in range(count)]
        self._ttls_ms = {b"%d-%d" % (self._rounds, at): ms for at, ms in enumerate(ttls_ms)}
        self.sent += len(ttls_ms)
        commands = [("SET", key, "v", "PX", ms) for key, ms in self._ttls_ms.items()]
        self._send(commands, then=self._keys_are_set, otherwise=self.start)

    def _keys_are_set(self) -> None:
        self._written = (self._begun, self._unix_time.now)
        self._read_later()

    def _read_later(self) -> None:
        longest_us = 1_000 * max(self._ttls_ms.values())
        self._after(min(2 * longest_us, _LONGEST_WAIT_US), self._read)

    def _schedule_next(self) -> None:
        if self._rng.random() < _READ_AGAIN and not self._stopped:
            self._read_later()
        else:
            self._after(_PAUSE_US, self.start)

    def _read(self) -> None:
        if len(self._ttls_ms) == _CROWD:
            self._found.clear()
            self._scan_begun = self._unix_time.now
            self._scan(0)
        else:
            commands = [("GET", key) for key in self._ttls_ms]
            self._send(commands, then=self._keys_are_read, otherwise=self._read)

    def _keys_are_read(self) -> None:
        for key, reply in zip(self._ttls_ms, self._replies, strict=True):
            self._check(key, is_there=reply is not None, begun=self._begun)
            if reply is not None and self._reads_wait:
                deadline_ms = self._written[1].applied_ms + self._ttls_ms[key]
                self._unix_time.check_found(
                    key, deadline_ms, address=self._address, begun=self._begun
                )
        self._schedule_next()

    def _scan(self, cursor: int) -> None:
        self._send(
            [("SCAN", cursor, "COUNT", _SCANNED)],
            then=self._continue_scan,
            otherwise=lambda: self._scan(cursor),
        )

    def _continue_scan(self) -> None:
        match self._replies:
            case [[bytes(cursor), list(keys)]]:
                self._found.update(key for key in keys if isinstance(key, bytes))
            case _:
                raise AssertionError(f"SCAN was answered {self._replies}")
        if int(cursor):
            self._scan(int(cursor))
            return
        for key in self._ttls_ms:
            self._check(key, is_there=key in self._found, begun=self._scan_begun)
        self._schedule_next()

    def _check(self, key: bytes, *, is_there: bool, begun: TimeSample) -> None:
        self.checked += 1
        self._unix_time.check_key(
            key, self._ttls_ms[key], written=self._written, is_there=is_there, begun=begun
        )

    # ------------------------------------------------------------------ commands

    def _after(self, longest_us: int, action: Callable[[], None]) -> None:
        self._scheduler.after(self._rng.randrange(1, longest_us + 1), action)

    def _send(
        self,
        commands: Sequence[tuple[str | bytes | int, ...]],
        *,
        then: Callable[[], None],
        otherwise: Callable[[], None],
    ) -> None:
        """Sends commands to a random server, on a new connection.

        Args:
            then: called when all of the commands were executed.
            otherwise: called after a pause if any of them failed.
        """
        self._commands = b"".join([encode_command(*command) for command in commands])
        self._awaited = len(commands)
        self._replies = []
        self._finish, self._repeat = then, otherwise
        self._connect()

    def connected(self) -> None:
        assert self._stream is not None
        self._begun = self._unix_time.now
        self._stream.send_to_server(self._commands)

    def data_received(self, data: bytes) -> None:
        self._replies += self._parser.receive(data)
        if len(self._replies) == self._awaited:
            assert self._stream is not None
            self._stream.close()

    def connection_lost(self) -> None:
        self._stream = None
        replies = self._replies
        if len(replies) == self._awaited and not any(isinstance(r, ErrorReply) for r in replies):
            self._finish()
        else:
            self._after(_PAUSE_US, self._repeat)
