"""Tracks the reads and buffered writes of one *run* (attempt) of an optimistic transaction.

Reads go to the nodes immediately, and record the log index at which each value was read. Writes are
only buffered. A single command at the end lists the keys that were read, and contains all writes.
The nodes execute that command atomically, unless one of the listed keys has changed. In that case
nothing is written, and the transaction runs again from the start.

A run may read values from different points in time, which never existed together. Its result is
therefore valid only if all its reads are consistent with a single instant. This must be checked
even if the run writes nothing or raises an exception.

A collection may be large, so it is not copied to the client. Its key is watched, and then each read
goes to the nodes. The nodes do not roll back a transaction if one command fails, so the client
checks the type of a collection before writing to it. That check does not watch the key, or a
transaction that adds to a busy queue would hardly ever succeed.

A run that acknowledges stream entries commits only while they are pending, so that two consumers
cannot both commit their results. Watching the stream would fail at any other consumer's read.
"""

from collections.abc import Sequence
from functools import partial
from typing import Any

import msgspec

from quorate.client.core.clerk.arguments import encode, too_large
from quorate.client.core.clerk.operations import Operation, Plan, set_command
from quorate.client.core.clerk.pending import Pending
from quorate.client.core.clerk.replies import UnexpectedReplyError, strings, value_or_none
from quorate.client.core.errors import (
    ClerkError,
    CommandError,
    NotPendingError,
    OutcomeUnknownError,
    PartlyExecutedError,
    error_of,
)
from quorate.protocol.replies import ErrorReply
from quorate.wire.resp_client import ReceivedReply
from quorate.wire.resp_limits import LARGEST_REQUEST_BYTES

_MISSING = b"none"  # the type name of a missing key
_PENDING = b"QUORATE.PENDING"
_LACKS_PENDING = f"ERR unknown command '{_PENDING.decode()}'"


class Reading(msgspec.Struct, frozen=True):
    """The value that was read from a key.

    Attributes:
        index: the log entry as of which this is known.
        value: None if there was no such key.
    """

    index: int
    value: bytes | None


class KeyTypes(msgspec.Struct, frozen=True):
    """The types of some keys as of the log entry `index`."""

    index: int
    names: dict[bytes, bytes]


class _Write(msgspec.Struct, frozen=True):
    value: bytes | None  # None if the key is deleted
    position: int  # the index in `_commands`


class _Change(msgspec.Struct, frozen=True):
    """A write to collections."""

    operation: Operation[Any]
    position: int  # the index in `_commands`
    results: list[Any]  # shared with the write's `Pending`


