"""Detects a node that has stopped answering, and tells it apart from a node that is only busy.

A node is *silent* while a reply is due and no byte moves in either direction. The client gives up
on a silent node at the reply timeout. That takes seconds, so with `Route.hedges` the client
tries to replace the node earlier, in rounds:

1. After the *hedge delay*, the client opens a *probe*: a second connection to the same node, which
   asks whether the node is busy and which node leads. If the node is busy, the silence starts anew.
   Another node would have to wait for the same writes, or start a long read from the beginning.
2. Shortly afterwards the client opens a *hedged connection* to another node. A reply from the
   silent node still ends the whole procedure.
3. When its handshake is complete, the hedged connection takes over if the probe has no answer, or
   if its node names a different leader. Otherwise it is closed, and another round follows.
4. From the second round on, a follower is also replaced by its leader. A leader that is only slow
   is not replaced, because it would only get the same request again through the other node.

The hedge delay doubles after each takeover and each busy answer, until a request succeeds. A
round also waits for any time by which the client itself delays the probe.

Without hedging, the client still sends one probe shortly before the reply timeout, so that it does
not leave a busy node.

This module owns the probes. It decides when to open a hedged connection, but `search` opens it.
"""

import enum
from typing import Final

from quorate.client.core.engine.cluster_view import LEADER_QUERY, ClusterQuery, leader_in
from quorate.client.core.engine.deadlines import NEVER
from quorate.client.core.engine.interface import Arguments
from quorate.client.core.engine.orders import DriverOrders
from quorate.client.core.settings import ClerkSettings
from quorate.wire.resp_client import ReceivedReply

HEDGE_DELAY_US: Final = 300_000
"""The initial hedge delay: the first round starts after this much silence."""
PROBED_AT_PERCENT: Final = 80
"""A silent node is probed after this share of the reply timeout at the latest."""
PROGRESS_CHECK_US: Final = 1_000_000
"""While a reply is due, the driver checks at least this often whether bytes have moved."""
BUSY_QUERY: Final = ClusterQuery(b"QUORATE.BUSY")

_DELAY_IN_PROBE_TIMES: Final = 3
"""A probe gets a third of the hedge delay to answer. Then the hedged connection is opened."""
_LEADER_ROUND: Final = 2
"""In this round the hedged connection goes to the leader that the silent node has named. A
partitioned follower keeps naming its leader for a while, so comparing leaders would not find it."""


class _ProbeStage(enum.Enum):
    """What a probe waits for. It skips `LOGIN` without a login, and `LEADER` without hedging."""

    CONNECTION = enum.auto()
    LOGIN = enum.auto()
    BUSY = enum.auto()
    LEADER = enum.auto()
    NOTHING = enum.auto()


class _Probe:
    """A second connection to a silent node, and the schedule of the round that it belongs to.

    The object outlives its connection, because step 3 needs the answers.
    """

    def __init__(self, number: int, timer: ReplyTimer, answer_due_at: int) -> None:
        self.number = number
        self.timer = timer
        """The timer of the silent connection."""
        self.stage = _ProbeStage.CONNECTION
        self.asks_for_leader = timer.may_hedge
        self.leader: str | None = None
        """The leader that the silent node has named."""
        self.answer_due_at = answer_due_at
        """When a running node would have answered. No hedged connection takes over earlier."""
        self.round = 0
        """The number of the round within this silence, from 1. It stays 0 without hedging."""
        self.hedge_at = NEVER
        """When to open the hedged connection of this round; `NEVER` once that is done."""
        self.next_round_at = NEVER
        """When the next round starts. The rounds become longer as the silence goes on."""


