"""Incrementally encodes transactions, and writes with very many arguments, for the log.

The output is identical to that of `entries.encode_request`. A short transaction that arrives in one
socket read is encoded in a single pass at its end. In any other transaction, each call is encoded
as it arrives, so the queued calls use little memory and `EXEC` takes little time.
"""

from typing import Final

import msgspec
from mypy_extensions import mypyc_attr

from quorate.kv.definitions.definition import Command
from quorate.kv.formats.entries import LoggedCommand, LoggedTransaction, Watched, encode_request
from quorate.kv.reads import Query, TransactionQuery
from quorate.kv.transactions import TRANSACTED
from quorate.node.calls.requests import EMPTY_QUERY, Read, Write
from quorate.node.calls.sizes import (
    MAX_MEASURED_KEYS,
    PART_ARGUMENTS,
    answered_keys,
    estimate_of_keys,
)
from quorate.slices import in_parts

_MAX_COST_KEYS: Final = 256
"""The most cost keys kept. With this many potentially slow calls, a write is slow anyway."""
_QUICK_READ_BYTES: Final = 4096
"""A read-only transaction larger than this runs in slices."""

_SHORT_ARRAY_HEADERS: Final = [bytes([0x90 + length]) for length in range(16)]
_encoder: Final = msgspec.msgpack.Encoder()
_encode_into: Final = _encoder.encode_into


@mypyc_attr(free_list_len=1)
class EncodedCalls:
    """Collects and encodes the calls of a transaction."""

    def __init__(self) -> None:
        self.count = 0
        self.has_write = False
        self._may_take_long = False
        self._encoded = bytearray()
        self._deferred: list[tuple[int, list[bytes]]] = []  # the calls after the encoded ones
        self._first_database = 0
        self._cost_keys: list[int] = []
        self._answered: dict[int, list[bytes]] = {}  # keys by database
        self._answered_count = 0
        self._answered_bytes = 0

    @property
    def encoded_bytes(self) -> int:
        self._encode_deferred()
        return len(self._encoded)

    @property
    def kept_bytes(self) -> int:
        """About how much memory the calls take."""
        return self.encoded_bytes + self._answered_bytes

    def add(self, database: int, arguments: list[bytes]) -> None:
        """Adds a validated call."""
        self._encode_deferred()
        if len(arguments) <= PART_ARGUMENTS:
            _encode_into((database, arguments), self._encoded, -1)
        else:
            self._encoded += _encoder.encode((database, []))[:-1]
            _append_arguments(self._encoded, arguments)
        self._note(database, TRANSACTED[arguments[0]], arguments)

    def defer(self, database: int, command: Command, arguments: list[bytes]) -> None:
        """Adds a short call, but encodes it only when the encoding or its size is needed."""
        self._deferred.append((database, arguments))
        self._note(database, command, arguments)

    def _encode_deferred(self) -> None:
        if self._deferred:
            for call in self._deferred:
                _encode_into(call, self._encoded, -1)
            self._deferred.clear()

    def _note(self, database: int, command: Command, arguments: list[bytes]) -> None:
        if not self.count:
            self._first_database = database
        self.count += 1
        self.has_write |= command.writes(arguments)
        self._may_take_long |= command.may_take_long
        if command.may_take_long and len(self._cost_keys) < _MAX_COST_KEYS:
            self._cost_keys.extend(command.cost_keys(arguments))
        if self._answered_count < MAX_MEASURED_KEYS:
            for key in answered_keys(command, arguments):
                self._answered.setdefault(database, []).append(key)
                self._answered_count += 1
                self._answered_bytes += 48 + len(key)

    def write(self, user: str, watched: list[Watched]) -> Write:
        """Returns the transaction as a write. `returned` covers the first call's database."""
        first, answered = self._first_database, self._answered
        returned = estimate_of_keys(answered.get(first, []), first) if answered else None
        return Write(self._transaction(user, watched), returned, tuple(self._cost_keys))

    def read(
        self, user: str, watched: list[Watched], max_reply_bytes: int, *, touches: bool
    ) -> Read:
        """Returns the transaction as a read. All calls must be reads in one database."""
        encoded = self._transaction(user, watched)
        database = self._first_database
        arguments = [b"EXEC", *self._answered.get(database, [])]
        query = Query(
            EMPTY_QUERY.command, arguments, database, max_reply_bytes, user, touches=touches
        )
        may_take_long = self._may_take_long or len(encoded) > _QUICK_READ_BYTES
        return Read(TransactionQuery(query, encoded), may_take_long=may_take_long)

    def _transaction(self, user: str, watched: list[Watched]) -> bytes:
        if len(self._deferred) == self.count:
            return encode_request(LoggedTransaction(user, watched, self._deferred))
        self._encode_deferred()
        head = encode_request(LoggedTransaction(user, watched, []))[:-1]
        return b"".join([head, _array_header(self.count), self._encoded])

    def estimates_in_other_databases(self) -> list[Query]:
        """Returns the queries that estimate the replies from all databases except the first."""
        queries = [
            estimate_of_keys(keys, database)
            for database, keys in self._answered.items()
            if database != self._first_database
        ]
        return [query for query in queries if query is not None]


def encode_long_write(database: int, user: str, arguments: list[bytes]) -> bytes:
    """Encodes a `LoggedCommand` in parts."""
    encoded = bytearray(encode_request(LoggedCommand(database, user, []))[:-1])
    _append_arguments(encoded, arguments)
    return bytes(encoded)


def _append_arguments(encoded: bytearray, arguments: list[bytes]) -> None:
    encoded.extend(_array_header(len(arguments)))
    for part in in_parts(arguments, PART_ARGUMENTS):
        header = _array_header(len(part))
        encoded.extend(memoryview(_encoder.encode(part))[len(header) :])


def _array_header(length: int) -> bytes:
    """Returns a MessagePack array header."""
    if length < len(_SHORT_ARRAY_HEADERS):
        return _SHORT_ARRAY_HEADERS[length]
    if length < 2**16:
        return b"\xdc" + length.to_bytes(2, "big")
    return b"\xdd" + length.to_bytes(4, "big")
