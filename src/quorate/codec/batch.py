"""The operations in one log entry, and their results, as bytes.

A *batch* of operations is the data of an entry. The node that received the operations from its
clients encodes it once; the leader, the logs and the followers copy the bytes.

Surplus elements of an operation are refused, not skipped. Skipping nested ones is recursive, and
the possible depth depends on the call stack, but every node must be able to decode an entry that
the leader accepted.
"""

import enum
from collections.abc import Callable
from typing import Final

import msgspec

from quorate.codec.errors import DECODER_ERRORS, DecodeError

CLOSING_ACKED: Final = 2**63 - 1
"""As `Submission.acked`, it excludes every number. From level 8 on it ends a client's session."""


class Submission(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=1):
    """Writes of one session with consecutive sequence numbers.

    Without commands it only keeps the session alive and acknowledges replies.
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
    """For a client's session, the id of its user with a minus sign; 0 for `default`. The bits above
    the lowest 32 of that id may hold a token that the client has chosen. The session in which a
    node executes the writes of its plain connections has a positive number made from the node and
    its data directory. Each node has at most one session, and it is *ordered*: its writes take
    effect in the order of their numbers, without gaps."""
    incarnation: int = 0
    """For a node's session, a number that grows with each session that the node opens. An equal
    number finds the existing session, a greater one replaces that session, and a smaller one is
    refused."""


BatchOperation = Submission | OpenSession


class Refusal(enum.IntEnum):
    """Why an operation was refused. It was not executed this time."""

    STALE = 1
    """The number is not above `acked`, so the write is never executed from now on."""
    SESSION_EXPIRED = 2
    """The session does not exist, or has expired."""
    BEYOND_WINDOW = 3
    """The number, or the bytes of stored replies, exceed the session's window."""
    MISMATCH = 4
    """The number was used for another command before."""
    OUT_OF_ORDER = 5
    """In an ordered session, an earlier write is missing. Send again, beginning with that one."""
    TOO_MANY_SESSIONS = 6
    """The limit on sessions is reached, and all were active within the last minute."""
    SUPERSEDED = 7
    """A session of a later incarnation of the same owner exists."""
    POSTPONED = 8
    """Earlier writes have done all the work that one entry may do. Send again. From level 5 on."""


Outcome = bytes | Refusal
"""The state machine's encoded reply to a command, or the reason why it was refused."""


class OpenedSession(msgspec.Struct, frozen=True, array_like=True, tag=1, gc=False):
    """An `OpenSession` opened a session, or found the one of its incarnation."""

    session: int


class RefusedSession(msgspec.Struct, frozen=True, array_like=True, tag=2, gc=False):
    """An `OpenSession` was refused."""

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
    """Whether the bytes are a batch that an entry may hold. Copies no command."""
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
