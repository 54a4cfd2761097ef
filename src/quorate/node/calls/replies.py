"""Encodes the results of writes and session operations as RESP, and scans encoded replies.

The Clerk has an exception class for each error code; docs/reference/errors.md lists them.
"""

import re
from collections.abc import Callable, Iterator
from typing import Final

from quorate.codec.batch import (
    OpenedSession,
    OperationResult,
    Outcome,
    Refusal,
    RefusedSession,
    SubmissionOutcomes,
)
from quorate.kv.errors import MalformedError
from quorate.kv.formats.entries import DROPPED_REPLY, OK_REPLY, LoggedCommand, decode_reply
from quorate.kv.writes import decode_write
from quorate.protocol.late_replies import LATE, is_late
from quorate.protocol.overload import OVERLOADED, SLOW_WRITE
from quorate.protocol.replies import UNDONE
from quorate.protocol.status import ADOPTION_ADVICE, Quarantine
from quorate.replica.outcomes import Completed, Report
from quorate.wire.resp_patterns import SMALL_REPLIES, small_replies
from quorate.wire.resp_reply import (
    OK,
    RespVersion,
    encode_array,
    encode_error,
    encode_integer,
    encode_reply,
)

UNKNOWN = encode_error("UNKNOWN", "the outcome is unknown: it may have been executed, once")
NOT_EXECUTED = encode_error(
    "NOTEXECUTED", "it did not reach a log in time, and will never be executed"
)
NO_MAJORITY = encode_error("NOTEXECUTED", "this node cannot reach a majority: retry it")
WRITE_OVERLOADED = encode_error("NOTEXECUTED", OVERLOADED)
READ_OVERLOADED = encode_error("UNAVAILABLE", OVERLOADED)
"""Answers a read in the pipeline of a rejected write."""
BATCH_RETURNED = encode_error("WINDOW", f"{SLOW_WRITE} for the followers or for quick writes")
ONCE_RETURNED = encode_error("NOTEXECUTED", f"{SLOW_WRITE} for the followers: retry it")
"""`ONCE` has no option by which a client accepts `WINDOW`, so it gets a code that all retry."""
BEHIND_TOO_MUCH_WORK = encode_error(
    "NOTEXECUTED",
    "it may be slow, and an earlier command of its pipeline has reached max-work-ms",
)
REMOVED = encode_error("NOTLEADER", "this node was removed from the cluster: use another one")
QUARANTINED = encode_error(
    "NOTLEADER", "this node is quarantined, because it differs from the others: use another one"
)
READ_UNAVAILABLE = encode_error("UNAVAILABLE", "the read could not be confirmed in time")
_UNDONE = UNDONE.encode()
_ABORTED = b"-EXECABORT " + _UNDONE

EncodeReply = Callable[[bytes, RespVersion], bytes]
"""Converts a state machine reply into a client reply."""

_ONE_BYTE_INTEGERS: Final = 128
"""MessagePack encodes a non-negative integer below this as a single byte with that value."""
_SHORT_ARRAYS: Final = [b"\x92\x02" + bytes([0x90 + length]) for length in range(16)]
"""The encoded prefix of an `Answer` that contains an array, by array length."""
_ARRAY_START: Final = 3
_UNPAUSED_BYTES: Final = 128
"""A reply shorter than this has too few items for its decoding or encoding to pause."""

_REFUSALS = {
    Refusal.STALE: encode_error(
        "STALE", "this number is at or below the acknowledged ones and will not be executed"
    ),
    Refusal.SESSION_EXPIRED: encode_error(
        "SESSIONEXPIRED", "there is no such session; open a new one with QUORATE.SESSION"
    ),
    Refusal.BEYOND_WINDOW: encode_error(
        "WINDOW", "too many replies of this session are unacknowledged; raise <acked> first"
    ),
    Refusal.MISMATCH: encode_error(
        "MISMATCH", "this number was used for a different command in this session"
    ),
    Refusal.OUT_OF_ORDER: encode_error("NOTEXECUTED", "a write before this one is missing"),
    Refusal.TOO_MANY_SESSIONS: encode_error(
        "TOOMANYSESSIONS", "all sessions are in use; try again in a minute"
    ),
    Refusal.SUPERSEDED: encode_error("NOTEXECUTED", "a later session of this owner exists"),
    Refusal.POSTPONED: encode_error("NOTEXECUTED", "other writes have used up its entry"),
}


def encode_quarantined(quarantine: Quarantine, *, is_final: bool) -> bytes:
    """Returns the error of a quarantined node. After a final one, clients try no other node."""
    if not quarantine.awaits_adoption:
        return QUARANTINED
    text = f"this node is quarantined, because {quarantine.cause}: {ADOPTION_ADVICE}"
    return encode_error("DIVERGED" if is_final else "NOTLEADER", text)


def encode_not_leader(leader_address: str | None) -> bytes:
    """Encodes the error for a node that is not the leader and does not forward requests."""
    return encode_error("NOTLEADER", leader_address or "no leader is known")


def encode_write_reply(reply: bytes, version: RespVersion) -> bytes:
    """Turns the state machine's reply to a write into a reply to the client.

    The reply may come from another node. If it is malformed, the outcome is unknown.
    """
    if reply == OK_REPLY:
        return OK
    if len(reply) == 1 and reply[0] < _ONE_BYTE_INTEGERS:
        return encode_integer(reply[0])
    count = len(reply) - _ARRAY_START
    if 0 <= count < len(_SHORT_ARRAYS) and reply.startswith(_SHORT_ARRAYS[count]):
        items = reply[_ARRAY_START:]
        if items.isascii():  # all are one-byte integers, as after most transactions
            return encode_array([encode_integer(number) for number in items])
    try:
        decoded = decode_reply(reply)
    except MalformedError:
        return UNKNOWN
    return encode_reply(decoded, version)


