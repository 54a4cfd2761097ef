"""Throttles potentially slow writes in their backlogs, so that they do not delay quick ones.

A node's writes take effect in the order in which it submitted them, so a slow write delays all
later ones. The node therefore submits only as many potentially slow writes as are expected to fit
into one log entry's work budget. Quick writes, slow writes, and writes that have never run each
have their own queue (a *lane*), and never wait for another lane. The estimates come from earlier
runs (`WorkMeasured`). If an estimate is too low, later writes wait, and at worst time out.

Within a lane, different scripts take turns, and so do plain and session clients. A flood of one
script therefore cannot starve another, such as the script that renews a lock's lease. On a slow
cluster, a lane's budget shrinks to what is executed in half a second (`protocol.overload`).
Session clients have a quick lane of their own, because a plain write keeps its room in a lane while
it waits in the queue of the node's session. Slow and new writes also wait at the `slow_gate`.
"""

from collections import OrderedDict
from typing import Final

from quorate.kv.work import ENTRY_STEPS
from quorate.node.admission.slow_gate import SlowGate
from quorate.node.calls.replies import BATCH_RETURNED, NOT_EXECUTED, ONCE_RETURNED, UNKNOWN
from quorate.node.calls.requests import SessionOperation, Write
from quorate.node.connections.connection import ReplySlot
from quorate.protocol.overload import Cost, WriteWindow

MAX_WRITES_PER_LANE: Final = 64
"""Bounds the harm when a script that has always been quick becomes slow."""
_NEXT_COMMAND: Final = 1 << 32
"""Separates the cost keys of a batch's commands.

A batch is as slow as its slowest command, because other writes can run between its commands. They
cannot run inside a transaction, so the work of its calls adds up.
"""
MAX_ESTIMATES: Final = 4_096
_DECAY: Final = 8
_LEAST_STEPS: Final = ENTRY_STEPS // MAX_WRITES_PER_LANE
_SLOW_STEPS: Final = ENTRY_STEPS // 8


def _group_of(slot: ReplySlot, cost_keys: tuple[int, ...]) -> int:
    return 2 * cost_keys[0] + int(slot.kind is Write)


class _Lane:
    def __init__(self) -> None:
        self.steps = 0
        self.window = WriteWindow(_SLOW_STEPS)
        self.noted_steps = 0
        """The part of `steps` that the window knows to be in flight."""
        self.waiting: dict[ReplySlot, tuple[int, ...]] = {}
        self._groups: OrderedDict[int, OrderedDict[ReplySlot, None]] = OrderedDict()

    @property
    def first(self) -> ReplySlot:
        return next(iter(next(iter(self._groups.values()))))

    def add(self, slot: ReplySlot, cost_keys: tuple[int, ...]) -> None:
        self.waiting[slot] = cost_keys
        if (group := _group_of(slot, cost_keys)) not in self._groups:
            self._groups[group] = OrderedDict()
        self._groups[group][slot] = None

    def remove(self, slot: ReplySlot) -> tuple[int, ...]:
        """Removes a request, which ends its group's turn. Returns its cost keys."""
        cost_keys = self.waiting.pop(slot)
        slots = self._groups.pop(group := _group_of(slot, cost_keys))
        del slots[slot]
        if slots:
            self._groups[group] = slots
        return cost_keys

    def has_room(self, steps: int) -> bool:
        return not self.steps or self.steps + steps <= min(ENTRY_STEPS, self.window.limit)


