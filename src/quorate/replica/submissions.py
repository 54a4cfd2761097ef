"""Batches operations, proposes them or forwards them to the leader, and tracks their outcomes.

Each submission is one attempt and ends with one outcome. An entry is identified by index *and
term*: if a different entry is committed at the index, the operation was not executed. When this
node loses leadership, every pending submission is reported as interrupted, so no caller hangs or
gets another entry's result.

A forwarded batch ends when this node applies its entry or gets the leader's answer, whichever comes
first.
"""

from typing import Final

from mypy_extensions import mypyc_attr

from quorate.codec.batch import (
    BatchOperation,
    OpenSession,
    OperationResult,
    Submission,
    SubmissionOutcomes,
    decode_results,
    encode_batch,
    encode_results,
    is_valid_batch,
)
from quorate.codec.errors import DecodeError
from quorate.raft.core import Raft
from quorate.raft.entry import Entry, EntryKind
from quorate.raft.ready import (
    ForwardAnswered,
    ForwardedProposal,
    ForwardLost,
    ForwardOutcome,
    ForwardRefused,
)
from quorate.replica.outcomes import Completed, Interrupted, NotProposed, Report
from quorate.replica.settings import ReplicaLimits

MAX_FIRST_ENTRIES: Final = 16
"""The most entries that a leader proposes before the first entry of its term is committed.

A leader cannot answer anything until its followers have the earlier log (Raft §5.4.2). The
followers therefore cannot tell that it is merely slow, and retry their proposals. Without this
limit, each new leader would inherit more of these copies.
"""

_OPERATION_BYTES: Final = 32
_COMMAND_BYTES: Final = 5
_DATA: Final = EntryKind.DATA


def operation_bytes(operation: BatchOperation) -> int:
    """An upper estimate of the bytes that an operation takes in an entry."""
    size = _OPERATION_BYTES
    if isinstance(operation, Submission):
        for command in operation.commands:
            size += _COMMAND_BYTES + len(command)
    return size


@mypyc_attr(free_list_len=1)
class _Batch:
    """The operations of one entry, and their tickets."""

    def __init__(self) -> None:
        self.tickets: list[int] = []
        self.operations: list[BatchOperation] = []
        self.size = 0
        """The bytes that the operations take; an estimate until they are encoded."""
        self.opens_session = False
        """An entry may have only one `OpenSession`."""


@mypyc_attr(free_list_len=1)
class _ProposedEntry:
    """An entry that this node has proposed, and the receivers of its results."""

    def __init__(self, term: int, size: int, waiting: list[int] | ForwardedProposal) -> None:
        self.term = term
        self.size = size
        self.waiting = waiting


