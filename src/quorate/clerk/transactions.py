"""One run of a transaction: what was read, and what is to be written if that has not changed.

Reads go to the servers at once, and note the log entry as of which each value is known. Writes are
only collected. A single command at the end names the keys that were read and has all writes. The
servers execute it at one instant, or not at all if one of those keys has changed; then the
transaction runs again from the start.

While it runs, it may read values of different instants, which never existed together. So its result
counts only if everything that was read belongs to one instant, also if nothing is written, and even
if the result is an exception.
"""

from functools import partial

import msgspec

from quorate.clerk.arguments import encode
from quorate.clerk.errors import CommandError
from quorate.clerk.operations import (
    Operation,
    UnexpectedReplyError,
    set_command,
    value_or_none,
)
from quorate.kv.replies import ErrorReply
from quorate.wire.resp_client import ReceivedReply
from quorate.wire.resp_limits import LARGEST_REQUEST_BYTES


class Reading(msgspec.Struct, frozen=True):
    """What a key held.

    Attributes:
        index: the log entry as of which this is known.
        value: None if there was no such key.
    """

    index: int
    value: bytes | None


class _Write(msgspec.Struct, frozen=True):
    value: bytes | None  # None if the key is deleted
    command: tuple[bytes, ...]


class TransactionRun:
    """The reads and writes of one run. Keys are given as they are sent."""

    def __init__(self) -> None:
        self._readings: dict[bytes, Reading] = {}
        self._writes: dict[bytes, _Write] = {}  # only the last one of each key matters

    def knows(self, key: bytes) -> bool:
        """Whether the run has read or written a key."""
        return key in self._writes or key in self._readings

    def value_of(self, key: bytes) -> bytes | None:
        """Returns the value of a key that the run `knows`."""
        return (self._writes.get(key) or self._readings[key]).value

    def add_reading(self, key: bytes, reading: Reading) -> None:
        """Notes what a key held; of two readings at a time, the first one counts."""
        self._readings.setdefault(key, reading)

    def put(self, key: bytes | str, value: bytes | str, ttl: float | None) -> None:
        command = set_command(key, value, ttl)
        self._writes[command[1]] = _Write(command[2], command)

    def delete(self, key: bytes | str) -> None:
        encoded = encode("key", key)
        self._writes[encoded] = _Write(None, (b"DEL", encoded))

    def commit(self) -> Operation[bool] | None:
        """Returns the operation that ends a successful run; None if there is nothing left to do.

        It results in whether the run counts. If not, nothing was written.

        Raises:
            CommandError: no server would read so large a command.
        """
        if not self._writes:
            return self.check()
        arguments = [b"QUORATE.EXEC", b"%d" % len(self._readings)]
        for key, reading in self._readings.items():
            arguments += [b"%d" % reading.index, b"%d" % (reading.value is not None), key]
        for write in self._writes.values():
            arguments += [b"%d" % len(write.command), *write.command]
        if sum(map(len, arguments)) > LARGEST_REQUEST_BYTES:
            raise CommandError(
                f"ERR transaction exceeds what servers read ({LARGEST_REQUEST_BYTES} bytes)"
            )
        return Operation(tuple(arguments), True, _is_committed)

    def check(self) -> Operation[bool] | None:
        """Returns the operation that ends a run without writes; None if there is none needed.

        It reads all keys again, and results in whether they still have the same values.
        """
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


def _is_committed(reply: ReceivedReply) -> bool:
    if reply is None:
        return False
    # The servers check all commands before they execute one, so none of them fails alone.
    if isinstance(reply, list) and not any(isinstance(each, ErrorReply) for each in reply):
        return True
    raise UnexpectedReplyError("expected nil or the replies to the writes")
