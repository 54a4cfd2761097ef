"""Builds a Clerk's operations, such as `put`, `append` and `get`.

An `Operation` pairs a command with a function that converts its reply into the caller's result. The
functions here send nothing: their docstrings describe what happens when `Clerk` or `AsyncClerk`
executes the operation. The operations of transactions are in `transactions`.
"""

import re
from collections.abc import Callable, Generator, Iterable
from typing import Any, NamedTuple

import msgspec

from quorate.client.core.clerk.arguments import (
    encode,
    encode_float,
    encode_integer,
    encode_ttl,
    too_large,
)
from quorate.client.core.clerk.replies import (
    UnexpectedReplyError,
    check_ok,
    integer,
    is_positive,
    seconds_left,
    strings,
    value_or_none,
)
from quorate.client.core.errors import ScriptError
from quorate.protocol.replies import ErrorReply
from quorate.wire.resp_client import ReceivedReply
from quorate.wire.resp_limits import LARGEST_REQUEST_BYTES

_SCANNED_KEYS = b"1000"
"""The maximum number of keys that a node examines in one scan request."""
_find_special_characters = re.compile(rb"[*?\[\]\\]")


class TransactionBasis(msgspec.Struct):
    """Ties all operations in one run of a transaction to the cluster that the run read from.

    Attributes:
        generation: the Clerk's `ClusterPin.generation` at the time of the run's reads; None before
            the first read.
    """

    generation: int | None = None


class Operation[Result](msgspec.Struct, frozen=True):
    """One command for the nodes.

    Attributes:
        arguments: the command's name and its arguments.
        is_write: whether it is sent in a session, to be executed at most once.
        result_of: converts a reply that is not an error into the caller's result. Raises
            `UnexpectedReplyError` if the command never has such a reply, and a `ClerkError` if the
            reply holds a failure.
        keys: the keys of an operation on collections, which a transaction watches.
        type_name: the type that each of these keys must have if it exists.
        is_script: whether it runs a script, so that a limit raises `ScriptError`.
        basis: the basis of its transaction, if it belongs to one.
        waits: whether it is a blocking command, which needs a connection of its own.
        keeps_lease: whether a lease depends on it, so that overload must not delay or reject it.
    """

    arguments: tuple[bytes, ...]
    is_write: bool
    result_of: Callable[[ReceivedReply], Result]
    keys: tuple[bytes, ...] = ()
    type_name: bytes = b""
    is_script: bool = False
    basis: TransactionBasis | None = None
    waits: bool = False
    keeps_lease: bool = False


type Plan[Result] = Generator[Operation[Any], Any, Result]
"""A generator that yields operations, and receives the result or `ClerkError` of each."""


def put(key: bytes | str, value: bytes | str, ttl: float | None = None) -> Operation[None]:
    """Sets `key` to `value`; with `ttl`, the key expires after that many seconds."""
    return Operation(set_command(key, value, ttl), True, check_ok)


def set_command(key: bytes | str, value: bytes | str, ttl: float | None) -> tuple[bytes, ...]:
    """Returns the `SET` command that `put` sends."""
    expiry = () if ttl is None else (b"PX", encode_ttl(ttl))
    return (b"SET", encode("key", key), encode("value", value), *expiry)


def compare_and_set(
    key: bytes | str, expected: bytes | str | None, value: bytes | str, ttl: float | None = None
) -> Operation[bool]:
    """Like `put`, but only if `key` has the value `expected`. None expects a missing key.

    The result is whether the value was set.
    """
    condition = (b"NX",) if expected is None else (b"IFEQ", encode("expected", expected))
    return Operation((*set_command(key, value, ttl), *condition), True, _is_ok)


def append(key: bytes | str, arg: bytes | str) -> Operation[int]:
    """Appends `arg` to the value of `key`, or creates the key. The result is the new length."""
    return Operation((b"APPEND", encode("key", key), encode("arg", arg)), True, integer)


def increment(key: bytes | str, by: int = 1) -> Operation[int]:
    """Adds `by` to the integer in `key`, or to 0 if the key is missing. The result is the sum."""
    return Operation((b"INCRBY", encode("key", key), encode_integer("by", by)), True, integer)


def delete(key: bytes | str) -> Operation[bool]:
    """Deletes `key`. The result is whether the key existed."""
    return Operation((b"DEL", encode("key", key)), True, is_positive)


def expire(key: bytes | str, ttl: float | None) -> Operation[bool]:
    """Makes `key` expire after `ttl` seconds. The result is whether the key exists.

    If `ttl` is None, removes the expiry instead, and the result is whether the key had one.
    """
    if ttl is None:
        return Operation((b"PERSIST", encode("key", key)), True, is_positive)
    return Operation((b"PEXPIRE", encode("key", key), encode_ttl(ttl)), True, is_positive)


def get(key: bytes | str) -> Operation[bytes]:
    """Reads the value of `key`, empty if there is no such key."""
    return Operation((b"GET", encode("key", key)), False, _value_or_empty)


