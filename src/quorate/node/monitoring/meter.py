"""What a node measures: how long commands and writes to the log take, errors, and elections.

Every command passes here, and a command in a pipeline takes a few microseconds in total. So
connections only collect their answered slots, and the driver passes in the slots of a whole turn
with one reading of its clock. That reading comes after the turn, so it includes the execution.
"""

from collections.abc import Iterator

from quorate.kv.data.key_counts import KeyCounts
from quorate.moving import Mover
from quorate.node.connections.connection import Answers, ReplySlot
from quorate.node.monitoring.disk_meter import DiskMeter
from quorate.node.monitoring.histogram import Histogram
from quorate.node.monitoring.latency_events import COMMAND, LOG_SYNC, LatencyEvents
from quorate.node.monitoring.log_lines import describe_client
from quorate.node.monitoring.monitors import Monitors
from quorate.node.monitoring.slow_log import SlowLog
from quorate.node.monitoring.subscriptions import SubscriptionFigures
from quorate.node.monitoring.traffic import Traffic
from quorate.node.refusals import Refusals
from quorate.node.traits import Trait
from quorate.raft.ready import LogWrite


class Meter:
    """The measurements of one node. Nothing that a node does depends on them.

    Attributes:
        answers: collects the answered requests of all connections.
        refusals: counts the commands and connections refused at a limit.
        slow_log: the commands that `SLOWLOG` shows.
        events: the events that `LATENCY` shows.
        monitors: the clients that have sent `MONITOR`.
        subscriptions: describes the clients that have subscribed.
        disk: the writes to the log.
        keys: hits, misses and expired keys, which the state machine counts.
        is_defragmenting: whether the process is moving its data in memory; its server sets it.
        client_traffic: the commands and bytes of clients.
        peer_traffic: the bytes of other nodes; set by a runtime with real connections.
        durations: how long calls took, by a name such as `get` or `client|id`; read-only.
        leader_changes: the number of terms in which this node has known a leader.
    """

    def __init__(self) -> None:
        self.answers = Answers()
        self.refusals = Refusals()
        self.slow_log = SlowLog()
        self.events = LatencyEvents()
        self.monitors = Monitors()
        self.subscriptions = SubscriptionFigures()
        self.disk = DiskMeter()
        self.leader_changes = 0
        self.keys = KeyCounts()
        self.is_defragmenting = False
        self.client_traffic = Traffic()
        self.peer_traffic = Traffic()
        self.durations: dict[str, Histogram] = {}
        self._led_term = 0
        self._date_offset_us = 0

    def set_date(self, date_ms: int, now: int) -> None:
        """Records this machine's Unix time at `now`."""
        self._date_offset_us = date_ms * 1000 - now

    def date_us(self, now: int) -> int:
        """Returns the Unix time in microseconds."""
        return now + self._date_offset_us

    def move(self, mover: Mover) -> Iterator[None]:
        """See `quorate.moving`. These few objects were made at all times, so they lie far apart."""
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
        self.refusals.reset()

    def count_refusals(self, now: int) -> None:
        """Counts the refusals of a turn."""
        if self.answers.refused:
            for connection, command, limits in self.answers.refused:
                client = describe_client(connection)
                self.refusals.add(limits, command=command, client=client, now=now)
            self.answers.refused.clear()

    # ------------------------------------------------------------------ the log and Raft

    def sync_began(self, write: LogWrite, now: int) -> None:
        """Records the beginning of a write to the log. There is one at a time."""
        size = 0
        for entry in write.entries:
            size += entry.size
        self.disk.begin_write(size, now)

    def sync_ended(self, now: int) -> None:
        """Records that this write is durable."""
        duration_us = self.disk.end_write(now)
        if self.events.threshold_ms:
            self.events.note(LOG_SYNC, duration_us=duration_us, date_us=self.date_us(now))

    def note_leader(self, term: int) -> None:
        """Records that this node knows the leader of a term."""
        if term != self._led_term:
            self._led_term = term
            self.leader_changes += 1
