"""Collects a node's measurements: commands, log writes, traffic, subscribers and elections.

Measuring must be cheap: every command is measured, and a pipelined command takes only a few
microseconds in total. So connections just collect their answered reply slots, and the driver passes
in the slots of a whole turn with a single clock reading. The clock is read after the turn, so the
durations include execution.
"""

from collections import deque
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from quorate.defragmentation import Mover
from quorate.kv.data.events.subscribers import CHANNEL, PATTERN, SHARD_CHANNEL
from quorate.kv.data.keyspace import KeyCounts
from quorate.node.calls.refusals import Refusals
from quorate.node.calls.traits import Trait
from quorate.node.connections.connection import Answers, ReplySlot
from quorate.node.monitoring.histogram import Histogram
from quorate.node.monitoring.log_lines import describe_client
from quorate.node.monitoring.monitors import Monitors
from quorate.node.monitoring.slow_log import COMMAND, LOG_SYNC, LatencyEvents, SlowLog
from quorate.protocol.status import DiskStatus
from quorate.raft.log import entry_bytes
from quorate.raft.ready import LogWrite

SLOW_WRITE_US: Final = 100_000
SLOW_BYTES_PER_US: Final = 32
"""A write is allowed one more microsecond per this many bytes before it counts as slow."""
WINDOW_US: Final = 60_000_000
"""How long a slow write is remembered."""

SAMPLE_PERIOD_US: Final = 100_000
RATE_WINDOW_US: Final = 1_600_000
"""A rate is the mean over about this time, as in Redis."""


class Meter:
    """The measurements of one node. Nothing that a node does depends on them."""

    def __init__(self) -> None:
        self.answers = Answers()
        """Collects the answered requests of all connections."""
        self.refusals = Refusals()
        self.slow_log = SlowLog()
        self.events = LatencyEvents()
        self.monitors = Monitors()
        self.subscriptions = SubscriptionFigures()
        self.disk = DiskMeter()
        self.leader_changes = 0
        """The number of terms in which this node has known a leader."""
        self.keys = KeyCounts()
        """Hits, misses and expired keys, which the state machine counts."""
        self.is_defragmenting = False
        """Whether the process is defragmenting its memory. The server sets this."""
        self.client_traffic = Traffic()
        self.peer_traffic = Traffic()
        """Traffic with other nodes. Only a runtime with real connections updates it."""
        self.durations: dict[str, Histogram] = {}
        """How long calls took, by a name such as `get` or `client|id`; read-only."""
        self._led_term = 0
        self._date_offset_us = 0

    def set_date(self, date_ms: int, now: int) -> None:
        """Records this machine's Unix time at `now`."""
        self._date_offset_us = date_ms * 1000 - now

    def date_us(self, now: int) -> int:
        """Returns the Unix time in microseconds."""
        return now + self._date_offset_us

    def move(self, mover: Mover) -> Iterator[None]:
        """Defragments these objects, which are scattered because they were allocated over time."""
        self.disk.durations = self.disk.durations.moved(mover)
        for name in [*self.durations]:
            if name in self.durations:
                self.durations[name] = self.durations[name].moved(mover)
                yield
        yield from self.slow_log.move(mover)

    # ------------------------------------------------------------------ commands

    def replies_sent(self, slots: list[ReplySlot], now: int) -> None:
        """Measures the commands of `GatewayReady.answered`, and empties that list.

        Calls of one command that a client has sent together are one observation.
        """
        first, requests = slots[0], 0
        for slot in slots:
            if (
                slot.name is not first.name
                or slot.arrived_at != first.arrived_at
                or slot.connection is not first.connection
            ):
                self._observe(first, requests, now)
                first, requests = slot, 0
            requests += slot.requests
            if slot.names is not None:
                for name in slot.names:
                    if name is not slot.name:
                        requests -= 1
                        self._histogram(name).add(now - slot.arrived_at)
        self._observe(first, requests, now)
        slots.clear()

    def _observe(self, slot: ReplySlot, requests: int, now: int) -> None:
        if slot.command is None:
            return
        duration_us = now - slot.arrived_at
        self._histogram(slot.name).add(duration_us, requests)
        if self.events.threshold_ms:
            self.events.note(COMMAND, duration_us=duration_us, date_us=self.date_us(now))
        is_slow = 0 <= self.slow_log.threshold_us <= duration_us
        if is_slow and slot.arguments is not None and Trait.POLLED not in slot.command.traits:
            self.slow_log.add(
                slot.arguments, slot.connection, duration_us=duration_us, date_us=self.date_us(now)
            )

    def _histogram(self, name: str) -> Histogram:
        histogram = self.durations.get(name)
        if histogram is None:
            histogram = Histogram()
            self.durations[name] = histogram
        return histogram

    def by_command(self) -> dict[str, Histogram]:
        """Returns the durations of each command that was called, with those of its subcommands."""
        merged: dict[str, Histogram] = {}
        for name, histogram in self.durations.items():
            merged.setdefault(name.partition("|")[0], Histogram()).include(histogram)
        return {name: merged[name] for name in sorted(merged, key=str.upper)}

    def reset_commands(self) -> None:
        """Resets the counts of commands, their keys, bytes, errors and refusals."""
        self.durations = {}
        self.keys.reset()
        self.client_traffic.reset()
        self.peer_traffic.reset()
        self.answers.errors.reset()
        self.answers.inner.reset()
        self.refusals.reset()

    def count_refusals(self, now: int) -> None:
        """Counts the commands that were rejected at a limit in this turn."""
        if self.answers.over_limit:
            for connection, command, limits in self.answers.over_limit:
                client = describe_client(connection)
                self.refusals.add(limits, command=command, client=client, now=now)
            self.answers.over_limit.clear()

    # ------------------------------------------------------------------ the log and Raft

    def sync_began(self, write: LogWrite, now: int) -> None:
        """Records the start of a log write. Only one is in progress at a time."""
        size = 0
        for entry in write.entries:
            size += entry_bytes(entry)
        self.disk.begin_write(size, now)

    def sync_ended(self, now: int) -> None:
        """Records that the current log write is durable."""
        duration_us = self.disk.end_write(now)
        if self.events.threshold_ms:
            self.events.note(LOG_SYNC, duration_us=duration_us, date_us=self.date_us(now))

    def note_leader(self, term: int) -> None:
        """Records that this node knows the leader of a term."""
        if term != self._led_term:
            self._led_term = term
            self.leader_changes += 1