class ReplyTimer:
    """Measures the silence on one connection that carries requests.

    The values have a meaning only while a reply is due on that connection. Only this module assigns
    to the fields.
    """

    def __init__(self, server: str, idle_after_us: int, now: int) -> None:
        self.server = server
        self.silent_since = now
        """When bytes last moved, or when a reply became due. It is in the future while the node is
        allowed to hold a blocking command."""
        self.checked_at = now
        """When the driver last had a chance to report that bytes have moved."""
        self.was_idle = False
        """Whether no byte has moved since the connection was idle. A firewall may have dropped the
        connection in the meantime, so the shorter `rested_timeout_us` applies."""
        self.may_hedge = False
        """Whether the requests in flight may move to another node before the reply timeout."""
        self.probe: _Probe | None = None
        """The latest probe of the present silence. Any sign of life from the node clears it."""
        self._idle_after_us = idle_after_us
        """The time without traffic after which the connection counts as idle."""

    def start(self, now: int, *, may_hedge: bool) -> None:
        """Starts the timer, because a request is sent while no other reply is due."""
        self.was_idle = now - self.silent_since >= self._idle_after_us
        self.silent_since = self.checked_at = now
        self.may_hedge = may_hedge

    def request_answered(self, now: int) -> None:
        """Restarts the silence, even if the node was allowed to stay silent for longer."""
        self.silent_since, self.was_idle, self.probe = now, False, None

    def query_answered(self, now: int) -> None:
        """Restarts the silence, but keeps the time granted by `expect_silence`."""
        self.request_answered(max(now, self.silent_since))

    def bytes_moved(self, now: int) -> None:
        if now > self.silent_since:
            self.silent_since, self.probe = now, None
        self.was_idle = False

    def expect_silence(self, until: int) -> None:
        self.silent_since, self.probe = until, None

    def forbid_hedging(self) -> None:
        self.may_hedge = False

    def stop(self) -> None:
        """Releases the probe, because the connection is closed."""
        self.probe = None

    def loses_to_hedge(self, server: str, leader: str | None, now: int) -> bool:
        """Whether a hedged connection takes over, given its node and the leader that it names."""
        probe = self.probe
        if probe is None or now < probe.answer_due_at or not self.may_hedge:
            return False
        if probe.stage is not _ProbeStage.NOTHING or leader not in {None, probe.leader}:
            return True
        return probe.round >= _LEADER_ROUND and server == leader != self.server

    def preferred_hedge(self) -> str | None:
        """Returns the node for the hedged connection of this round; None if any node will do."""
        probe = self.probe
        return probe.leader if probe is not None and probe.round == _LEADER_ROUND else None


class SilenceVerdict(enum.Enum):
    """What the owner of a connection has to do about its silence."""

    WAIT = enum.auto()
    HEDGE = enum.auto()
    """Open a hedged connection."""
    GIVE_UP = enum.auto()
    """Close the connection, because the reply timeout has passed."""