class SlowWrites:
    """Throttles a node's potentially slow requests, which are those with `cost_keys`."""

    def __init__(self) -> None:
        self.running: dict[ReplySlot, tuple[_Lane, int]] = {}
        """The requests in flight, each with its lane and its estimated work; read-only."""
        self.waiting: dict[ReplySlot, _Lane] = {}
        """The throttled requests, each the first of its backlog; read-only."""
        self._estimates: dict[int, int] = {}  # steps by cost key, the latest run last
        self._quick, self._slow, self._new = _Lane(), _Lane(), _Lane()
        self._quick_in_session = _Lane()
        self._deferred = _Lane()  # admits none
        self._gate = SlowGate()
        self._gated_operations: dict[ReplySlot, None] = {}  # those in a lane with a gate

    def update_gate(self, now: int, *, is_in_debt: bool) -> None:
        self._gate.update(now, is_in_debt=is_in_debt, has_quick_writes=self._has_quick_writes)

    @property
    def _has_quick_writes(self) -> bool:
        return self._quick.steps + self._quick_in_session.steps + self._new.steps > 0

    def has_waited_for_debt(self, slot: ReplySlot) -> bool:
        lane = self.waiting.get(slot)
        has_gate = lane is self._slow or lane is self._new
        return has_gate and self._gate.debt_at >= slot.connection.activity.throttled_at

    def add_run(self, cost_key: int, steps: int) -> None:
        """Raises an estimate at once, or lowers it a little: a slow script may have quick runs."""
        estimates = self._estimates
        if steps > _SLOW_STEPS and cost_key not in estimates:
            self._gate.note_slow_first_run()
        before = estimates.pop(cost_key, _SLOW_STEPS)
        estimates[cost_key] = max(steps, before - before // _DECAY)
        if len(estimates) > MAX_ESTIMATES:
            del estimates[next(iter(estimates))]

    def admit(self, slot: ReplySlot, cost_keys: tuple[int, ...]) -> bool:
        """Returns whether a request begins now. If not, `take_admitted` will return it."""
        lane, steps = self._choose_lane(slot, cost_keys)
        is_next = slot.kind is not Write if self._is_reserved(lane) else not lane.waiting
        if is_next and self._may_start(lane, steps):
            self._start(slot, lane, steps)
            return True
        self._queue(slot, lane, cost_keys)
        return False

    def defer(self, slot: ReplySlot, cost_keys: tuple[int, ...]) -> None:
        """Lets a request that was just admitted wait until `end_deferral`."""
        self.remove(slot)
        self._queue(slot, self._deferred, cost_keys)

    def end_deferral(self, slot: ReplySlot) -> None:
        """Lets a request wait in its lane again, if it is deferred."""
        if slot in self._deferred.waiting:
            cost_keys = self._deferred.remove(slot)
            self._queue(slot, self._choose_lane(slot, cost_keys)[0], cost_keys)

    def quick_steps(self, cost_keys: tuple[int, ...]) -> int | None:
        """Returns the expected work of these calls; None unless they are expected to be quick."""
        lane, steps = self._estimate(cost_keys)
        return steps if lane is self._quick else None

    def cost_of(self, cost_keys: tuple[int, ...]) -> Cost:
        lane = self._estimate(cost_keys)[0]
        return Cost.QUICK if lane is self._quick else Cost.SLOW if lane is self._slow else Cost.NEW

    def are_negligible(self, cost_keys: tuple[int, ...]) -> bool:
        """Whether these calls are not scripts, and have recently been as quick as simple ones."""
        estimates, total = self._estimates, 0
        for key in cost_keys:
            total += estimates.get(key, ENTRY_STEPS)
            if key >= 0 or total > _LEAST_STEPS:
                return False
        return True

    def take_admitted(self) -> list[ReplySlot]:
        """Returns the waiting requests that begin now."""
        admitted: list[ReplySlot] = []
        for lane in (self._quick, self._quick_in_session, self._slow, self._new):
            while lane.waiting:
                slot = lane.first
                cost_keys = lane.waiting[slot]
                fitting, steps = self._choose_lane(slot, cost_keys)
                if fitting is not lane and (fitting is self._slow or lane is self._new):
                    self.remove(slot)
                    if self.admit(slot, cost_keys):
                        admitted.append(slot)
                elif self._may_start(lane, steps) and not self._is_reserved(lane):
                    self.remove(slot)
                    self._start(slot, lane, steps)
                    admitted.append(slot)
                else:
                    break
        return admitted

    def take_returned(self) -> list[tuple[ReplySlot, bytes]]:
        """Returns the sessions' writes that must leave a closed gate, each with its reply.

        A batch without an option stays, because its sender does not expect it back and may leave
        the node. The same is true of `ONCE`, which is returned only for a debt that may last long.
        """
        returned: list[tuple[ReplySlot, bytes]] = []
        if not self._gate.is_closed:
            return returned
        for slot in self._gated_operations:
            request = slot.connection.backlog[0][0]
            assert isinstance(request, SessionOperation)
            if not self._is_closed(self.waiting[slot]):
                continue
            if request.has_option:
                returned.append((slot, BATCH_RETURNED))
            elif request.batch_errors is None and self._gate.waits_for_debt:
                returned.append((slot, ONCE_RETURNED))
        if returned:
            self._gate.note_returned()
        return returned

    def deadline(self) -> int | None:
        return self._gate.deadline() if self._slow.waiting else None

    def note_submitted(self, now: int) -> None:
        """Starts timing the requests that were admitted, and have not been removed again."""
        for lane in (self._quick, self._quick_in_session, self._slow):
            if lane.steps > lane.noted_steps:
                lane.window.note_sent(lane.steps - lane.noted_steps, now, in_flight=lane.steps)
            lane.noted_steps = lane.steps

    def finish(self, slot: ReplySlot, now: int) -> None:
        """Forgets a request that has its reply, if it is throttled."""
        if slot in self.running:
            lane, steps = self.running.pop(slot)
            lane.steps -= steps
            if lane is self._slow:
                is_plain = slot.kind is Write
                self._gate.note_end(is_plain=is_plain, has_quick_writes=self._has_quick_writes)
            lane.noted_steps = max(0, lane.noted_steps - steps)
            lane.window.note_answer(now, in_flight=lane.noted_steps, has_queue=bool(lane.waiting))
            reply = slot.reply
            if reply and reply.startswith((UNKNOWN, NOT_EXECUTED)):
                lane.window.note_failure()  # a timeout does not show how long an answer takes

    def remove(self, slot: ReplySlot) -> None:
        """Forgets a request, if it is throttled."""
        if slot in self.running:
            lane, steps = self.running.pop(slot)
            lane.steps -= steps
        elif slot in self.waiting:
            self.waiting.pop(slot).remove(slot)
            self._gated_operations.pop(slot, None)

    def _queue(self, slot: ReplySlot, lane: _Lane, cost_keys: tuple[int, ...]) -> None:
        lane.add(slot, cost_keys)
        self.waiting[slot] = lane
        if slot.kind is SessionOperation and (lane is self._slow or lane is self._new):
            self._gated_operations[slot] = None

    def _start(self, slot: ReplySlot, lane: _Lane, steps: int) -> None:
        lane.steps += steps
        self.running[slot] = lane, steps
        if lane is self._slow:
            self._gate.note_start()

    def _may_start(self, lane: _Lane, steps: int) -> bool:
        return lane.has_room(steps) and not self._is_closed(lane)

    def _is_closed(self, lane: _Lane) -> bool:
        if lane is self._new:
            return self._gate.is_closed_for_new
        return lane is self._slow and self._gate.is_closed

    def _is_reserved(self, lane: _Lane) -> bool:
        return lane is self._slow and self._gate.is_reserved

    def _choose_lane(self, slot: ReplySlot, cost_keys: tuple[int, ...]) -> tuple[_Lane, int]:
        lane, steps = self._estimate(cost_keys)
        if lane is self._quick and slot.kind is not Write:
            return self._quick_in_session, steps
        return lane, steps

    def _estimate(self, cost_keys: tuple[int, ...]) -> tuple[_Lane, int]:
        estimates, total, earlier, is_slow = self._estimates, 0, 0, False
        for key in cost_keys:
            if key == _NEXT_COMMAND:
                earlier = total
            elif (steps := estimates.get(key)) is None:
                return self._new, ENTRY_STEPS
            else:
                total += max(steps, _LEAST_STEPS)
                is_slow = is_slow or total - earlier > _SLOW_STEPS
        return self._slow if is_slow else self._quick, total


class BatchWork:
    """Collects the cost keys of a batch: one slow command, or quick ones that fit into an entry."""

    def __init__(self, slow_writes: SlowWrites) -> None:
        self.cost_keys: list[int] = []
        self.is_cut = False
        """Whether the last command was left out, so that the batch has to end before it."""
        self._slow_writes = slow_writes
        self._steps = 0

    def add(self, cost_keys: tuple[int, ...]) -> bool:
        """Adds a command unless it sets `is_cut`. Returns whether the batch is quick and whole."""
        if self._slow_writes.are_negligible(cost_keys):
            return True
        steps = self._slow_writes.quick_steps(cost_keys)
        self._steps += ENTRY_STEPS + 1 if steps is None else steps
        fits = self._steps <= ENTRY_STEPS
        if self.cost_keys:
            if not fits:
                self.is_cut = True
                return False
            self.cost_keys.append(_NEXT_COMMAND)
        self.cost_keys.extend(cost_keys)
        return fits
