"""The life cycle of a request: its stages, the legal moves, and the error that is honest in each.

    BACKLOG ─┬─ a plain write ────────► QUEUED ◄─► NUMBERED ◄─► SENT ─────────────────► ANSWERED
      ▲ │    ├─ a session's operation ► QUEUED ◄──────────────► SENT ─────────────────► ANSWERED
      │ ▼    ├─ a read ───────────────────────────────────────► SENT ─► CONFIRMED ────► ANSWERED
    HELD,    └─ a relayed command ────────────────────────────► SENT ─────────────────► ANSWERED
    THROTTLED

A request in any of these stages can also be answered with an error. A write moves back only when it
is certain that no log contains it. So a write that may be executed is always `NUMBERED` or `SENT`.

`ReplySlot.stage` is the only record of where a request is. The queues and tables that contain its
slot only keep the order. `admission.verdicts` decides how long a request may stay in a stage.
"""

from typing import Final

from mypy_extensions import i64

from quorate.node.calls.replies import NOT_EXECUTED, READ_UNAVAILABLE, UNKNOWN


class Stage:
    """The stages, in order. They are integers, because compiled code compares those fastest."""

    BACKLOG: Final = 0
    """It has just arrived, or waits for earlier requests of its connection."""
    HELD: Final = 1
    """A plain write at the head of its backlog waits for the end of a stall."""
    THROTTLED: Final = 2
    """A potentially slow write at the head of its backlog waits for room in its lane."""
    QUEUED: Final = 3
    """It has *begun*, and waits to be submitted. No log contains it."""
    NUMBERED: Final = 4
    """No log contains this plain write yet, but the node's session may no longer skip it."""
    SENT: Final = 5
    """A write may be in a log. A read waits for its read index, or for its write."""
    CONFIRMED: Final = 6
    """A read waits only for the state, or for room for its reply. It has no deadline."""
    ANSWERED: Final = 7
    DROPPED: Final = 8
    """Its client has disconnected, and no other node knows of the request."""


MOVES: Final = {
    Stage.BACKLOG: (
        Stage.HELD,
        Stage.THROTTLED,
        Stage.QUEUED,
        Stage.SENT,
        Stage.CONFIRMED,  # a blocked read runs again, on a state that has passed its read index
        Stage.ANSWERED,
        Stage.DROPPED,
    ),
    Stage.HELD: (Stage.BACKLOG, Stage.ANSWERED, Stage.DROPPED),
    Stage.THROTTLED: (Stage.HELD, Stage.QUEUED, Stage.ANSWERED, Stage.DROPPED),
    Stage.QUEUED: (Stage.NUMBERED, Stage.SENT, Stage.ANSWERED),
    Stage.NUMBERED: (Stage.QUEUED, Stage.SENT, Stage.ANSWERED),
    Stage.SENT: (Stage.QUEUED, Stage.NUMBERED, Stage.CONFIRMED, Stage.ANSWERED),
    Stage.CONFIRMED: (Stage.ANSWERED, Stage.DROPPED),
    Stage.ANSWERED: (),
    Stage.DROPPED: (),
}
"""The stages that may follow each stage."""

MOVE_BITS: Final[i64] = sum([1 << 9 * old + new for old in MOVES for new in MOVES[old]])
"""`MOVES` in one machine word, with nine bits for each stage. Each request makes four moves."""


def honest_error(stage: int, reason: bytes | None, *, is_read: bool) -> bytes:
    """Returns the reply to a request that fails in this stage.

    Args:
        stage: where the request is.
        reason: an error which implies that nothing was executed; None for a timeout.
        is_read: whether the request cannot change anything.
    """
    if is_read:
        return reason or READ_UNAVAILABLE
    return UNKNOWN if stage >= Stage.NUMBERED else reason or NOT_EXECUTED
