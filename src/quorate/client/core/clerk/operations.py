"""The operations of a Clerk: the command that each sends, and the result that its reply becomes.

`Clerk` and `AsyncClerk` both use these; `transactions` has the operations of a transaction.
"""

import re
from collections.abc import Callable, Generator, Iterable
from typing import Any, Generic, NamedTuple, TypeAlias, TypeVar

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

Result = TypeVar("Result")

_SCANNED_KEYS = b"1000"
"""A node looks at no more keys at a time."""
_find_special_characters = re.compile(rb"[*?\[\]\\]")


class TransactionBasis(msgspec.Struct):
    """Shared by the operations of one run of a transaction, which is valid in only one cluster.

    Attributes:
        generation: the Clerk's `ClusterPin.generation` at the run's reads; None before them.
    """

    generation: int | None = None


class Operation(msgspec.Struct, Generic[Result], frozen=True):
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
    """

    arguments: tuple[bytes, ...]
    is_write: bool
    result_of: Callable[[ReceivedReply], Result]
    keys: tuple[bytes, ...] = ()
    type_name: bytes = b""
    is_script: bool = False
    basis: TransactionBasis | None = None
    waits: bool = False


Plan: TypeAlias = Generator[Operation[Any], Any, Result]
"""Yields operations, and gets the result or the `ClerkError` of each."""


def put(key: bytes | str, value: bytes | str, ttl: float | None = None) -> Operation[None]:
    """Sets `key` to `value`; with `ttl`, the key expires after that many seconds."""
    return Operation(set_command(key, value, ttl), True, check_ok)


def set_command(key: bytes | str, value: bytes | str, ttl: float | None) -> tuple[bytes, ...]:
    """Returns the command of `put`."""
    expiry = () if ttl is None else (b"PX", encode_ttl(ttl))
    return (b"SET", encode("key", key), encode("value", value), *expiry)


def compare_and_set(
    key: bytes | str, expected: bytes | str | None, value: bytes | str, ttl: float | None = None
) -> Operation[bool]:
    """Like `put`, if `key` has the expected value, or if None is expected and `key` is missing.

    Results in whether the value was set.
    """
    condition = (b"NX",) if expected is None else (b"IFEQ", encode("expected", expected))
    return Operation((*set_command(key, value, ttl), *condition), True, _is_ok)


def append(key: bytes | str, arg: bytes | str) -> Operation[int]:
    """Appends `arg` to the value of `key`, or creates the key; results in the new length."""
    return Operation((b"APPEND", encode("key", key), encode("arg", arg)), True, integer)


def increment(key: bytes | str, by: int = 1) -> Operation[int]:
    """Adds `by` to the integer in `key`, or to 0 if there is no such key; results in the sum."""
    return Operation((b"INCRBY", encode("key", key), encode_integer("by", by)), True, integer)


def delete(key: bytes | str) -> Operation[bool]:
    """Deletes `key`; results in whether it existed."""
    return Operation((b"DEL", encode("key", key)), True, is_positive)


def expire(key: bytes | str, ttl: float | None) -> Operation[bool]:
    """Makes `key` expire after `ttl` seconds; results in whether it exists.

    With None, the key does not expire any more, and the result is whether it would have.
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
    """Reads in how many seconds `key` expires: None for never, 0.0 if there is no such key."""
    return Operation((b"PTTL", encode("key", key)), False, seconds_left)


def publish(channel: bytes | str, data: bytes | str) -> Operation[int]:
    """Sends a message to the subscribers of `channel`; results in their number."""
    return Operation((b"PUBLISH", encode("channel", channel), encode("data", data)), True, integer)


# --------------------------------------------------------------------- scans


class ScanStep(NamedTuple, Generic[Result]):
    """Some of the keys or members that a scan finds.

    Attributes:
        items: the items of this step, which appear in no other.
        following: the next step; None at the end.
    """

    items: list[Result]
    following: "Operation[ScanStep[Result]] | None"


def scan(prefix: bytes | str) -> Operation[ScanStep[bytes]]:
    """Begins to look for all keys that begin with `prefix`."""
    return in_steps(Operation((b"SCAN",), False, strings), prefix)


def in_steps(command: Operation[list[Result]], prefix: bytes | str) -> Operation[ScanStep[Result]]:
    """Returns the first step of a scan.

    Args:
        command: the arguments before the cursor, and the conversion of the items of a step.
        prefix: the prefix of the keys or members to find.
    """
    encoded = encode("prefix", prefix)
    pattern = _find_special_characters.sub(rb"\\\g<0>", encoded) + b"*"
    condition = (b"MATCH", pattern) if encoded else ()

    def step_from(cursor: bytes) -> Operation[ScanStep[Result]]:
        # The cursor is a position in an order that never changes, so no item comes twice.
        arguments = (*command.arguments, cursor, *condition, b"COUNT", _SCANNED_KEYS)
        return Operation(arguments, False, convert, command.keys, command.type_name)

    def convert(reply: ReceivedReply) -> ScanStep[Result]:
        match reply:
            case [bytes(cursor), items]:
                following = None if cursor == b"0" else step_from(cursor)
                return ScanStep(command.result_of(items), following)
        raise UnexpectedReplyError("expected a cursor and items")

    return step_from(b"0")


# --------------------------------------------------------------------- replies


def _value_or_empty(reply: ReceivedReply) -> bytes:
    return value_or_none(reply) or b""


def _is_ok(reply: ReceivedReply) -> bool:
    if reply is None:
        return False
    check_ok(reply)
    return True


ScriptResult: TypeAlias = "bytes | int | list[ScriptResult] | None"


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
    """Returns the transaction that carries a call of `EVAL` or `EVALSHA`.

    So an error of the script comes inside an array, and is never mistaken for one of the session.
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