def has_one_short_reply(report: Report) -> bool:
    """Whether a report holds a single write's reply, short enough to encode without pausing."""
    if type(report) is not Completed or type(result := report.result) is not SubmissionOutcomes:
        return False
    outcomes = result.outcomes
    if len(outcomes) != 1:
        return False
    reply = outcomes[0]
    return isinstance(reply, bytes) and len(reply) < _UNPAUSED_BYTES


def encode_outcome(outcome: Outcome, version: RespVersion) -> bytes:
    """Encodes the outcome of one command of a session."""
    if isinstance(outcome, bytes):
        return encode_write_reply(outcome, version)
    return _REFUSALS[outcome]


def encode_batch_replies(
    result: SubmissionOutcomes, errors: dict[int, bytes], version: RespVersion
) -> list[bytes]:
    """Encodes the replies of a batch's commands, up to the first session error.

    Session errors never appear among the replies, because a script could return the same error.
    """
    replies: list[bytes] = []
    for position, outcome in enumerate(result.outcomes):
        if isinstance(outcome, Refusal) or (outcome == DROPPED_REPLY and position not in errors):
            break
        replies.append(errors.get(position) or encode_write_reply(outcome, version))
    return replies


def encode_batch_result(
    result: SubmissionOutcomes, replies: list[bytes], version: RespVersion
) -> bytes:
    """Encodes how many leading commands of a batch have replies, followed by those replies.

    If the first command gets a session error, that error is the whole reply.
    """
    if not replies and result.outcomes:
        return encode_outcome(result.outcomes[0], version)
    return encode_array([encode_integer(len(replies)), *replies])


def encode_operation_result(
    result: OperationResult, version: RespVersion, encode: EncodeReply
) -> bytes:
    """Encodes the result of `ONCE` or `QUORATE.SESSION`."""
    match result:
        case SubmissionOutcomes(outcomes=outcomes):
            outcome = outcomes[0]
            if isinstance(outcome, bytes):
                return _without_execabort(encode(outcome, version))
            return _REFUSALS[outcome]
        case OpenedSession(session=session):
            return encode_integer(session)
        case RefusedSession(reason=reason):
            return _REFUSALS[reason]


def _without_execabort(reply: bytes) -> bytes:
    """Replaces `EXECABORT` in a rolled-back transaction's reply with the code of the cause.

    Clients rely on that code. The proxy turns it back into `EXECABORT` for Redis clients.
    """
    if not reply.startswith(_ABORTED):
        return reply
    reason = reply[len(_ABORTED) :]
    return b"-" + reason if reason.startswith(b"OOM ") else b"-ERR " + _UNDONE + reason


# ---------------------------------------------------------------------- scanning our own replies


def end_of_replies(data: bytes, end: int, missing: int) -> int:
    """Skips `missing` encoded replies, starting at offset `end`; returns the offset after them."""
    singly = 0  # lines until the next attempt to match many
    while missing:
        if not singly and missing >= SMALL_REPLIES:
            run = small_replies().match(data, end)
            if run is not None:
                end, missing = run.end(), missing - SMALL_REPLIES
                continue
            singly = SMALL_REPLIES
        line_end = data.index(b"\n", end) + 1
        line = data[end:line_end]
        end, missing, singly = line_end, missing - 1, max(0, singly - 1)
        match line[:1]:
            case b"$" if int(line[1:]) >= 0:
                end += int(line[1:]) + 2
            case b"*" | b"~":
                missing += max(0, int(line[1:]))
            case b"%":
                missing += 2 * int(line[1:])
            case _:
                pass
    return end


def split_replies(data: bytes) -> Iterator[bytes]:
    """Yields each of the encoded replies."""
    end = 0
    while end < len(data):
        begin, end = end, end_of_replies(data, end, 1)
        yield data[begin:end]


_SET_NAME: Final = re.compile(rb"\xc4(\x03SET|\x06[HM]SETEX)")
"""Finds the encoded names, which saves decoding every write under overload."""


def replace_late(data: bytes, writes: list[bytes], waited_us: int, date_ms: int) -> bytes:
    """Applies `late_replies` to the encoded replies of these encoded writes."""
    if not (sets := [at for at, write in enumerate(writes) if _SET_NAME.search(write[:32])]):
        return data
    replies = list(split_replies(data))
    for at in sets:
        if (
            not replies[at].startswith(b"-")
            and type(call := decode_write(writes[at])) is LoggedCommand
        ):
            is_nil = replies[at].startswith((b"$-1", b"_", b":0"))
            if is_late(call.arguments, waited_us, date_ms=date_ms, is_nil=is_nil):
                replies[at] = encode_error(LATE.code, LATE.text)
    return b"".join(replies)


def errors_in(data: bytes) -> Iterator[bytes]:
    """Yields the errors in encoded replies, those inside of arrays too."""
    end = 0
    while end < len(data):
        line_end = data.index(b"\n", end) + 1
        line = data[end:line_end]
        end = line_end
        if line.startswith(b"-"):
            yield line
        elif line.startswith(b"$") and int(line[1:]) >= 0:
            end += int(line[1:]) + 2