class TransactionRun:
    """The reads and writes of one run. Keys are stored in their encoded form."""

    def __init__(self) -> None:
        self._readings: dict[bytes, Reading] = {}
        self._watched: dict[bytes, KeyTypes] = {}  # the keys that were read as collections
        self._commands: list[tuple[bytes, ...]] = []
        self._guards: list[tuple[bytes, ...]] = []  # commands that may abort the commit
        self._writes: dict[bytes, _Write] = {}  # keys whose last write is a `put` or `delete`
        self._changes: list[_Change] = []
        self._written_types: dict[bytes, bytes] = {}  # key types after the commands so far
        self._unchecked_types: dict[bytes, bytes] = {}  # types required before the first command
        self._has_ended = False
        self.requirements: list[Operation[ClerkError | None]] = []

    def require(self, read: Operation[ClerkError | None]) -> None:
        """Adds a precondition: a collection read whose result may be an error.

        The read runs just before the commit, so that its keys are watched only briefly.
        """
        self._check_allowed(read)
        self.requirements.append(read)

    # ------------------------------------------------------------------ strings

    def knows(self, key: bytes) -> bool:
        """Whether the run has read or written this string key; raises like `keys_to_watch`."""
        if key in self._writes:
            return True
        self._check_unwritten(key)
        return key in self._readings

    def value_of(self, key: bytes) -> bytes | None:
        """Returns the value of a key that the run `knows`."""
        return (self._writes.get(key) or self._readings[key]).value

    def add_reading(self, key: bytes, reading: Reading) -> None:
        """Records a key's value. If two reads run concurrently, the first result is kept."""
        self._readings.setdefault(key, reading)

    def put(self, key: bytes | str, value: bytes | str, ttl: float | None) -> None:
        command = set_command(key, value, ttl)
        self._replace(command[1], command[2], command)

    def delete(self, key: bytes | str) -> None:
        encoded = encode("key", key)
        self._replace(encoded, None, (b"DEL", encoded))

    def _replace(self, key: bytes, value: bytes | None, command: tuple[bytes, ...]) -> None:
        if key in self._writes:  # only the last one matters
            position = self._writes[key].position
            self._commands[position] = command
        else:
            position = len(self._commands)
            self._commands.append(command)
        self._writes[key] = _Write(value, position)
        self._written_types[key] = _MISSING if value is None else b"string"

    # ------------------------------------------------------------------ collections

    def keys_to_watch(self, operation: Operation[Any]) -> list[bytes]:
        """Returns the keys to `watch` before a read of collections.

        Raises:
            RuntimeError: the read would miss a write of this run, or the run has ended.
        """
        self._check_allowed(operation)
        for key in operation.keys:
            self._check_unwritten(key)
        return [key for key in operation.keys if key not in self._watched]

    def watch(self, types: KeyTypes) -> None:
        for key in types.names:
            self._watched.setdefault(key, types)

    def change[Result](self, operation: Operation[Result]) -> Pending[Result]:
        """Adds a write to collections.

        Raises:
            CommandError: one of its keys is known to hold another type.
            RuntimeError: the run has ended.
        """
        self._check_allowed(operation)
        for key in operation.keys:
            _check_type(key, self._known_type(key) or _MISSING, operation.type_name)
        for key in operation.keys:
            if self._known_type(key) is None:
                self._unchecked_types[key] = operation.type_name
            self._written_types[key] = operation.type_name
            self._writes.pop(key, None)
        results: list[Result] = []
        self._changes.append(_Change(operation, len(self._commands), results))
        self._commands.append(operation.arguments)
        if operation.arguments[0] == b"XACK":
            self._guards.append((_PENDING, *operation.arguments[1:]))
        return Pending(results)

    def _known_type(self, key: bytes) -> bytes | None:
        if key in self._written_types:
            return self._written_types[key]
        return self._watched[key].names[key] if key in self._watched else None

    @property
    def unchecked_keys(self) -> list[bytes]:
        """The keys whose types must be passed to `check_types` before `commit`."""
        return list(self._unchecked_types)

    def check_types(self, types: KeyTypes) -> None:
        """Raises `CommandError` if a write would fail because of the type of its key."""
        for key, found in types.names.items():
            _check_type(key, found, self._unchecked_types[key])

    def _check_unwritten(self, key: bytes) -> None:
        if key in self._written_types:
            raise RuntimeError(
                f"a read of {key!r} would not see what this transaction has written there: "
                "read a collection before you write it"
            )

    def _check_allowed(self, operation: Operation[Any]) -> None:
        if operation.waits:
            raise ValueError("a transaction cannot wait: leave out `wait`")
        if self._has_ended:
            raise RuntimeError("this transaction has ended: use its handles only in its function")

    # ------------------------------------------------------------------ the end

    def commit(self) -> Operation[bool] | None:
        """Returns the operation that ends a successful run; None if there is nothing left to do.

        Its result is whether the run had no conflict. After a conflict, nothing was written.

        Raises:
            CommandError: no node would read so large a command.
        """
        self._has_ended = True
        if not self._commands:
            return self.check()
        arguments = self._if_unchanged()
        for command in (*self._guards, *self._commands):
            arguments += [b"%d" % len(command), *command]
        if sum(map(len, arguments)) > LARGEST_REQUEST_BYTES:
            raise too_large("transaction", LARGEST_REQUEST_BYTES)
        return Operation(tuple(arguments), True, self._take_results)

    def finish(self) -> Plan[bool]:
        """Executes `commit`, and returns its result. Omits the guards if the cluster lacks them."""
        if (commit := self.commit()) is None:
            return True
        try:
            return bool((yield commit))
        except CommandError as error:
            _, is_not_pending, reason = str(error).partition("NOTPENDING ")
            if is_not_pending:
                raise NotPendingError(f"nothing was written, because {reason}") from None
            if not str(error).startswith(_LACKS_PENDING):
                raise
        except OutcomeUnknownError as error:
            # An earlier attempt got no reply, and the level may have been raised meanwhile. But
            # that attempt is fenced before any read, and would have acknowledged the entry.
            if _LACKS_PENDING not in str(error) or not (yield from self._is_still_pending()):
                raise
        self._guards = []
        return (yield from self.finish())

    def _is_still_pending(self) -> Plan[bool]:
        """Whether the first entry that the run acknowledges is certainly pending."""
        _, key, group, entry_id, *_ = self._guards[0]
        start = entry_id if b"-" in entry_id else entry_id + b"-0"
        arguments = b"XPENDING", key, group, start, start, b"1"
        try:
            return bool((yield Operation(arguments, False, bool)))
        except ClerkError:
            return False

    def _if_unchanged(self) -> list[bytes]:
        """Returns the start of `QUORATE.EXEC`, which lists the keys that must be unchanged."""
        arguments = [b"QUORATE.EXEC", b"%d" % (len(self._readings) + len(self._watched))]
        for key, reading in self._readings.items():
            arguments += [b"%d" % reading.index, b"%d" % (reading.value is not None), key]
        for key, types in self._watched.items():
            arguments += [b"%d" % types.index, b"%d" % (types.names[key] != _MISSING), key]
        return arguments

    def _take_results(self, reply: ReceivedReply) -> bool:
        if reply is None:
            return False
        if not isinstance(reply, list) or len(reply) != len(self._guards) + len(self._commands):
            raise UnexpectedReplyError("expected nil or the replies to the writes")
        reply = reply[len(self._guards) :]
        failed = [
            (command, each)
            for command, each in zip(self._commands, reply, strict=True)
            if isinstance(each, ErrorReply)
        ]
        if len(failed) == len(reply):
            raise error_of(failed[0][1])
        for change in self._changes:
            if not isinstance(reply[change.position], ErrorReply):
                change.results[:] = [change.operation.result_of(reply[change.position])]
        if failed:
            (name, key, *_), error = failed[0]
            raise PartlyExecutedError(
                f"{len(failed)} of {len(reply)} writes failed, and the others were executed; "
                f"the first is {name.decode()} of {key!r}: {error}"
            )
        return True

    def check(self) -> Operation[bool] | None:
        """Returns the operation that validates a run without writes; None if none is needed.

        Its result is whether the keys are unchanged. If the run read only strings, the operation
        reads them again and compares the values.
        """
        self._has_ended = True
        if self._watched:  # without commands, `QUORATE.EXEC` can be retried like a read
            return Operation(tuple(self._if_unchanged()), False, _is_unchanged)
        if len({reading.index for reading in self._readings.values()}) < 2:
            return None
        values = [reading.value for reading in self._readings.values()]
        return Operation((b"QUORATE.READ", *self._readings), False, partial(_are_equal, values))


