"""Handles a failure in an application's state machine, which may not occur on the other nodes.

Here, a *step* is one command, timer or upgrade. Its `Place` gives its position among the steps that
its entry executes. A node that fails at a step reports the failure (`node.upkeep.rulings`), and
waits for a *ruling* in the log: either all nodes skip the step, or none does. These rules ensure
that no node's state includes a skipped step:

1. A node reports only a step that it has never completed: the entry arrived after the node started,
   or was still waiting when the node shut down. A failure during replay stops the node, since the
   result may already have been acknowledged. A node executes only durable entries, so that a crash
   cannot hide an executed entry.
2. The report is made durable before it is sent. The node does not retry the step before the ruling.
3. A ruling comes after the entry that it concerns, so a node reads ahead in its log. It waits until
   the ruling is committed and on its own disk. If a step has several rulings, the first one counts.
4. A joining node applies no entry until its membership is committed. Each ruling therefore either
   requires that node's report, or is already in that node's log by then.

`quorate recover --skip` stores the places to skip in the entry that bootstraps the new cluster.
They override all rulings.
"""

from collections.abc import Mapping
from traceback import clear_frames
from typing import Any, Protocol, cast

import msgspec

from quorate.codec.batch import OperationResult
from quorate.protocol.levels import Since
from quorate.raft.entry import Entry, EntryKind
from quorate.raft.server_state import ServerState
from quorate.replica.reads import ReadsBeforeWrites
from quorate.replica.replay_check import ReplayCheck
from quorate.replica.replicated_state import ReplicatedState
from quorate.replica.state_machine import ApplyError, NewHistory, Place
from quorate.storage.identity import Identity, ReportedFailure

GUIDE = "docs/develop/embedding/operating.md#a-command-that-fails"


class SkippingMachine(Protocol):
    """The additional interface that lets an application's state machine skip failed steps."""

    running_step: int
    """The position of the step in progress; 0 if there is none."""
    entry_checksum: int
    """Covers the entry's results so far, but not the contents of errors; 0 if it had no step."""

    def plan_entry(self, skipped: Mapping[int, bytes]) -> None:
        """Sets the replies to the steps that the next entry skips. A recovery gives empty ones."""

    def discard(self, error: Exception) -> bytes | None:
        """Discards the state after the running step has failed.

        Returns the reply to use if the step is skipped, or None if the node must stop instead.
        """


class Ruling(msgspec.Struct, frozen=True, array_like=True):
    """The data of an entry of the kind `RULING`."""

    place: Place
    reply: bytes | None
    """The reply to the skipped step; None if a node has executed the step, so all nodes must."""


_ruling_decoder = msgspec.msgpack.Decoder(Ruling)


