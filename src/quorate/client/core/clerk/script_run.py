"""The operation that runs a Lua script.

It is a transaction of one command. So an error of the script comes inside an array, and is never
mistaken for an error of the session, whatever its code.
"""

from collections.abc import Iterable
from typing import TypeAlias

from quorate.client.core.clerk.arguments import encode, encode_float, encode_integer, too_large
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.replies import UnexpectedReplyError
from quorate.client.core.errors import ScriptError
from quorate.protocol.replies import ErrorReply
from quorate.wire.resp_client import ReceivedReply
from quorate.wire.resp_limits import LARGEST_REQUEST_BYTES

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
    """Returns the transaction that carries a call of `EVAL` or `EVALSHA`."""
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