class _SlowWrite(NamedTuple):
    ended_at: int
    duration_us: int
    writes_before: int


class DiskMeter:
    """Measures a node's log writes. Only one is in progress at a time."""

    def __init__(self) -> None:
        self.durations = Histogram()
        self.written_bytes = 0
        self.measure_snapshot_wait_ms: Callable[[], int] = int
        """Set by a runtime that writes snapshots in the background."""
        self._began_at: int | None = None
        self._size = 0
        self._slow: deque[_SlowWrite] = deque(maxlen=WINDOW_US // SLOW_WRITE_US)

    @property
    def write_began_at(self) -> int | None:
        """When the current write began; None if there is none. Any thread may read it."""
        return self._began_at

    def begin_write(self, size: int, now: int) -> None:
        """Records the start of a write whose entries total `size` bytes."""
        self._began_at, self._size = now, size
        self.written_bytes += size

    def end_write(self, now: int) -> int:
        """Records that the write is durable, and returns how many microseconds it took."""
        assert self._began_at is not None
        duration_us, self._began_at = now - self._began_at, None
        if duration_us > SLOW_WRITE_US + self._size // SLOW_BYTES_PER_US:
            self._slow.append(_SlowWrite(now, duration_us, self.durations.count))
        self.durations.add(duration_us)
        return duration_us

    def describe(self, free_bytes: int | None, now: int) -> DiskStatus:
        slow = [write for write in self._slow if now < write.ended_at + WINDOW_US]
        return DiskStatus(
            free_bytes=free_bytes,
            log_wait_ms=0 if self._began_at is None else max(0, now - self._began_at) // 1000,
            log_wait_bytes=0 if self._began_at is None else self._size,
            snapshot_wait_ms=self.measure_snapshot_wait_ms(),
            slow_writes=len(slow),
            slow_ms=sum(write.duration_us for write in slow) // 1000,
            recent_writes=self.durations.count - slow[0].writes_before if slow else 0,
        )


class Rates(NamedTuple):
    """Amounts per second."""

    commands: float
    input_bytes: float
    output_bytes: float


class Traffic:
    """The traffic with all clients, or with all other nodes, without the overhead of TLS.

    Rates need no timer. The totals are sampled when traffic arrives, before it is counted, so an
    idle node does nothing here.
    """

    def __init__(self) -> None:
        self.commands = 0
        """The number of commands received, including rejected ones."""
        self.input_bytes = 0
        self.output_bytes = 0
        self.reads = 0
        """Chunks received; `writes` counts those sent."""
        self.writes = 0
        self._sample_due_at = 0
        self._samples: deque[tuple[int, int, int, int]] = deque(
            maxlen=RATE_WINDOW_US // SAMPLE_PERIOD_US + 1
        )

    def reset(self) -> None:
        self.commands = self.input_bytes = self.output_bytes = self.reads = self.writes = 0
        self._sample_due_at = 0
        self._samples.clear()

    def add_input(self, size: int, commands: int, now: int) -> None:
        """Counts a received chunk, and the commands that it completes."""
        if now >= self._sample_due_at:
            self._sample(now)
        self.commands += commands
        self.input_bytes += size
        self.reads += 1

    def add_output(self, size: int, now: int) -> None:
        """Counts a chunk that is sent."""
        if now >= self._sample_due_at:
            self._sample(now)
        self.output_bytes += size
        self.writes += 1

    def _sample(self, now: int) -> None:
        self._samples.append((now, self.commands, self.input_bytes, self.output_bytes))
        self._sample_due_at = now + SAMPLE_PERIOD_US

    def rates(self, now: int) -> Rates:
        """Returns the mean rates since the oldest sample in the window."""
        for sampled_at, commands, input_bytes, output_bytes in self._samples:
            if now - sampled_at <= RATE_WINDOW_US:
                # A younger sample means that there was no traffic before it.
                seconds = max(now - sampled_at, RATE_WINDOW_US - SAMPLE_PERIOD_US) / 1e6
                return Rates(
                    (self.commands - commands) / seconds,
                    (self.input_bytes - input_bytes) / seconds,
                    (self.output_bytes - output_bytes) / seconds,
                )
        return Rates(0.0, 0.0, 0.0)


class SubscriptionFigures:
    """Statistics on this node's subscribers, which `node.features.pubsub` keeps up to date."""

    def __init__(self) -> None:
        self.clients = 0
        self.topics = {CHANNEL: 0, PATTERN: 0, SHARD_CHANNEL: 0}
        """How many topics have a subscriber on this node, by kind."""
        self.messages = 0
        """How many messages were queued for subscribers."""
        self.closed = 0
        """How many subscribers were closed because they might have missed messages."""

    def clear(self) -> None:
        """Notes that there are no subscribers any more."""
        self.clients = 0
        self.topics = dict.fromkeys(self.topics, 0)