def read(key: bytes) -> Operation[Reading]:
    """Reads a key for a transaction."""
    return Operation((b"QUORATE.READ", key), False, _reading)


def _reading(reply: ReceivedReply) -> Reading:
    match reply:
        case [int(index), [value]]:
            return Reading(index, value_or_none(value))
    raise UnexpectedReplyError("expected an index and a value")


def _are_equal(values: list[bytes | None], reply: ReceivedReply) -> bool:
    match reply:
        case [int(), [*found]]:
            return found == values
    raise UnexpectedReplyError("expected an index and values")


def _is_unchanged(reply: ReceivedReply) -> bool:
    if reply not in (None, []):
        raise UnexpectedReplyError("expected nil or an empty array")
    return reply is not None


def read_types(keys: Sequence[bytes]) -> Operation[KeyTypes]:
    """Reads the types of keys for a transaction."""
    return Operation((b"QUORATE.TYPE", *keys), False, partial(_types, keys))


def _types(keys: Sequence[bytes], reply: ReceivedReply) -> KeyTypes:
    match reply:
        case [int(index), list(names)] if len(names) == len(keys):
            return KeyTypes(index, dict(zip(keys, strings(names), strict=True)))
    raise UnexpectedReplyError("expected an index and types")


def _check_type(key: bytes, found: bytes, needed: bytes) -> None:
    if found not in {needed, _MISSING}:
        raise CommandError(f"WRONGTYPE {key!r} holds a {found.decode()}, not a {needed.decode()}")
