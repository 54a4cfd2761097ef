"""All members of a hash, a set or a sorted set, or random ones. Expired fields are left out.

The functions pay for finding the members and for their places in a reply. The caller checks the
size of the reply.
"""

from typing import Final

from quorate.kv.errors import CommandError
from quorate.kv.hashed_dict import BUCKET_KEYS
from quorate.kv.keyed import Keyed, ValueT
from quorate.kv.keyspace import Call
from quorate.kv.parsing import parse_signed_count, syntax_error
from quorate.kv.syntax import MAX_INTEGER

REPLY_STEPS: Final = 2
LOOKUP_STEPS: Final = 2
HASHED_PER_STEP: Final = 256
"""Bytes of members."""
_ORDER_STEPS: Final = 3
_DRAW_STEPS: Final = 5
_RANK_STEPS: Final = 10


def order_steps(value: Keyed[ValueT]) -> int:
    """Returns the cost of putting all members in order."""
    return _ORDER_STEPS * len(value) + value.name_bytes // HASHED_PER_STEP


def lookup_steps(members: list[bytes]) -> int:
    """Returns the cost of finding these members in a collection."""
    return LOOKUP_STEPS * len(members) + sum(map(len, members)) // HASHED_PER_STEP


def all_members(call: Call, value: Keyed[ValueT]) -> list[bytes]:
    """Returns the members in order."""
    now_ms = call.keyspace.clock.now_ms
    call.spend(order_steps(value) + REPLY_STEPS * len(value))
    if not value.expired_at(now_ms):
        return value.names()
    call.spend(LOOKUP_STEPS * len(value))
    return [member for member in value.names() if value.value_at(member, now_ms) is not None]


def checked(call: Call, words: list[bytes]) -> list[bytes]:
    """Returns the words, or refuses the command if they are too long for a reply."""
    call.check_reply(sum(map(len, words)))
    return words


def parse_random_count(arguments: tuple[bytes, ...], option: bytes) -> tuple[int, bool]:
    """Parses `count [OPTION]`. Returns the count, and whether the option is given."""
    count = parse_signed_count(arguments[0])
    if len(arguments) == 1:
        return count, False
    if len(arguments) > 2 or arguments[1].upper() != option:
        raise syntax_error()
    if abs(count) > MAX_INTEGER // 2:
        raise CommandError("value is out of range")
    return count, True


def random_member(call: Call, value: Keyed[ValueT]) -> bytes | None:
    """Returns one member, and checks it as a reply; None if there is none."""
    members = random_members(call, value, -1)
    return checked(call, members)[0] if members else None


def random_members(call: Call, value: Keyed[ValueT], count: int) -> list[bytes]:
    """Returns up to `count` distinct members, or exactly `-count` members that may repeat.

    Every choice has the same probability.
    """
    now_ms, length, wanted = call.keyspace.clock.now_ms, len(value), abs(count)
    expired = value.expired_at(now_ms)
    if not count or length == expired:
        return []
    if count >= length - expired:
        return all_members(call, value)
    call.spend((_DRAW_STEPS + REPLY_STEPS) * wanted)
    draws = wanted * length // (length - expired)  # on average, with those of expired fields
    if draws * _RANK_STEPS >= length:
        members = all_members(call, value)
        ranks = _RandomRanks(call, len(members), are_distinct=count > 0)
        return [members[ranks.draw()] for _ in range(wanted)]
    # Each draw may sort a bucket. Whether it does differs between servers, so it is always paid.
    sorting = order_steps(value) * min(draws * BUCKET_KEYS // 2, length) // length
    call.spend(_RANK_STEPS * draws + sorting)
    ranks = _RandomRanks(call, length, are_distinct=count > 0)
    chosen: list[bytes] = []
    while len(chosen) < wanted:
        member = value.member_at(ranks.draw())
        if not expired or value.value_at(member, now_ms) is not None:
            chosen.append(member)
    return chosen


class _RandomRanks:
    """Numbers below a limit. Distinct ones come from a Fisher-Yates shuffle, one step at a time."""

    def __init__(self, call: Call, limit: int, *, are_distinct: bool) -> None:
        self._random = call.random()
        self._limit = limit
        self._are_distinct = are_distinct
        self._moved: dict[int, int] = {}

    def draw(self) -> int:
        place = self._random.below(self._limit)
        if not self._are_distinct:
            return place
        self._limit -= 1
        rank = self._moved.get(place, place)
        self._moved[place] = self._moved.get(self._limit, self._limit)
        return rank
