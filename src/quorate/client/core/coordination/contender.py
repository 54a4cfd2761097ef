"""One attempt to hold a lock, from its first call to its release."""

import enum

import msgspec

from quorate.client.core.clerk.arguments import encode, encode_float, encode_integer
from quorate.client.core.errors import LockLostError

MIN_TTL_S = 1
"""A shorter lease would be lost to an ordinary delay of one renewal."""
MAX_TTL_S = 7 * 24 * 3600
MAX_LIMIT = 1_000_000
MAX_NAME_BYTES = 1024
MAX_VALUE_BYTES = 4096
"""A candidate's value is part of each of its calls."""
MARGIN_PERCENT = 10
"""A holder takes its lease for this much shorter. It covers clocks that run at different rates."""


class LockTerms(msgspec.Struct, frozen=True):
    """What a contender asks for."""

    name: bytes
    limit: int
    """How many contenders may hold it at a time."""
    ttl_us: int
    """The length of the lease; a whole number of milliseconds."""
    value: bytes | None = None
    """What a candidate of an election announces; else None."""

    def __str__(self) -> str:
        kind = "election" if self.value is not None else "lock" if self.limit == 1 else "semaphore"
        return f"the {kind} {self.name.decode(errors='backslashreplace')!r}"


def lock_terms(name: bytes | str, limit: int, ttl: float) -> LockTerms:
    """Checks a program's arguments; raises `TypeError` or `ValueError`."""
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
        raise ValueError(f"a value has at most {MAX_VALUE_BYTES} bytes; got {len(encoded)}")
    return msgspec.structs.replace(terms, value=encoded)


class ContenderState(enum.Enum):
    """A contender passes these in order, and may skip any."""

    NEW = enum.auto()
    JOINING = enum.auto()
    """No call has been answered yet."""
    WAITING = enum.auto()
    HOLDING = enum.auto()
    LOST = enum.auto()
    """It has held the lock, and renews no more. The cluster may still count it as a holder."""
    LEAVING = enum.auto()
    ENDED = enum.auto()


class Contender(msgspec.Struct, eq=False):
    """Only `LeaseKeeper` changes it. Any thread may ask `is_held`. Times are in microseconds."""

    terms: LockTerms
    state: ContenderState = ContenderState.NEW
    id: bytes = b""
    """Its name in the lock's keys, with its value if it has one."""
    token: int = 0
    """The greatest token that it is known to have been granted; 0 for none."""
    stale_token: int = 0
    """Grants up to this token were made before its present place in the queue."""
    confirmed_at: int = 0
    """When the last call that has renewed its lease was first sent."""
    loss: str | None = None
    """Why it has lost the lock; None if it has not."""
    last_failure: str = ""
    """Why its last call has failed; empty if it has not."""
    tries_once: bool = False
    """Whether it does not queue."""
    may_have_joined: bool = False
    """Whether one of its calls may have been executed."""
    may_have_left: bool = False
    """Whether a release may have been executed."""
    is_calling: bool = False
    """Whether a call is in progress. It has one at a time, so they keep their order."""
    next_call_at: int = 0
    give_up_at: int | None = None
    """When it stops waiting, or stops trying to leave; None for never."""
    report_at: int | None = None
    """Until when the program waits for its release; None if the program does not."""

    @property
    def expires_at(self) -> int:
        """Until when the lease surely lasts. The cluster began to count it after the sending."""
        return self.confirmed_at + self.terms.ttl_us * (100 - MARGIN_PERCENT) // 100

    def is_held(self, now: int) -> bool:
        return self.state is ContenderState.HOLDING and now < self.expires_at

    def lost_error(self, reason: str) -> LockLostError:
        return LockLostError(f"{self.terms} with token {self.token} is not held any more: {reason}")
