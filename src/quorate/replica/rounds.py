"""Describes a node's progress in a *comparison round*, which detects diverged replicas.

A log entry starts the round, and each replica computes a digest of its contents at that entry.
"""

import enum

import msgspec

REPEAT = b"\1"
"""The data of an entry that repeats a round that a node skipped because of a snapshot."""


class RoundState(enum.StrEnum):
    """What a node has done in a round."""

    COMPUTING = "computing"
    DONE = "done"
    SNAPSHOTTING = "snapshotting"
    """The node skips the round because of a snapshot, which is still in progress."""
    LEFT_OUT = "left-out"
    """The node skipped the round because of a snapshot, which has since ended."""
    MISSED = "missed"
    """The node replayed the entry after a restart, or a snapshot replaced its state."""


class Round(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One node's status in the round started by the entry with this index and cluster time."""

    index: int
    time_ms: int
    is_repeat: bool
    """Whether it repeats a round that a node skipped."""
    state: RoundState
    digest: bytes = b""
    """Empty unless the state is `DONE`."""
