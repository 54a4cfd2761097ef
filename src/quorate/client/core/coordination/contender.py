"""The state of a *contender*: one attempt to hold a lock, from `acquire` to the release.

This module also validates the lock's parameters. `keeper` moves a contender through its states.
"""

import enum

import msgspec

from quorate.client.core.clerk.arguments import encode, encode_float, encode_integer
from quorate.client.core.errors import LockLostError

MIN_TTL_S = 1
"""With a shorter lease, an ordinary delay in one renewal would lose the lock."""
MAX_TTL_S = 7 * 24 * 3600
MAX_LIMIT = 1_000_000
MAX_NAME_BYTES = 1024
MAX_VALUE_BYTES = 4096
"""An election candidate's value is limited because it is sent with each of its calls."""
MARGIN_PERCENT = 10
"""A holder treats its lease as this much shorter, to allow for clock drift."""


class LockTerms(msgspec.Struct, frozen=True):
    """The parameters of the lock that a contender requests."""

    name: bytes
    limit: int
    """How many contenders may hold the lock at a time."""
    ttl_us: int
    """The length of the lease; a whole number of milliseconds."""
    value: bytes | None = None
    """The value that an election candidate announces; None for locks and semaphores."""

    def __str__(self) -> str:
        kind = "election" if self.value is not None else "lock" if self.limit == 1 else "semaphore"
        return f"the {kind} {self.name.decode(errors='backslashreplace')!r}"


def lock_terms(name: bytes | str, limit: int, ttl: float) -> LockTerms:
    """Builds the terms from the application's arguments; raises `TypeError` or `ValueError`."""
    encoded = encode("name", name)
    encode_integer("limit", limit)
    encode_float("ttl", ttl)
    if not 0 < len(encoded) <= MAX_NAME_BYTES:
        raise ValueError(f"a name has 1 to {MAX_NAME_BYTES} bytes; got {len(encoded)}")
    if not 1 <= limit <= MAX_LIMIT:
        raise ValueError(f"limit must be between 1 and {MAX_LIMIT}; got {limit}")
    if ttl < MIN_TTL_S:
        raise ValueError(
            f"a lease of {ttl} s is too short to be renewed: ttl must be at least {MIN_TTL_S} s"
        )
    if ttl > MAX_TTL_S:
        raise ValueError(
            f"ttl must be at most {MAX_TTL_S} s; got {ttl}. A lease is renewed, so it need not "
            "last as long as the work"
        )
    return LockTerms(encoded, limit, round(ttl * 1000) * 1000)


def with_value(terms: LockTerms, value: bytes | str) -> LockTerms:
    """Returns the terms of a candidate in an election; raises like `lock_terms`."""
    encoded = encode("value", value)
    if len(encoded) > MAX_VALUE_BYTES:
        raise ValueError(f"a value must be at most {MAX_VALUE_BYTES} bytes; got {len(encoded)}")
    return msgspec.structs.replace(terms, value=encoded)


class ContenderState(enum.Enum):
    """A contender goes through these states in order, and may skip any of them."""

    NEW = enum.auto()
    JOINING = enum.auto()
    """No call has been answered yet."""
    WAITING = enum.auto()
    HOLDING = enum.auto()
    LOST = enum.auto()
    """The contender lost the lock and stopped renewing. The cluster may still count it as a
    holder.
    """
    LEAVING = enum.auto()
    ENDED = enum.auto()


class Contender(msgspec.Struct, eq=False):
    """One attempt to hold a lock. Times are in microseconds.

    Only `LeaseKeeper` modifies a contender, but any thread may call `is_held`.
    """

    terms: LockTerms
    state: ContenderState = ContenderState.NEW
    id: bytes = b""
    """The contender's name in the lock's keys, followed by its election value, if any."""
    token: int = 0
    """The highest fencing token known to have been granted to this contender; 0 for none."""
    stale_token: int = 0
    """Grants up to this token predate the contender's current place in the queue."""
    confirmed_at: int = 0
    """When the latest call that renewed the lease was first sent."""
    loss: str | None = None
    """Why the lock was lost; None if it was not."""
    last_failure: str = ""
    """Why the last call failed; empty if it did not fail."""
    tries_once: bool = False
    """Whether the contender gives up if the lock is taken, instead of joining the queue."""
    may_have_joined: bool = False
    """Whether one of its calls may have been executed."""
    may_have_left: bool = False
    """Whether a release may have been executed."""
    is_calling: bool = False
    """Whether a call is in progress. A contender makes one call at a time, to keep their order."""
    next_call_at: int = 0
    give_up_at: int | None = None
    """When the contender stops waiting, or stops trying to leave; None for never."""
    report_at: int | None = None
    """When the application stops waiting for the release; None if it is not waiting."""

    @property
    def expires_at(self) -> int:
        """The time until which the lease is guaranteed.

        Counting from the time of sending is safe, because the cluster started counting later.
        """
        return self.confirmed_at + self.terms.ttl_us * (100 - MARGIN_PERCENT) // 100

    def is_held(self, now: int) -> bool:
        return self.state is ContenderState.HOLDING and now < self.expires_at

    def lost_error(self, reason: str) -> LockLostError:
        return LockLostError(f"{self.terms} with token {self.token} is not held any more: {reason}")
