"""The life cycle of a `LinkRequest`: its stages and the legal moves.

    IDLE ─► QUEUED ─┬─ outside a session ──► SENT ──────────────────────────► ANSWERED
                    └─ a write ─► BATCHED ─► SENT ─┬────────────────────────► ANSWERED
                                                   └─► IN_DOUBT ◄─► RESENT ─► ANSWERED

A write moves back only when it is certain that it has had no effect. A request that fails ends as
`IDLE` if that is certain, and otherwise as `UNKNOWN`. The requests in a batch move together.
A read may start again from any stage, because a driver replaces a link that Ctrl-C has interrupted.

`LinkRequest.stage` is the only record of where a request is. It does not say who waits for the
request (see `LinkCalls`), because a write that was sent stays in its batch when its caller leaves.
"""

from typing import Final

from mypy_extensions import i64


class LinkStage:
    """The stages, in order. They are integers, because compiled code compares those fastest."""

    IDLE: Final = 0
    """No link holds it. It is new, or has failed without any effect."""
    QUEUED: Final = 1
    POSTPONED: Final = 2
    """A put-back got `OOM` errors, and waits until it is queued again."""
    BATCHED: Final = 3
    """It has sequence numbers, but no node can execute it yet."""
    SENT: Final = 4
    """It awaits its replies. No earlier attempt has had an effect."""
    IN_DOUBT: Final = 5
    """An attempt may have been executed. Its batch waits to be retried."""
    RESENT: Final = 6
    """It is still in doubt, and awaits the replies to a retry."""
    ANSWERED: Final = 7
    UNKNOWN: Final = 8
    """The link has given up a write that may have been executed."""


MOVES: Final = {
    LinkStage.IDLE: (LinkStage.QUEUED,),
    LinkStage.QUEUED: (LinkStage.BATCHED, LinkStage.SENT, LinkStage.IDLE),
    LinkStage.POSTPONED: (LinkStage.QUEUED, LinkStage.IDLE),
    LinkStage.BATCHED: (
        LinkStage.SENT,
        LinkStage.QUEUED,
        LinkStage.POSTPONED,
        LinkStage.ANSWERED,
        LinkStage.IDLE,
    ),
    LinkStage.SENT: (
        LinkStage.ANSWERED,
        LinkStage.IN_DOUBT,
        LinkStage.BATCHED,
        LinkStage.QUEUED,
        LinkStage.POSTPONED,
        LinkStage.IDLE,
        LinkStage.UNKNOWN,
    ),
    LinkStage.IN_DOUBT: (LinkStage.RESENT, LinkStage.UNKNOWN),
    LinkStage.RESENT: (
        LinkStage.ANSWERED,
        LinkStage.IN_DOUBT,
        LinkStage.POSTPONED,
        LinkStage.UNKNOWN,
    ),
}
"""The stages that may follow each stage. `ANSWERED` and `UNKNOWN` are final."""

MOVE_BITS: Final[i64] = sum([1 << 9 * old + new for old in MOVES for new in MOVES[old]])
"""`MOVES` in one machine word, with nine bits for each stage."""