class SilenceMonitor:
    """Decides when the `ReplyTimer`s of one core expire, and runs their probes.

    A probe's connection stays open until `close_finished_probes` finds that the node has answered
    the probe, or that the silence is over.

    The driver's events may concern any connection of the core. Those of other owners are ignored.
    """

    def __init__(self, settings: ClerkSettings, orders: DriverOrders) -> None:
        self.busy_at = 0
        """When a silent node last confirmed that it is only busy."""
        self._settings = settings
        self._orders = orders
        self._probes: dict[int, _Probe] = {}
        """The probes whose connections are open, by connection number."""
        self._backoff_us = HEDGE_DELAY_US
        """The hedge delay on a fast network, including its doublings."""
        self._fastest_handshake_us = NEVER
        """An estimate of the time that a probe needs. It is known before any request is sent."""
        shortest_us = min(HEDGE_DELAY_US, settings.reply_timeout_us, settings.rested_timeout_us)
        self._first_check_us = shortest_us // _DELAY_IN_PROBE_TIMES + 1
        """How soon after the start of a silence the driver first checks for progress."""
        self._latest_probe_us = settings.reply_timeout_us * PROBED_AT_PERCENT // 100
        """The longest silence before the first probe."""

    @property
    def has_probes(self) -> bool:
        return bool(self._probes)

    # ------------------------------------------------------------------ the hedge delay

    @property
    def round_trip_us(self) -> int:
        """An estimate of the time that a write needs: that of the fastest handshake."""
        return self._fastest_handshake_us

    def note_handshake(self, duration_us: int) -> None:
        self._fastest_handshake_us = min(self._fastest_handshake_us, duration_us)

    def double_delay(self) -> None:
        self._backoff_us = min(2 * self._backoff_us, self._settings.reply_timeout_us)

    def reset_delay(self) -> None:
        self._backoff_us = HEDGE_DELAY_US

    def _hedge_delay_us(self) -> int:
        """On a slow network link, the delay grows so that a probe has time for a handshake."""
        return max(self._backoff_us, _DELAY_IN_PROBE_TIMES * self._fastest_handshake_us)

    # ------------------------------------------------------------------ timers

    def next_check_at(self, timer: ReplyTimer) -> int:
        """Returns when to call `check` for a connection on which a reply is due."""
        if timer.may_hedge and timer.checked_at <= timer.silent_since:
            # The kernel of a frozen node still acknowledges the request, which counts as progress.
            # The driver must notice that early, because it restarts the hedge delay.
            return timer.silent_since + self._first_check_us
        progress_check_at = max(timer.checked_at + PROGRESS_CHECK_US, timer.silent_since)
        due = min(progress_check_at, self._probe_at(timer), self._timeout_at(timer))
        return due if timer.probe is None else min(due, timer.probe.hedge_at)

    def check(self, timer: ReplyTimer, now: int) -> SilenceVerdict:
        """Checks a connection on which a reply is due, and probes its node if it is time to."""
        timer.checked_at = now
        if now >= self._timeout_at(timer):
            return SilenceVerdict.GIVE_UP
        if now >= self._probe_at(timer):
            self._start_round(timer, now)
        elif timer.probe is not None and now >= timer.probe.hedge_at:
            timer.probe.hedge_at = NEVER
            return SilenceVerdict.HEDGE
        return SilenceVerdict.WAIT

    def extend_deadlines(self, duration_us: int) -> None:
        """Gives the open probes this much longer to answer."""
        for probe in self._probes.values():
            probe.answer_due_at += duration_us
            probe.hedge_at = min(NEVER, probe.hedge_at + duration_us)
            probe.next_round_at = min(NEVER, probe.next_round_at + duration_us)

    def _timeout_at(self, timer: ReplyTimer) -> int:
        settings = self._settings
        timeout_us = settings.rested_timeout_us if timer.was_idle else settings.reply_timeout_us
        return timer.silent_since + timeout_us

    def _probe_at(self, timer: ReplyTimer) -> int:
        if timer.probe is not None:
            return timer.probe.next_round_at
        if timer.may_hedge:
            return timer.silent_since + min(self._latest_probe_us, self._hedge_delay_us())
        return NEVER if timer.was_idle else timer.silent_since + self._latest_probe_us

    def _start_round(self, timer: ReplyTimer, now: int) -> None:
        delay_us = self._hedge_delay_us()
        answer_due_at = now + delay_us // _DELAY_IN_PROBE_TIMES
        probe = timer.probe
        last_round = 0 if probe is None else probe.round
        if probe is None or probe.number not in self._probes:  # an open probe serves this round too
            probe = timer.probe = _Probe(self._orders.connect(timer.server), timer, answer_due_at)
            self._probes[probe.number] = probe
        if timer.may_hedge:
            probe.round = last_round + 1
            probe.hedge_at = answer_due_at
            probe.next_round_at = now + max(delay_us, (now - timer.silent_since) // 2)

    # ------------------------------------------------------------------ the connections of probes

    def connected(self, number: int, login: Arguments) -> None:
        """Sends the queries of a probe."""
        probe = self._probes.get(number)
        if probe is None:
            return
        probe.stage = _ProbeStage.LOGIN if login else _ProbeStage.BUSY
        if login:
            self._orders.send(number, login)
        self._orders.send(number, BUSY_QUERY.arguments())
        if probe.asks_for_leader:
            self._orders.send(number, LEADER_QUERY.arguments())

    def received(self, number: int, reply: ReceivedReply, now: int) -> None:
        probe = self._probes.get(number)
        if probe is None:
            return
        stage = probe.stage
        if stage is _ProbeStage.LOGIN:
            probe.stage = _ProbeStage.BUSY
        elif stage is _ProbeStage.BUSY:
            probe.stage = _ProbeStage.LEADER if probe.asks_for_leader else _ProbeStage.NOTHING
            if reply == 1:
                self.busy_at = now
                probe.timer.bytes_moved(now)
                self.double_delay()
        elif stage is _ProbeStage.LEADER:
            probe.stage, probe.leader = _ProbeStage.NOTHING, leader_in(reply)

    def lost(self, number: int) -> None:
        """Closes a probe's connection. If the probe had no answer yet, it stays unanswered."""
        if number in self._probes:
            self._close(number)

    def close_finished_probes(self) -> None:
        for probe in list(self._probes.values()):
            if probe.stage is _ProbeStage.NOTHING or probe.timer.probe is not probe:
                self._close(probe.number)

    def _close(self, number: int) -> None:
        del self._probes[number]
        self._orders.close(number)
