"""Describes a node's progress in a *comparison round*, which detects diverged replicas.

A log entry starts the round, and each replica computes a digest of its contents at that entry.
The entry's data is empty for a regular round, and otherwise comes from `repeat`.

A class executes no commands while it computes its digest, so one node keeps serving. The leader
drops out of a regular round if commands wait for long. If the others agree, the round is repeated,
and one of them is *spared*. That node can take over as the leader (`node.upkeep.handover`).
"""

import enum

import msgspec

from quorate.raft.configuration import NodeId

REPEAT = b"\1"
"""The data of an entry that starts a round in which all nodes take part, even during a snapshot."""


def repeat(*, spared: NodeId | None) -> bytes:
    """Returns the data of an entry that repeats a round, for all nodes but the one spared."""
    return REPEAT if spared is None else REPEAT + b"%d" % spared


class RoundState(enum.StrEnum):
    """What a node has done in a round."""

    COMPUTING = "computing"
    DONE = "done"
    SNAPSHOTTING = "snapshotting"
    """The node skips the round because of a snapshot, which is still in progress."""
    LEFT_OUT = "left-out"
    """The node skipped the round to keep serving, or because of a snapshot that has ended."""
    MISSED = "missed"
    """The node replayed the entry after a restart, or a snapshot replaced its state."""


class Round(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One node's status in the round started by the entry with this index and cluster time."""

    index: int
    time_ms: int
    is_repeat: bool
    """Whether nodes take part even if that delays their snapshots or commands."""
    state: RoundState
    digest: bytes = b""
    """Empty unless the state is `DONE`."""
