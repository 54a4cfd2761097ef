"""Encodes and decodes the operations in a log entry, and their results.

An entry's data is a *batch* of operations, each of which opens a session or submits writes in one.
The node that received the operations from its clients encodes the batch once; the leader, the logs
and the followers only copy the bytes.

The decoder rejects extra fields in an operation instead of skipping them. Skipping nested fields is
recursive, so the maximum depth would depend on the call stack, but every node must be able to
decode an entry that the leader accepted.
"""

import enum
from collections.abc import Callable
from typing import Final

import msgspec

from quorate.codec.errors import DECODER_ERRORS, DecodeError

CLOSING_ACKED: Final = 2**63 - 1
"""A `Submission.acked` that covers all sequence numbers.

Since level 8, it also closes a client's session.
"""


class Submission(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=1):
    """Writes from one session, with consecutive sequence numbers.

    A submission without commands only keeps the session alive and acknowledges replies.
    """

    session: int
    acked: int
    """The number up to which the owner needs no more replies, because it has received them or timed
    out. No write up to this number is executed from now on."""
    first_seq: int
    """The sequence number of `commands[0]`; 1 or more."""
    commands: tuple[bytes, ...]
    owner: int = 0
    """The owner of the session, as in `OpenSession`. For any other owner the session does not
    exist, so a client cannot use the session of a node or of another user by guessing its id."""


class _SubmissionView(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=1
):
    """A `Submission` with commands that are not copied out of the entry."""

    session: int
    acked: int
    first_seq: int
    commands: tuple[memoryview, ...]
    owner: int = 0


class OpenSession(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=2, gc=False
):
    """Opens a session. Its id is the index of the entry, so an entry opens at most one."""

    owner: int = 0
    """Identifies the user or node that owns the session.

    For a client's session, this is the negated user id (0 for `default`). The bits above the id's
    lowest 32 may hold a token chosen by the client.

    A node executes the writes of its plain connections in its own session, whose owner is a
    positive number derived from the node and its data directory. Each node has at most one session,
    and that session is *ordered*: its writes take effect in sequence, without gaps.
    """
    incarnation: int = 0
    """For a node's session, a number that increases with each session that the node opens.

    An equal number returns the existing session, a greater number replaces it, and a smaller number
    is rejected.
    """


BatchOperation = Submission | OpenSession


class Refusal(enum.IntEnum):
    """The reason why an operation was rejected. This attempt was not executed."""

    STALE = 1
    """The sequence number is at most `acked`, so the write can no longer be executed."""
    SESSION_EXPIRED = 2
    """The session does not exist, or has expired."""
    BEYOND_WINDOW = 3
    """The sequence number or the size of the stored replies exceeds the session's window."""
    MISMATCH = 4
    """The sequence number was already used for a different command."""
    OUT_OF_ORDER = 5
    """An earlier write of an ordered session is missing. Retry, starting with that write."""
    TOO_MANY_SESSIONS = 6
    """The session limit is reached, and every session was active within the last minute."""
    SUPERSEDED = 7
    """The same owner already has a session with a later incarnation."""
    POSTPONED = 8
    """Earlier writes used up the entry's work budget, so the sender must retry (since level 5)."""


Outcome = bytes | Refusal
"""The state machine's encoded reply to a command, or the reason why the command was rejected."""


class OpenedSession(msgspec.Struct, frozen=True, array_like=True, tag=1, gc=False):
    """An `OpenSession` opened a session, or found one with the same incarnation."""

    session: int


class RefusedSession(msgspec.Struct, frozen=True, array_like=True, tag=2, gc=False):
    """An `OpenSession` was rejected."""

    reason: Refusal


class SubmissionOutcomes(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The outcome of each command of a `Submission`, in order.

    If the session does not exist, there is one refusal for each command, or a single one if there
    are no commands.
    """

    outcomes: tuple[Outcome, ...]


OperationResult = OpenedSession | RefusedSession | SubmissionOutcomes

_encoder = msgspec.msgpack.Encoder()
_batch_decoder: msgspec.msgpack.Decoder[tuple[BatchOperation, ...]] = msgspec.msgpack.Decoder(
    tuple[BatchOperation, ...]
)
_view_decoder: msgspec.msgpack.Decoder[tuple[_SubmissionView | OpenSession, ...]] = (
    msgspec.msgpack.Decoder(tuple[_SubmissionView | OpenSession, ...])
)
_results_decoder: msgspec.msgpack.Decoder[tuple[OperationResult, ...]] = msgspec.msgpack.Decoder(
    tuple[OperationResult, ...]
)


encode_batch: Final[Callable[[tuple[BatchOperation, ...]], bytes]] = _encoder.encode
encode_results: Final[Callable[[tuple[OperationResult, ...]], bytes]] = _encoder.encode
"""Encodes the results of a batch, one for each operation."""


def decode_batch(data: bytes) -> tuple[BatchOperation, ...]:
    """Decodes the operations of one entry, or raises `DecodeError`."""
    try:
        return _batch_decoder.decode(data)
    except DECODER_ERRORS as error:
        raise DecodeError(f"not a batch of operations: {error}") from error


def is_valid_batch(data: bytes) -> bool:
    """Whether the bytes are a valid batch for one entry. The commands are not copied."""
    try:
        operations = _view_decoder.decode(data)
    except DECODER_ERRORS:
        return False
    return sum(isinstance(operation, OpenSession) for operation in operations) <= 1


def decode_results(data: bytes) -> tuple[OperationResult, ...]:
    """Decodes the results of a batch, or raises `DecodeError`."""
    try:
        return _results_decoder.decode(data)
    except DECODER_ERRORS as error:
        raise DecodeError(f"not the results of a batch: {error}") from error