class FailureGuard:
    """Applies the entries of an embedded node by the rules above. The attributes are read-only."""

    def __init__(self, raft: ServerState, identity: Identity) -> None:
        self.failure = identity.failure or None
        """The last failure that this node reported."""
        self.held_from: int | None = None
        """The first entry that has to wait, as of the last `review`."""
        self.last_change = 0
        """The last entry that has executed a step in this run."""
        self.replay_check: ReplayCheck | None = None
        """Set before the first turn, if the driver saves the checksums of replies."""
        self._holds_all = False
        self._raft = raft
        self._data_id = identity.data_id
        self._is_admitted = bool(identity.members)
        self._error: ApplyError | None = None  # the error behind `failure`; lost on restart
        self._unsaved: ReportedFailure | None = None
        self._rulings: dict[Place, tuple[int, bytes | None]] = {}  # with the index of each
        self._read_to = (0, -1)  # index and term
        self.review()
        self._first_term = raft.last_term
        self.replays_to = raft.last_index
        """The last entry that earlier runs may have executed, except for steps before `failure`."""
        if self.undecided:
            self.replays_to = 0
        elif identity.stop and identity.stop.boot + 1 == identity.boot:
            self.replays_to = identity.stop.index

    @property
    def undecided(self) -> Place | None:
        """The step that this node has reported, if its log contains no ruling on it yet."""
        if self.failure is None or self.failure.entry <= self._raft.snapshot.index:
            return None
        return None if self.has_ruling(self._reported) else self._reported

    @property
    def _reported(self) -> Place:
        failure = self.failure
        return Place(0, 0) if failure is None else Place(failure.entry, failure.position)

    def has_passed(self, place: Place, last_applied: int) -> bool:
        """Whether this node has executed a step, or has skipped it after a ruling."""
        return place.entry <= last_applied or place < self._reported

    def is_replaying(self, state: ReplicatedState[Any, Any]) -> bool:
        """Whether the state still lacks entries that earlier runs may have executed."""
        return state.last_applied < self.replays_to and state.last_applied_term <= self._first_term

    def hold_all(self) -> None:
        """Makes all further entries wait, because the node is about to stop."""
        self._holds_all, self.held_from = True, 1

    def has_ruling(self, place: Place) -> bool:
        """Whether the log has a ruling on a step, committed or not."""
        self._read_ahead()
        return place in self._rulings

    def take_unsaved(self) -> ReportedFailure | None:
        """Returns a new failure report that must be saved. Each is returned only once."""
        failure, self._unsaved = self._unsaved, None
        return failure

    # ------------------------------------------------------------------ the log

    def review(self) -> None:
        """Sets `held_from`.

        Raises:
            ApplyError: another node has executed the step at which this one has failed.
        """
        self._read_ahead()
        raft = self._raft
        held = [] if (undecided := self.undecided) is None else [undecided.entry]
        for place, (index, reply) in list(self._rulings.items()):
            if index <= raft.snapshot.index:
                del self._rulings[place]
            elif place.entry <= raft.snapshot.index:
                continue  # it may answer a late report, after the first ruling has left the log
            elif index <= min(raft.commit_index, raft.durable_index):
                if reply is None and self._error is not None and place == self._error.place:
                    raise self._error
            elif reply is not None or place == self._reported:
                held.append(place.entry)
        if not self._is_admitted:
            committed = raft.membership.committed
            me = None if committed is None else committed.member(raft.me)
            self._is_admitted = me is not None and me.data_id == self._data_id
        self.held_from = min(held, default=None) if self._is_admitted and not self._holds_all else 1

    def _read_ahead(self) -> None:
        raft = self._raft
        last, term = self._read_to
        if raft.term_at(last) != term:  # entries were replaced
            last = raft.snapshot.index
            self._rulings.clear()
        for index in range(last + 1, raft.last_index + 1):
            entry = raft.entry_at(index)
            if entry.kind is EntryKind.RULING:
                ruling = _ruling_decoder.decode(entry.data)
                self._rulings.setdefault(ruling.place, (index, ruling.reply))
            elif entry.kind is EntryKind.CONFIGURATION:
                for place in NewHistory.decode(entry.data).skipped:
                    self._rulings[place] = index, b""
        self._read_to = raft.last_index, raft.last_term

    # ------------------------------------------------------------------ entries

    def apply(
        self,
        state: ReplicatedState[Any, Any],
        entry: Entry,
        reads: ReadsBeforeWrites[Any, Any] | None,
    ) -> tuple[OperationResult, ...] | None:
        """Applies an entry without its skipped steps; returns None if the state was discarded.

        Raises:
            ApplyError: a step has failed, and this node may not report it.
            IncompatibleClassError: the replies differ from those of an earlier run.
        """
        machine = cast("SkippingMachine", state.machine)
        machine.plan_entry(
            {
                place.position: reply
                for place, (_, reply) in self._rulings.items()
                if place.entry == entry.index and reply is not None
            }
        )
        try:
            results = state.apply(entry, reads)
        except Exception as raised:
            if not machine.running_step:
                raise
            original = raised.original if isinstance(raised, ApplyError) else raised
        else:
            if machine.entry_checksum:
                self.last_change = max(self.last_change, entry.index)
            if self.replay_check is not None:
                self.replay_check.add(entry, machine.entry_checksum)
            return results
        place = Place(entry.index, machine.running_step)
        error = ApplyError(place, b"", original)
        clear_frames(original.__traceback__)  # the frames' variables may hold all the memory
        is_new = entry.index > self.replays_to or entry.term > self._first_term
        may_report = is_new and place > self._reported and state.level >= Since.RULINGS
        reply = machine.discard(original) if may_report else None
        original.add_note(f"It was raised at {place} of the log: see {GUIDE}.")
        if reply is None:
            raise error
        self.failure = self._unsaved = ReportedFailure(place.entry, place.position, reply)
        self._error = error
        return None
