"""The reply to a command or query: a result, an exception, or the reason why there is neither."""

import zlib
from collections import OrderedDict
from typing import Any

import msgspec

from quorate.classes.errors import ResultLostError, UnstorableError, VersionNotInForceError
from quorate.classes.exceptions import (
    ExceptionOrigin,
    StoredException,
    origin_of,
    rebuild_exception,
    store_exception,
)
from quorate.classes.values.codec import ValueCodec
from quorate.replica.state_machine import IncompatibleClassError

MAX_RESULT_BYTES = 1024 * 1024
"""The limit on the reply to a command, which every node stores until the caller has it."""
MAX_ORIGINS = 4096
"""For how many of the latest exceptions a node remembers where they were raised."""

_RESULT, _EXCEPTION, _LOST, _NOT_IN_FORCE = b"=", b"!", b"?", b"<"  # the first byte of a reply

DROPPED_REPLY = _LOST + b"the command was executed, but its result has been evicted"

_exception_decoder = msgspec.msgpack.Decoder(tuple[str, int, StoredException])


class ReplyCodec:
    """Encodes the replies of one node, and turns them into results and exceptions."""

    def __init__(self, codec: ValueCodec) -> None:
        self._codec = codec
        self._none = _RESULT + codec.encode(None)  # the most common reply
        self._origins: OrderedDict[int, ExceptionOrigin] = OrderedDict()  # by `hash` of the reply

    def of_result(self, name: str, result: object, version: int) -> bytes:
        if result is None:
            return self._none
        try:
            return _RESULT + self._codec.encode(result, "its result", version=version)
        except UnstorableError as error:
            return _LOST + f"{name} was executed, but {error}".encode(errors="replace")

    def of_exception(self, name: str, error: BaseException, call: bytes, version: int) -> bytes:
        """Encodes an exception. The checksum of the call keeps apart the origins of equal ones."""
        stored = store_exception(error, self._codec, version)
        reply = _EXCEPTION + msgspec.msgpack.encode((name, zlib.crc32(call), stored))
        self._origins[hash(reply)] = origin_of(error)
        self._origins.move_to_end(hash(reply))
        if len(self._origins) > MAX_ORIGINS:
            self._origins.popitem(last=False)
        return reply

    def lacks_origin(self, reply: bytes) -> bool:
        """Whether the reply is an exception that this node has not seen being raised."""
        return reply[:1] == _EXCEPTION and hash(reply) not in self._origins

    def result_of(self, reply: bytes) -> Any:  # noqa: ANN401 - the caller knows the type
        """Returns a new copy of the result, or raises the exception."""
        if reply == self._none:
            return None
        tag, body = reply[:1], reply[1:]
        if tag == _LOST:
            raise ResultLostError(body.decode())
        if tag == _NOT_IN_FORCE:
            raise VersionNotInForceError(body.decode())
        try:
            if tag == _RESULT:
                return self._codec.decode(body)
            error = self._rebuild(reply)
        except IncompatibleClassError as unknown:  # the reply has come with a snapshot
            raise ResultLostError(f"the command was executed, but {unknown}") from None
        raise error

    def _rebuild(self, reply: bytes) -> Exception:
        name, _, stored = _exception_decoder.decode(reply[1:])
        origin = self._origins.get(hash(reply))
        error = rebuild_exception(stored, origin, self._codec)
        note = origin.note() if origin and origin.frames else f"Raised in {name}()."
        vars(error).setdefault("__notes__", []).append(note)  # `add_note` fails if it is frozen
        return error


def refusal(error: VersionNotInForceError) -> bytes:
    """Returns the reply to a call that was not executed because of its version."""
    return _NOT_IN_FORCE + str(error).encode()


def limited(name: str, reply: bytes) -> bytes:
    """Replaces the reply to a command if it is too large to be stored."""
    if len(reply) <= MAX_RESULT_BYTES:
        return reply
    outcome = "result" if reply[:1] == _RESULT else "exception"
    text = f"{name} was executed, but its {outcome} has more than {MAX_RESULT_BYTES} bytes"
    return _LOST + f"{text}: fetch large results with a query".encode()
