"""Encodes and decodes the writes in the log, at every feature level.

This module also finds the sources, such as lists, from which an `Attempt` tries to take an element.
An `Attempt` is a blocking command, such as `BLPOP`, that is executed without waiting.
"""

from itertools import chain
from typing import Final, get_args

import msgspec

from quorate.kv.acl.user_changes import UserChange
from quorate.kv.acl.users import ANONYMOUS, DEFAULT_ID
from quorate.kv.catalogue import COMMANDS
from quorate.kv.definitions.definition import Command
from quorate.kv.definitions.demand import Probe
from quorate.kv.errors import RefusedError
from quorate.kv.formats import short_writes
from quorate.kv.formats.argument_decoding import decode_arguments
from quorate.kv.formats.entries import (
    Attempt,
    BlockingWrite,
    LoggedCommand,
    LoggedTransaction,
    LongCommand,
    LongTransaction,
    SettingsChange,
    Upkeep,
    encode_request,
)
from quorate.kv.formats.short_writes import Append, Delete, Put, ShortWrite
from quorate.kv.formats.subscriptions import SubscriberChange
from quorate.protocol.levels import Since
from quorate.protocol.replies import ErrorReply
from quorate.slices import in_parts

_OtherWrite = ShortWrite | BlockingWrite | UserChange | SettingsChange | Upkeep | SubscriberChange
AnyWrite = LoggedCommand | LoggedTransaction | LongTransaction | _OtherWrite
WITHOUT_DATA: Final = get_args(UserChange | SettingsChange | Upkeep | SubscriberChange)
"""The write types that add no keys, and therefore trigger no eviction."""

decode_write: Final = msgspec.msgpack.Decoder(
    LoggedCommand | LoggedTransaction | _OtherWrite
).decode
_decode_long: Final = msgspec.msgpack.Decoder(LongCommand | LongTransaction | _OtherWrite).decode

TOO_LATE: Final = ErrorReply(
    "NOTEXECUTED", "it did not reach a log in time, and will never be executed"
)
"""The reply to an `Attempt` after its deadline."""


def decode_long_write(encoded: bytes) -> AnyWrite:
    """Does what `decode_write` does, with pause points. The calls of a transaction stay encoded."""
    write: AnyWrite | LongCommand = _decode_long(encoded)
    if isinstance(write, LongCommand):
        return LoggedCommand(write.database, write.user, decode_arguments(write.encoded_arguments))
    return write


def is_set_with_options(arguments: list[bytes]) -> bool:
    return len(arguments) > 3 and arguments[0] == b"SET"


def encode_write(command: Command, arguments: list[bytes], database: int, user: str) -> bytes:
    """Encodes a call of a command, by the user with this id."""
    if (
        command.level >= Since.LOGGED_COMMANDS
        or database > 0
        or user
        or is_set_with_options(arguments)
    ):
        return encode_request(LoggedCommand(database, user, arguments))
    # The encoding must be the same at every level. A client may retry a write after the level was
    # raised, and its session recognizes the write by these bytes.
    if arguments[0] == b"SET":  # by far the most frequent
        return encode_request(Put(arguments[1], arguments[2]))
    return short_writes.encode_command(arguments)


def as_request(write: ShortWrite) -> LoggedCommand:
    """Expands a short write into the command that its client sent."""
    if type(write) is Put:
        arguments = [b"SET", write.key, write.value]
    elif type(write) is Append:
        arguments = [b"APPEND", write.key, write.arg]
    elif type(write) is Delete:
        arguments = [b"DEL", *write.keys]
    else:
        arguments = [b"MSET"]
        for pairs in in_parts(write.pairs):
            arguments += chain.from_iterable(pairs)
    return LoggedCommand(0, ANONYMOUS, arguments)


def other_encoding(encoded: bytes) -> bytes:
    """Re-encodes a write by the `default` user as anonymous, and vice versa.

    Before level 4 all writes are anonymous, and a client may retry one after the level was raised.
    """
    write = decode_write(encoded)
    if isinstance(write, Attempt):
        return encoded  # attempts do not exist at the levels without users
    if not isinstance(write, (LoggedCommand, LoggedTransaction)):
        write = as_request(write)
    user = ANONYMOUS if write.user else DEFAULT_ID
    if isinstance(write, LoggedTransaction):
        return encode_request(LoggedTransaction(user, write.watched, write.calls))
    return encode_write(COMMANDS[write.arguments[0]], write.arguments, write.database, user)


def sources_of(call: list[bytes]) -> tuple[Probe, ...]:
    """Returns the sources an attempt competes for; empty if the call is invalid or never blocks."""
    command = COMMANDS.get(call[0]) if call else None
    if command is None or command.waits_for is None:
        return ()
    try:
        command.syntax.check_length(call)
        demand = command.waits_for(call)
    except RefusedError:
        return ()
    return () if demand is None else demand.sources
