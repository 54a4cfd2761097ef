"""A round: an entry at which each replica computes a digest of its contents."""

import enum

import msgspec

REPEAT = b"\1"
"""The data of an entry that repeats a round, which a node has left out for a snapshot."""


class RoundState(enum.StrEnum):
    """What a node has done in a round."""

    COMPUTING = "computing"
    DONE = "done"
    SNAPSHOTTING = "snapshotting"
    """It leaves the round out for a snapshot, which it is still taking."""
    LEFT_OUT = "left-out"
    """It has left the round out for a snapshot, which has ended."""
    MISSED = "missed"
    """It has replayed the entry after a start, or a snapshot has replaced its state."""


class Round(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One node's part in a round.

    Attributes:
        index: of the entry.
        time_ms: its cluster time.
        is_repeat: see `REPEAT`.
        state: of this node's work.
        digest: empty unless that is done.
    """

    index: int
    time_ms: int
    is_repeat: bool
    state: RoundState
    digest: bytes = b""
