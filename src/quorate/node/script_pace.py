"""Spreads scripts over entries, so that heartbeats and other clients go on between them.

An entry is applied without a pause. So a node has only as many scripts under way as are expected to
take the time of one long script; further ones wait in the backlogs of their connections. Quick
scripts, slow ones, and those that have not run yet have a *lane* each, and never wait for another
lane. What is expected follows from earlier runs (`ScriptNotes`). Where that proves wrong, the
entry itself postpones its later commands (`ENTRY_STEPS`): heartbeats and reads go on, writes wait.
"""

from collections import OrderedDict
from typing import Final

from quorate.kv.lua.host import MAX_SCRIPT_STEPS
from quorate.kv.machine import KeyValueMachine
from quorate.kv.query import Query
from quorate.kv.replies import Reply
from quorate.node.connection import Slot
from quorate.replica.replica import Replica

MAX_SCRIPTS_PER_LANE: Final = 64
"""Bounds the harm when a script that has always been quick becomes slow."""
_LEAST_STEPS: Final = MAX_SCRIPT_STEPS // MAX_SCRIPTS_PER_LANE
_SLOW_STEPS: Final = MAX_SCRIPT_STEPS // 8


class _Lane:
    def __init__(self) -> None:
        self.steps = 0
        self.waiting: OrderedDict[Slot, tuple[int, ...]] = OrderedDict()

    def has_room(self, steps: int) -> bool:
        return not self.steps or self.steps + steps <= MAX_SCRIPT_STEPS


class ScriptPace:
    """The requests of one node that have scripts.

    Attributes:
        running: those under way, each with its lane and its expected steps; read-only.
        waiting: the others, each the first of its backlog; read-only.
    """

    def __init__(self, replica: Replica[Query, Reply]) -> None:
        self.running: dict[Slot, tuple[_Lane, int]] = {}
        self.waiting: dict[Slot, _Lane] = {}
        self._replica = replica
        self._quick, self._slow, self._new = _Lane(), _Lane(), _Lane()

    def admit(self, slot: Slot, scripts: tuple[int, ...]) -> bool:
        """Returns whether a request begins now. If not, `take_admitted` will return it."""
        if slot in self.waiting:
            return False
        lane, steps = self._estimate(scripts)
        if not lane.waiting and lane.has_room(steps):
            self._start(slot, lane, steps)
            return True
        lane.waiting[slot], self.waiting[slot] = scripts, lane
        slot.connection.is_paced = True
        return False

    def are_quick(self, scripts: tuple[int, ...]) -> bool:
        """Whether these scripts together are expected to be quick."""
        return self._estimate(scripts)[0] is self._quick

    def take_admitted(self) -> list[Slot]:
        """Returns the waiting requests that begin now."""
        admitted: list[Slot] = []
        for lane in (self._quick, self._slow, self._new):
            while lane.waiting:
                slot, scripts = next(iter(lane.waiting.items()))
                fitting, steps = self._estimate(scripts)
                if fitting is self._slow and lane is not fitting:  # it has proved slow meanwhile
                    self.remove(slot)
                    if self.admit(slot, scripts):
                        admitted.append(slot)
                elif lane.has_room(steps):
                    self.remove(slot)
                    self._start(slot, lane, steps)
                    admitted.append(slot)
                else:
                    break
        return admitted

    def remove(self, slot: Slot) -> None:
        """Forgets a request, if it has scripts."""
        if slot in self.running:
            lane, steps = self.running.pop(slot)
            lane.steps -= steps
        elif slot in self.waiting:
            del self.waiting.pop(slot).waiting[slot]
            slot.connection.is_paced = False

    def _start(self, slot: Slot, lane: _Lane, steps: int) -> None:
        lane.steps += steps
        self.running[slot] = lane, steps

    def _estimate(self, scripts: tuple[int, ...]) -> tuple[_Lane, int]:
        machine = self._replica.state.machine
        assert isinstance(machine, KeyValueMachine)
        total = 0
        for key in scripts:
            steps = machine.script_notes.estimates.get(key)
            if steps is None:
                return self._new, MAX_SCRIPT_STEPS
            total += max(steps, _LEAST_STEPS)
        return self._slow if total > _SLOW_STEPS else self._quick, total
