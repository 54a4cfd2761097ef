"""Records the client calls in a torture run, and checks them against the keys' final values.

A Clerk ensures that a write takes effect once, however often it is retried. A plain Redis client
that retries after a broken connection has sent two commands, and both may take effect. Each of its
attempts therefore counts as a separate operation:

* An operation that received a reply has returned.
* An operation without a reply stays pending. It may take effect at any later time, or never.
* An operation that was reported as *not executed* is left out of the history.

A key is replaced by a new key after a few hundred calls, to keep each history short enough to
check. The recorder is thread-safe.

Each key's history, followed by a final read on every node, must be linearizable. That covers every
single-key guarantee, but a failure says little about what went wrong. So every appended element is
unique, and the check also counts how often each element occurs in the final values.
"""

import enum
import random
import threading
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import takewhile
from typing import Self

import msgspec

from quorate.checker import KeyVerdict, Kind, Operation, Outcome, check
from quorate.checker.explanation import explained
from quorate.checker.history import pack, unpack

CALLS_PER_KEY = 300
KEYS_IN_USE = 8
REGISTERS = 2
"""How many of the keys in use are also overwritten and deleted; the others are only appended to."""

_REGISTER_WEIGHTS = {Kind.GET: 4, Kind.PUT: 3, Kind.APPEND: 2, Kind.DELETE: 1}
_LIST_WEIGHTS = {Kind.GET: 3, Kind.APPEND: 7}


class CallStatus(enum.StrEnum):
    """The outcome of a call, as it was reported to its client."""

    ACKNOWLEDGED = "acknowledged"
    NOT_EXECUTED = "not executed"
    UNKNOWN = "unknown"
    DISPROVED = "disproved"
    """Unknown at first, but a later read by the same Clerk proved that it was not executed."""


class KeyHistory(msgspec.Struct, eq=False):
    """All calls on one key."""

    key: bytes
    is_register: bool
    """Whether the key is also overwritten and deleted."""
    not_executed: list[bytes] = []
    """Arguments of writes that were reported as not executed."""
    _started: int = 0
    _finished: int = 0
    _operations: list[Operation] = []
    _packed: list[bytes] = []

    @property
    def is_full(self) -> bool:
        return self._started >= CALLS_PER_KEY

    @property
    def operations(self) -> list[Operation]:
        return [*(o for packed in self._packed for o in unpack(packed)), *self._operations]

    def start_call(self) -> None:
        self._started += 1

    def finish_call(self, operations: Sequence[Operation]) -> None:
        """Adds a call's operations. After the key's last call, packs them to save memory."""
        self._finished += 1
        self._operations += operations
        if self.is_full and self._finished == self._started:
            self._packed.append(pack(self._operations))
            self._operations = []


class ClientCall(msgspec.Struct, eq=False):
    """One call of a client. Times are microseconds."""

    client: str
    kind: Kind
    history: KeyHistory
    argument: bytes | None
    """The value of a put or an append."""
    started: int
    sent: list[int] = []
    """The time of each attempt to send the command."""

    @property
    def key(self) -> bytes:
        return self.history.key

    def operations(
        self, status: CallStatus, result: bytes | int | None, now: int
    ) -> list[Operation]:
        """Returns the operations that a finished call adds to the history."""
        is_acknowledged = status is CallStatus.ACKNOWLEDGED
        if self.kind is Kind.GET:
            return [self._operation(self.started, now, result)] if is_acknowledged else []
        *unanswered, last = self.sent
        operations = [self._operation(sent, None, None) for sent in unanswered]
        if is_acknowledged:
            operations.append(self._operation(last, now, result))
        elif status is CallStatus.UNKNOWN:
            operations.append(self._operation(last, None, None))
        return operations

    def _operation(
        self, called: int, returned: int | None, result: bytes | int | None
    ) -> Operation:
        return Operation(
            client=self.client,
            kind=self.kind,
            key=self.key,
            argument=self.argument,
            result=result,
            called=called,
            returned=returned,
        )


