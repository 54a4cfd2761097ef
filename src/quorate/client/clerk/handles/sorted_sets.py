"""The handle that `Clerk.sorted_set` returns, with the methods on a sorted set."""

import math
from typing import Literal, NamedTuple

from quorate.client.clerk.handles.handle import ByName, Handle
from quorate.client.clerk.handles.methods import ReadMethod, ScanMethod, WriteMethod
from quorate.client.clerk.handles.modes import Mode
from quorate.client.core.clerk.arguments import (
    encode,
    encode_all,
    encode_count,
    encode_float,
    encode_slice,
    encode_wait,
)
from quorate.client.core.clerk.operations import Operation, ScanPage, in_pages
from quorate.client.core.clerk.replies import (
    UnexpectedReplyError,
    after_key,
    double,
    integer,
    is_positive,
    optional,
    pairs,
)
from quorate.wire.resp_client import ReceivedReply

Condition = Literal["missing", "exists", "higher", "lower"]
_CONDITIONS = {"missing": b"NX", "exists": b"XX", "higher": b"GT", "lower": b"LT"}


class Scored(NamedTuple):
    """A member of a sorted set."""

    member: bytes
    score: float


class SortedSetHandle[ModeT: Mode](Handle[ModeT]):
    """A set ordered by score, lowest first. Members with equal scores are ordered bytewise."""

    _type_name = b"zset"

    @WriteMethod
    def put(
        self, member: bytes | str, score: float, *, only_if: Condition | None = None
    ) -> Operation[bool]:
        """Sets the score of a member; returns whether the member was added or changed.

        `only_if` is a condition on the member ("missing", "exists") or on the new score
        ("higher", "lower"). The last two also add a missing member.
        """
        return self._command(is_positive, b"ZADD", *_scores({member: score}, only_if))

    @WriteMethod
    def update(self, scores: ByName[float], *, only_if: Condition | None = None) -> Operation[int]:
        """Sets several scores, like `put`; returns how many were added or changed."""
        return self._command(integer, b"ZADD", *_scores(scores, only_if))

    @WriteMethod
    def increment(self, member: bytes | str, by: float = 1) -> Operation[float]:
        """Adds `by` to a score, which starts at 0; returns the sum."""
        return self._command(double, b"ZINCRBY", encode_float("by", by), encode("member", member))

    @WriteMethod
    def pop_lowest(self, *, wait: float = 0) -> Operation[Scored | None]:
        """Removes and returns the first member; None if the set is empty."""
        if timeout := encode_wait(wait):
            return self._waiting(optional(after_key(_pair)), b"BZPOPMIN", timeout)
        return self._command(_first, b"ZPOPMIN")

    @WriteMethod
    def pop_highest(self, *, wait: float = 0) -> Operation[Scored | None]:
        """Removes and returns the last member; None if the set is empty."""
        if timeout := encode_wait(wait):
            return self._waiting(optional(after_key(_pair)), b"BZPOPMAX", timeout)
        return self._command(_first, b"ZPOPMAX")

    @WriteMethod
    def pop_many(
        self, count: int, *, reverse: bool = False, wait: float = 0
    ) -> Operation[list[Scored]]:
        """Removes and returns up to `count` members: the lowest, or with `reverse` the highest."""
        most = encode_count("count", count)
        if (timeout := encode_wait(wait)) and count:
            return self._pop_waiting(_pair, b"BZMPOP", timeout, b"MAX" if reverse else b"MIN", most)
        return self._command(_scored, b"ZPOPMAX" if reverse else b"ZPOPMIN", most)

    @WriteMethod
    def remove_slice(self, start: int, stop: int | None = None) -> Operation[int]:
        """Removes the members with the ranks `[start:stop]`; returns the number removed."""
        return self._command(integer, b"ZREMRANGEBYRANK", *encode_slice(start, stop))

    @WriteMethod
    def remove_between(self, low: float, high: float) -> Operation[int]:
        """Removes the members with `low <= score <= high`; returns the number removed."""
        return self._command(integer, b"ZREMRANGEBYSCORE", *_bounds(low, high))

    @WriteMethod
    def remove(self, *members: bytes | str) -> Operation[int]:
        """Removes members; returns how many of them existed."""
        return self._command(integer, b"ZREM", *encode_all("member", members))

    @ReadMethod
    def length(self) -> Operation[int]:
        """Returns the number of members."""
        return self._command(integer, b"ZCARD")

    @ReadMethod
    def score(self, member: bytes | str) -> Operation[float | None]:
        """Returns the score of a member, or None."""
        return self._command(optional(double), b"ZSCORE", encode("member", member))

    @ReadMethod
    def rank(self, member: bytes | str, *, reverse: bool = False) -> Operation[int | None]:
        """Returns a member's zero-based rank, or None; `reverse` counts from the highest."""
        return self._command(
            optional(integer), b"ZREVRANK" if reverse else b"ZRANK", encode("member", member)
        )

    @ReadMethod
    def slice(
        self, start: int = 0, stop: int | None = None, *, reverse: bool = False
    ) -> Operation[list[Scored]]:
        """Returns the members with the ranks `[start:stop]`; `reverse` counts from the highest."""
        order = [b"REV"] if reverse else []
        return self._command(_scored, b"ZRANGE", *encode_slice(start, stop), *order, b"WITHSCORES")

    @ReadMethod
    def between(
        self,
        low: float = -math.inf,
        high: float = math.inf,
        *,
        reverse: bool = False,
        skip: int = 0,
        limit: int | None = None,
    ) -> Operation[list[Scored]]:
        """Returns up to `limit` members with `low <= score <= high`, skipping the first `skip`."""
        lowest, highest = _bounds(low, high)
        bounds = (highest, lowest, b"REV") if reverse else (lowest, highest)
        most = b"-1" if limit is None else encode_count("limit", limit)
        page = (b"LIMIT", encode_count("skip", skip), most)
        return self._command(_scored, b"ZRANGE", *bounds, b"BYSCORE", *page, b"WITHSCORES")

    @ReadMethod
    def count_between(self, low: float, high: float) -> Operation[int]:
        """Returns the number of members with `low <= score <= high`."""
        return self._command(integer, b"ZCOUNT", *_bounds(low, high))

    @ScanMethod
    def scan(self, prefix: bytes | str = b"") -> Operation[ScanPage[Scored]]:
        """Yields the members that start with `prefix`, in no particular order."""
        return in_pages(self._command(_scored, b"ZSCAN"), prefix)


def _scores(scores: ByName[float], only_if: Condition | None) -> list[bytes]:
    """Returns the arguments of `ZADD` after its key."""
    arguments = [b"CH"]
    if only_if is not None:
        if only_if not in _CONDITIONS:
            raise ValueError(f"only_if must be one of {', '.join(_CONDITIONS)}; got {only_if!r}")
        arguments.append(_CONDITIONS[only_if])
    for member, score in zip(encode_all("member", scores), scores.values(), strict=True):
        arguments += [encode_float("score", score), member]
    return arguments


def _bounds(low: float, high: float) -> tuple[bytes, bytes]:
    return encode_float("low", low), encode_float("high", high)


def _scored(reply: ReceivedReply) -> list[Scored]:
    return [Scored(member, double(score)) for member, score in pairs(reply)]


def _pair(reply: ReceivedReply) -> Scored:
    match reply:
        case [bytes(member), score]:
            return Scored(member, double(score))
    raise UnexpectedReplyError("expected a member and its score")


def _first(reply: ReceivedReply) -> Scored | None:
    return next(iter(_scored(reply)), None)
