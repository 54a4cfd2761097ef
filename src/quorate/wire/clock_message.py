"""The messages with which one node reads another node's clock.

The answer uses the same connection as the question, and echoes the time at which the question was
sent. That gives the asking node an upper bound on the answer's age, whatever delayed it.

The same messages carry what a leader needs to raise the feature level (`admin.automatic_raise`).
Release 0.8.0 ignores those fields, and does not send them.
"""

from typing import Annotated

import msgspec

from quorate.codec.errors import DECODER_ERRORS, DecodeError
from quorate.codec.peer import MAX_TIME_MS
from quorate.protocol.status import GracePeriod, NodeStatus

_Time = Annotated[int, msgspec.Meta(ge=0, le=MAX_TIME_MS)]


class ClockQuestion(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Asks for the receiver's wall clock. `asked_at` is the `now` of the sender."""

    asked_at: _Time
    wants_status: bool = False


class ClockAnswer(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The answer to `ClockQuestion`.

    Attributes:
        asked_at: copied from the question.
        clock_ms: the answering node's wall clock, in milliseconds since 1970.
        date_ms: the cluster's Unix time, if that node leads and knows it; else 0.
        grace_period: how long that node delays the next level; None if it offers none.
        status: that node's status, if the question asked for it.
    """

    asked_at: _Time
    clock_ms: _Time
    date_ms: _Time
    grace_period: GracePeriod | None = None
    status: NodeStatus | None = None


ClockMessage = ClockQuestion | ClockAnswer

encode_clock_message = msgspec.msgpack.Encoder().encode
_decoder: msgspec.msgpack.Decoder[ClockMessage] = msgspec.msgpack.Decoder(ClockMessage)


def decode_clock_message(body: bytes) -> ClockMessage:
    """Decodes the body of a frame, or raises `DecodeError`."""
    try:
        return _decoder.decode(body)
    except DECODER_ERRORS as error:
        raise DecodeError(f"not a message about clocks: {error}") from error