def get_or_none(key: bytes | str) -> Operation[bytes | None]:
    """Reads the value of `key`, None if there is no such key."""
    return Operation((b"GET", encode("key", key)), False, value_or_none)


def exists(key: bytes | str) -> Operation[bool]:
    """Reads whether `key` exists."""
    return Operation((b"EXISTS", encode("key", key)), False, is_positive)


def time_to_live(key: bytes | str) -> Operation[float | None]:
    """Reads the seconds until `key` expires: None if never, 0.0 if there is no such key."""
    return Operation((b"PTTL", encode("key", key)), False, seconds_left)


def publish(channel: bytes | str, data: bytes | str) -> Operation[int]:
    """Publishes a message to `channel`. The result is the number of subscribers."""
    return Operation((b"PUBLISH", encode("channel", channel), encode("data", data)), True, integer)


# --------------------------------------------------------------------- scans


class ScanPage[Result](NamedTuple):
    """One page of the keys or members that a scan finds.

    Attributes:
        items: the items on this page. They appear on no other page.
        following: the operation that fetches the next page; None after the last page.
    """

    items: list[Result]
    following: Operation[ScanPage[Result]] | None


def scan(prefix: bytes | str) -> Operation[ScanPage[bytes]]:
    """Starts a scan for all keys that start with `prefix`."""
    return in_pages(Operation((b"SCAN",), False, strings), prefix)


def in_pages[Result](
    command: Operation[list[Result]], prefix: bytes | str
) -> Operation[ScanPage[Result]]:
    """Returns the operation that fetches the first page of a scan.

    Args:
        command: supplies the arguments before the cursor, and converts the items of each page.
        prefix: the prefix of the keys or members to find.
    """
    encoded = encode("prefix", prefix)
    pattern = _find_special_characters.sub(rb"\\\g<0>", encoded) + b"*"
    condition = (b"MATCH", pattern) if encoded else ()

    def page_from(cursor: bytes) -> Operation[ScanPage[Result]]:
        # The cursor is a position in an order that never changes, so no item comes twice.
        arguments = (*command.arguments, cursor, *condition, b"COUNT", _SCANNED_KEYS)
        return Operation(arguments, False, convert, command.keys, command.type_name)

    def convert(reply: ReceivedReply) -> ScanPage[Result]:
        match reply:
            case [bytes(cursor), items]:
                following = None if cursor == b"0" else page_from(cursor)
                return ScanPage(command.result_of(items), following)
        raise UnexpectedReplyError("expected a cursor and items")

    return page_from(b"0")


# --------------------------------------------------------------------- replies


def _value_or_empty(reply: ReceivedReply) -> bytes:
    return value_or_none(reply) or b""


def _is_ok(reply: ReceivedReply) -> bool:
    if reply is None:
        return False
    check_ok(reply)
    return True


type ScriptResult = bytes | int | list[ScriptResult] | None


def run_script(
    source: bytes | str, keys: Iterable[bytes | str], arguments: Iterable[bytes | str | float]
) -> Operation[ScriptResult]:
    """Runs a script with these `KEYS` and `ARGV`."""
    if isinstance(keys, bytes | str) or isinstance(arguments, bytes | str):
        raise TypeError("keys and arguments must be lists, not single strings")
    names = [encode("key", key) for key in keys]
    call = [
        b"EVAL",
        encode("source", source),
        b"%d" % len(names),
        *names,
        *map(_encode_argument, arguments),
    ]
    if sum(map(len, call)) > LARGEST_REQUEST_BYTES:
        raise too_large("script", LARGEST_REQUEST_BYTES)
    return Operation(script_command(call), True, _only_result, is_script=True)


def script_command(call: list[bytes]) -> tuple[bytes, ...]:
    """Wraps an `EVAL` or `EVALSHA` command in a transaction.

    A script error then arrives inside an array, so it cannot be mistaken for a session error.
    """
    return (b"QUORATE.EXEC", b"0", b"%d" % len(call), *call)


def script_reply(reply: ReceivedReply) -> ReceivedReply:
    """Returns the script's own reply or error from the reply to `script_command`."""
    if not isinstance(reply, list) or len(reply) != 1:
        raise UnexpectedReplyError("expected the reply to one script")
    return reply[0]


def _encode_argument(argument: bytes | str | float) -> bytes:
    if isinstance(argument, int):
        return encode_integer("argument", argument)
    if isinstance(argument, float):
        return encode_float("argument", argument)
    return encode("argument", argument)


def _only_result(reply: ReceivedReply) -> ScriptResult:
    return _result(script_reply(reply))


def _result(reply: ReceivedReply) -> ScriptResult:
    if isinstance(reply, ErrorReply):
        raise ScriptError(str(reply))
    if isinstance(reply, float | dict):
        raise UnexpectedReplyError("expected a reply of RESP2")
    return [_result(each) for each in reply] if isinstance(reply, list) else reply