class FinishedCall(msgspec.Struct, frozen=True):
    """The details of a finished call that the statistics need. Times are in microseconds."""

    client: str
    finished: int
    duration: int
    kind: Kind
    status: CallStatus


class HistoryRecorder:
    """Chooses the clients' calls, and records them."""

    def __init__(self, rng: random.Random) -> None:
        self.finished_calls: list[FinishedCall] = []
        self.unexpected_errors: list[str] = []
        """Errors that no client should ever get."""
        self.resent = 0
        """The number of retries."""
        self._rng = rng
        self._lock = threading.Lock()
        self._current = [self._new_key(slot, 1) for slot in range(KEYS_IN_USE)]
        self._generations = [1] * KEYS_IN_USE
        self._histories = list(self._current)
        self._elements: dict[str, int] = {}

    @property
    def histories(self) -> list[KeyHistory]:
        """The histories of all keys, including keys that are no longer in use."""
        return list(self._histories)

    def start_call(self, client: str, now: int) -> ClientCall:
        """Chooses the next call of a client."""
        with self._lock:
            history = self._choose_key()
            history.start_call()
            kind = self._choose_kind(is_register=history.is_register)
            argument = self._new_element(client) if kind in (Kind.APPEND, Kind.PUT) else None
            return ClientCall(client, kind, history, argument, now)

    def start_read_after(self, call: ClientCall, now: int) -> ClientCall:
        """Starts a read of the key that a call has written to, by the same client."""
        with self._lock:
            call.history.start_call()
            return ClientCall(call.client, Kind.GET, call.history, None, now)

    def finish_call(
        self, call: ClientCall, status: CallStatus, now: int, result: bytes | int | None = None
    ) -> None:
        """Records the outcome of a call, and the result if it was acknowledged.

        A write that was never sent counts as not executed, whatever was reported to its client.
        """
        with self._lock:
            if not call.sent and call.kind is not Kind.GET:
                assert status is not CallStatus.ACKNOWLEDGED
                status = CallStatus.NOT_EXECUTED
                call.history.finish_call([])
            else:
                call.history.finish_call(call.operations(status, result, now))
                self.resent += max(0, len(call.sent) - 1)
            is_refused = status in (CallStatus.NOT_EXECUTED, CallStatus.DISPROVED)
            if is_refused and len(call.sent) <= 1 and call.argument is not None:
                call.history.not_executed.append(call.argument)
            self.finished_calls.append(
                FinishedCall(call.client, now, now - call.started, call.kind, status)
            )

    def clients_served_since(self, time: int) -> set[str]:
        """Returns the clients with an acknowledged write that started at this time or later.

        Several tasks may share a client. Their names are `CLIENT.TASK`.
        """
        with self._lock:
            return {
                call.client.partition(".")[0]
                for call in takewhile(lambda c: c.finished >= time, reversed(self.finished_calls))
                if call.status is CallStatus.ACKNOWLEDGED
                and call.kind is not Kind.GET
                and call.finished - call.duration >= time
            }

    def _choose_key(self) -> KeyHistory:
        slot = self._rng.randrange(KEYS_IN_USE)
        if self._current[slot].is_full:
            self._generations[slot] += 1
            self._current[slot] = self._new_key(slot, self._generations[slot])
            self._histories.append(self._current[slot])
        return self._current[slot]

    @staticmethod
    def _new_key(slot: int, generation: int) -> KeyHistory:
        is_register = slot < REGISTERS
        name = b"%b%d.%d" % (b"register" if is_register else b"list", slot, generation)
        return KeyHistory(name, is_register)

    def _choose_kind(self, *, is_register: bool) -> Kind:
        weights = _REGISTER_WEIGHTS if is_register else _LIST_WEIGHTS
        return self._rng.choices(list(weights), list(weights.values()))[0]

    def _new_element(self, client: str) -> bytes:
        """Returns a value that is written only once."""
        number = self._elements.get(client, 0) + 1
        self._elements[client] = number
        return b"%b.%d;" % (client.encode(), number)


# ---------------------------------------------------------------------- the check


