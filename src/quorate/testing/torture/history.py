"""Records the calls of all clients and their answers as a history that can be checked.

A Clerk takes care that a write takes effect once, however often it is sent. A plain Redis client
that repeats a command after its connection broke has sent two commands, and each may take effect.
So each time that a write is sent, it counts as an operation of its own:

* After an answer, the operation has returned.
* Without an answer, the operation stays pending: it may take effect at any later time, or never.
* After the answer *not executed*, the operation is not part of the history.

After a few hundred calls, a key is replaced by a new one, so that each history is short enough to
be checked. Several threads may use one recorder.
"""

import enum
import random
import threading
from collections.abc import Sequence
from itertools import takewhile

import msgspec

from quorate.testing.checker import Kind, Operation
from quorate.testing.checker.packed_history import pack, unpack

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
    """All calls on one key.

    Attributes:
        key: the key.
        is_register: whether the key is also overwritten and deleted.
        not_executed: arguments of writes that were reported as not executed.
    """

    key: bytes
    is_register: bool
    not_executed: list[bytes] = []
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
        """Adds the operations of a call, and saves memory after the last call on this key."""
        self._finished += 1
        self._operations += operations
        if self.is_full and self._finished == self._started:
            self._packed.append(pack(self._operations))
            self._operations = []


class ClientCall(msgspec.Struct, eq=False):
    """One call of a client. Times are microseconds.

    Attributes:
        client: the client's name.
        kind: the kind of operation.
        history: the history of the key.
        argument: the value of a put or an append.
        started: when the call started.
        sent: when the command was sent, once for each time.
    """

    client: str
    kind: Kind
    history: KeyHistory
    argument: bytes | None
    started: int
    sent: list[int] = []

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
    """The data of a call that the statistics need. Times are microseconds."""

    client: str
    finished: int
    duration: int
    kind: Kind
    status: CallStatus


class HistoryRecorder:
    """Chooses the clients' calls, and records them.

    Args:
        rng: chooses keys and kinds of operations.

    Attributes:
        finished_calls: all calls that have finished, in this order.
        unexpected_errors: errors that no client should ever get.
        resent: how often commands were sent again.
    """

    def __init__(self, rng: random.Random) -> None:
        self.finished_calls: list[FinishedCall] = []
        self.unexpected_errors: list[str] = []
        self.resent = 0
        self._rng = rng
        self._lock = threading.Lock()
        self._current = [self._new_key(slot, 1) for slot in range(KEYS_IN_USE)]
        self._generations = [1] * KEYS_IN_USE
        self._histories = list(self._current)
        self._elements: dict[str, int] = {}

    @property
    def histories(self) -> list[KeyHistory]:
        """The histories of all keys, former ones included."""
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