class Submissions:
    """The operations of one node that have no outcome yet."""

    def __init__(self, raft: Raft, limits: ReplicaLimits) -> None:
        self._raft = raft
        self._max_batch_bytes = limits.max_batch_bytes
        self._max_uncommitted_bytes = limits.max_uncommitted_bytes
        self._max_forwarded_bytes = limits.max_forwarded_bytes
        self._batches: list[_Batch] = []
        self._is_held_up = False  # the last `propose` could not send all batches
        self._proposed: dict[int, _ProposedEntry] = {}  # by index
        self._proposed_bytes = 0
        self._forwarded: dict[int, _Batch] = {}  # by ticket of the request
        self._forwarded_bytes = 0
        self._next_forward = 1
        self._outcomes: list[Report] = []

    def add(self, ticket: int, operation: BatchOperation, size: int) -> None:
        """Queues an operation of `size` bytes until the next `propose`."""
        opens_session = type(operation) is OpenSession
        batch = self._batches[-1] if self._batches else None
        if (
            batch is None
            or batch.size + size > self._max_batch_bytes
            or (opens_session and batch.opens_session)
        ):
            batch = _Batch()
            self._batches.append(batch)
        batch.tickets.append(ticket)
        batch.operations.append(operation)
        batch.size += size
        batch.opens_session |= opens_session

    def complete(self, ticket: int, result: OperationResult) -> None:
        """Reports the result of an operation that needs no entry."""
        self._outcomes.append(Completed(ticket, result))

    def refuse(self, ticket: int) -> None:
        self._outcomes.append(NotProposed(ticket))

    @property
    def has_room(self) -> bool:
        """Whether more operations should be submitted now.

        A follower waits while many bytes are in flight to the leader, perhaps over a slow link,
        because operations that were not submitted can still be withdrawn. A leader waits while too
        many bytes are uncommitted, because it would repeatedly encode and reject new operations.
        """
        if self._raft.is_leader:
            return self._may_propose
        return self._may_send and not self._is_held_up

    @property
    def _may_propose(self) -> bool:
        return self._proposed_bytes < self._max_uncommitted_bytes and (
            len(self._proposed) < MAX_FIRST_ENTRIES or self._raft.has_committed_in_term
        )

    @property
    def _may_send(self) -> bool:
        if self._raft.is_leader:
            return not self._raft.is_transferring  # then the next leader gets the operations
        return self._forwarded_bytes < self._max_forwarded_bytes

    @property
    def has_proposals(self) -> bool:
        """Whether `propose` would propose or forward anything now."""
        return bool(self._batches) and self._may_send

    @property
    def has_outcomes(self) -> bool:
        return bool(self._outcomes)

    def take_outcomes(self) -> list[Report]:
        """Returns the outcomes since the last call."""
        outcomes, self._outcomes = self._outcomes, []
        return outcomes

    # ------------------------------------------------------------------ into the log

    def propose(self, now: int) -> None:
        """Proposes the queued operations if this node leads, else forwards them to the leader."""
        while self._batches and self._may_send:
            batch = self._batches.pop(0)
            if not self._send(batch, now):
                self._outcomes += [NotProposed(ticket) for ticket in batch.tickets]
        self._is_held_up = bool(self._batches)

    def _send(self, batch: _Batch, now: int) -> bool:
        data = encode_batch(tuple(batch.operations))
        if self._raft.is_leader:
            return self._propose(data, batch.tickets, now)
        if not self._raft.forward(self._next_forward, data, now):
            return False
        batch.size = len(data)
        self._forwarded[self._next_forward] = batch
        self._forwarded_bytes += batch.size
        self._next_forward += 1
        return True

    def propose_forwarded(self, proposal: ForwardedProposal, now: int) -> None:
        """Proposes or rejects a batch that another node has forwarded.

        Every node will apply the entry and trust it, so the batch is validated first.
        """
        if not is_valid_batch(proposal.data) or not self._propose(proposal.data, proposal, now):
            self._raft.answer_forward(proposal, None)

    def _propose(self, data: bytes, waiting: list[int] | ForwardedProposal, now: int) -> bool:
        if not self._may_propose:
            return False
        entry = self._raft.propose(data, now)
        if entry is None:
            return False
        self._proposed[entry.index] = _ProposedEntry(entry.term, len(data), waiting)
        self._proposed_bytes += len(data)
        if not isinstance(waiting, list):
            self._raft.place_forward(waiting, entry)
        return True

    # ------------------------------------------------------------------ outcomes

    def applied(self, entry: Entry, results: tuple[OperationResult, ...]) -> None:
        """Reports the results of an entry that was just applied, if this node submitted it."""
        if self._forwarded and (ticket := self._raft.take_forward_in(entry)) is not None:
            self._complete(self._take_forwarded(ticket).tickets, results, from_peer=False)
        proposed = self._proposed.pop(entry.index, None) if self._proposed else None
        if proposed is None:
            return
        self._proposed_bytes -= proposed.size
        is_ours = proposed.term == entry.term and entry.kind is _DATA
        waiting = proposed.waiting
        if not isinstance(waiting, list):
            self._raft.answer_forward(waiting, encode_results(results) if is_ours else None)
        elif is_ours:
            self._complete(waiting, results, from_peer=False)
        else:  # another entry is committed at this index, so ours never will be
            self._outcomes += [NotProposed(ticket) for ticket in waiting]

    def forward_ended(self, outcome: ForwardOutcome) -> None:
        """Reports the leader's answer to a forwarded batch, or that there is none."""
        batch = self._take_forwarded(outcome.ticket)
        match outcome:
            case ForwardAnswered(data=data) if (results := _results_of(batch, data)) is not None:
                self._complete(batch.tickets, results, from_peer=True)
            case ForwardAnswered() | ForwardRefused() | ForwardLost():
                # This includes a rejection: the network may have delivered the request twice, and
                # the other copy may be in the log.
                self._outcomes += [Interrupted(ticket) for ticket in batch.tickets]

    def _take_forwarded(self, ticket: int) -> _Batch:
        batch = self._forwarded.pop(ticket)
        self._forwarded_bytes -= batch.size
        return batch

    def _complete(
        self, tickets: list[int], results: tuple[OperationResult, ...], *, from_peer: bool
    ) -> None:
        assert len(results) == len(tickets)
        for position, ticket in enumerate(tickets):
            self._outcomes.append(Completed(ticket, results[position], from_peer))

    def interrupt_if_deposed(self) -> None:
        """Reports entries of an earlier leadership as interrupted.

        Another leader decides whether they are committed, or they are committed and not applied
        yet. In both cases the operation can be submitted again.
        """
        if not self._proposed:
            return
        led_term = self._raft.current_term if self._raft.is_leader else None
        if next(iter(self._proposed.values())).term == led_term:
            return  # the first entry has the oldest term, so all are from the current term
        self.interrupt(except_term=led_term)

    def interrupt(self, *, except_term: int | None) -> None:
        """Reports the proposed entries as interrupted, except those of one term."""
        for index in [index for index, p in self._proposed.items() if p.term != except_term]:
            proposed = self._proposed.pop(index)
            self._proposed_bytes -= proposed.size
            if isinstance(proposed.waiting, list):
                self._outcomes += [Interrupted(ticket) for ticket in proposed.waiting]


def _results_of(batch: _Batch, data: bytes) -> tuple[OperationResult, ...] | None:
    """Decodes another node's results; None if they do not fit this batch."""
    try:
        results = decode_results(data)
    except DecodeError:
        return None
    if len(results) != len(batch.operations):
        return None
    fit = all(map(_fits, results, batch.operations, strict=False))
    return results if fit else None


def _fits(result: OperationResult, operation: BatchOperation) -> bool:
    match operation:
        case OpenSession():
            return not isinstance(result, SubmissionOutcomes)
        case Submission(commands=commands):
            # Without commands there is one outcome if the session does not exist, else none.
            return isinstance(result, SubmissionOutcomes) and (
                len(result.outcomes) == len(commands) or not commands
            )