class AppendErrors(msgspec.Struct, frozen=True, kw_only=True):
    """The appended elements that are wrong in the final values, by kind of error."""

    lost: tuple[bytes, ...] = ()
    """Acknowledged, but missing."""
    duplicated: tuple[bytes, ...] = ()
    """Present more often than they can have been executed."""
    not_executed: tuple[bytes, ...] = ()
    """Present, although reported as not executed."""
    unknown: tuple[bytes, ...] = ()
    """Present, although no client has sent them."""

    def __bool__(self) -> bool:
        return any(msgspec.structs.astuple(self))

    @classmethod
    def merge(cls, errors: Iterable[Self]) -> Self:
        rows = [msgspec.structs.astuple(one) for one in errors]
        columns = [sum(column, ()) for column in zip(*rows, strict=True)]
        return cls(**dict(zip(cls.__struct_fields__, columns, strict=True)))


def find_append_errors(
    operations: Iterable[Operation], not_executed: Iterable[bytes], value: bytes | None
) -> AppendErrors:
    """Compares the appends to a key that was never overwritten with its final value."""
    present = Counter(part + b";" for part in (value or b"").split(b";")[:-1])
    acknowledged: set[bytes] = set()
    sent: Counter[bytes] = Counter()
    for operation in operations:
        if operation.kind is Kind.APPEND:
            assert operation.argument is not None
            sent[operation.argument] += 1
            if operation.returned is not None:
                acknowledged.add(operation.argument)
    not_executed = set(not_executed)
    impossible = present.keys() - sent.keys()
    return AppendErrors(
        lost=tuple(sorted(acknowledged - present.keys())),
        duplicated=tuple(sorted(e for e, n in present.items() if n > max(1, sent[e]))),
        not_executed=tuple(sorted(impossible & not_executed)),
        unknown=tuple(sorted(impossible - not_executed)),
    )


class FinalRead(msgspec.Struct, frozen=True):
    """The final values on one node. Times are microseconds."""

    values: Mapping[bytes, bytes | None]
    called: int
    """When the first read was sent."""
    returned: int
    """When the last read was answered."""


class HistoryCheck(msgspec.Struct, frozen=True, kw_only=True):
    """The result of the check."""

    keys: int
    operations: int
    append_errors: AppendErrors
    """Errors in the values of all keys that were only appended to."""
    differing: tuple[bytes, ...]
    """Keys with different final values on two nodes."""
    illegal: tuple[str, ...]
    """An explanation for each key that is not linearizable."""
    undecided: tuple[bytes, ...]
    """Keys for which the linearizability search reached its limit."""
    first_illegal: KeyVerdict | None

    @property
    def has_passed(self) -> bool:
        return not (self.append_errors or self.differing or self.illegal or self.undecided)


def check_histories(histories: Sequence[KeyHistory], reads: Sequence[FinalRead]) -> HistoryCheck:
    """Checks the histories of all keys, with one final read for each node."""
    operations, errors, verdicts = 0, [AppendErrors()], []
    for history in histories:
        own = history.operations
        operations += len(own)
        if reads and not history.is_register:
            value = reads[0].values[history.key]
            errors.append(find_append_errors(own, history.not_executed, value))
        verdict = check([*own, *(_final_operation(history.key, read) for read in reads)])
        if verdict.worst is not None:
            verdicts.append(verdict.worst)
    illegal = [verdict for verdict in verdicts if verdict.outcome is Outcome.ILLEGAL]
    return HistoryCheck(
        keys=len(histories),
        operations=operations,
        append_errors=AppendErrors.merge(errors),
        differing=tuple(
            history.key
            for history in histories
            if len({read.values[history.key] for read in reads}) > 1
        ),
        illegal=tuple(map(explained, illegal)),
        undecided=tuple(v.key for v in verdicts if v.outcome is Outcome.UNKNOWN),
        first_illegal=illegal[0] if illegal else None,
    )


def _final_operation(key: bytes, read: FinalRead) -> Operation:
    return Operation(
        client="final read",
        kind=Kind.GET,
        key=key,
        result=read.values[key],
        called=read.called,
        returned=read.returned,
    )
