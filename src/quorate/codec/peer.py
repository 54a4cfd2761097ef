"""Encodes, decodes and validates the messages between nodes.

The encoding is MessagePack (via msgspec): a message is an array whose first element is its type
tag. An entry's data is copied unchanged, so a batch is encoded only once, when it is proposed, and
not again for the log or for each follower.
"""

from typing import Final

import msgspec

from quorate.codec.errors import DECODER_ERRORS, DecodeError
from quorate.raft.configuration import Configuration
from quorate.raft.entry import EntryKind, decode_date
from quorate.raft.messages import AppendEntries, InstallSnapshot, PeerMessage, RequestVoteAnswer

MAX_TIME_MS: Final = 2**62
"""The latest cluster time that is accepted. Later times could overflow when something is added."""

_DATED: Final = (EntryKind.NO_OP, EntryKind.DATE)
_CONFIGURATION: Final = EntryKind.CONFIGURATION
_encode: Final = msgspec.msgpack.Encoder().encode
_decoder: Final[msgspec.msgpack.Decoder[PeerMessage]] = msgspec.msgpack.Decoder(PeerMessage)


def encode_message(message: PeerMessage) -> bytes:
    """Encodes a message without a frame."""
    return _encode(message)


def decode_message(data: bytes | memoryview) -> PeerMessage:
    """Decodes a message and checks what Raft relies on.

    Raises:
        DecodeError: the bytes are not a message that a node could have sent.
    """
    try:
        message = _decoder.decode(data)
    except DECODER_ERRORS as error:
        raise DecodeError(f"not a peer message: {error}") from error
    if type(message) is AppendEntries:
        _check_entries(message)
    elif type(message) is InstallSnapshot:
        _check_chunk(message)
    elif type(message) is RequestVoteAnswer and message.time_ms > MAX_TIME_MS:
        raise DecodeError(f"RequestVoteAnswer holds a time of {message.time_ms} ms")
    return message


def _check_entries(request: AppendEntries) -> None:
    """Checks that the entries continue from `prev_log_index` in order, as Raft assumes."""
    index, term = request.prev_log_index, request.prev_log_term
    if (index == 0) != (term == 0) or not term <= request.term > 0:
        raise DecodeError(
            f"AppendEntries of term {request.term} follows an entry of index {index} and term "
            f"{term}"
        )
    if request.time_ms > MAX_TIME_MS:
        raise DecodeError(f"AppendEntries holds a time of {request.time_ms} ms")
    time_ms = 0
    for entry in request.entries:
        index += 1
        if (entry.kind is _CONFIGURATION) != _has_voters(entry.configuration):
            raise DecodeError(
                f"AppendEntries holds an entry {index} whose configuration is missing or out "
                "of place"
            )
        if entry.index != index or not max(term, 1) <= entry.term <= request.term:
            raise DecodeError(
                f"AppendEntries after index {request.prev_log_index} holds an entry of index "
                f"{entry.index} and term {entry.term} in place {index}"
            )
        if entry.kind in _DATED and decode_date(entry.data) > MAX_TIME_MS:
            raise DecodeError(f"AppendEntries holds an entry {index} with an impossible date")
        if not time_ms <= entry.time_ms <= MAX_TIME_MS:
            raise DecodeError(
                f"AppendEntries holds an entry {index} of {entry.time_ms} ms after one of {time_ms}"
            )
        term, time_ms = entry.term, entry.time_ms


def _has_voters(configuration: Configuration | None) -> bool:
    return configuration is not None and bool(configuration.voters)


def _check_chunk(request: InstallSnapshot) -> None:
    """Checks that the chunk lies within the snapshot, and that the metadata is plausible."""
    snapshot = request.snapshot
    end = request.offset + len(request.data)
    if not 0 <= request.offset < end <= request.size:
        raise DecodeError(
            f"InstallSnapshot holds bytes {request.offset} to {end} of a snapshot of {request.size}"
        )
    if snapshot.index < 1 or not 0 < snapshot.term <= request.term:
        raise DecodeError(
            f"InstallSnapshot of term {request.term} holds a snapshot of index {snapshot.index} "
            f"and term {snapshot.term}"
        )
    if not 0 <= snapshot.time_ms <= MAX_TIME_MS:
        raise DecodeError(f"InstallSnapshot holds a snapshot of {snapshot.time_ms} ms")
    if not _has_voters(snapshot.configuration):
        raise DecodeError("InstallSnapshot holds a snapshot of a cluster without voters")
