"""`GEOADD`, `GEOPOS`, `GEOHASH` and `GEODIST`. Positions are stored as scores in a sorted set."""

from collections.abc import Iterator
from functools import partial

from quorate.kv.commands.geo.areas import distance_m
from quorate.kv.commands.geo.geohash import position_of, score_at, standard_geohash
from quorate.kv.commands.geo.options import parse_position, parse_unit_m
from quorate.kv.commands.sorted_sets.basic import zadd
from quorate.kv.data.types.sorted_value import SortedSet
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.parsing import syntax_error
from quorate.protocol.doubles import format_double
from quorate.protocol.replies import NULL_ARRAY, DoubleText, Reply
from quorate.slices import in_parts, pause_point

GEO = Family("geo")
_command = partial(GEO.command, level=5, is_raw=True)

POSITION_STEPS = 30
"""The cost of converting a position from text to a score, or back."""
FURTHER_POSITION_STEPS = 20
"""The cost added to `POSITION_STEPS` since level 7."""
POSITIONS_PER_PART = 256
POSITION_BYTES = 44
"""The size of both coordinates in a reply."""


def distance_reply(distance: float) -> bytes:
    """Formats a distance with four decimals. Like Redis, it multiplies first and then rounds."""
    return b"%d.%04d" % divmod(round(distance * 10_000), 10_000)


def position_reply(score: float) -> Reply:
    return [DoubleText((b"%.17f" % each).rstrip(b"0").rstrip(b".")) for each in position_of(score)]


def _scores(context: Context, key: bytes, members: tuple[bytes, ...]) -> Iterator[float | None]:
    """Yields the score of each member, with pause points."""
    positions = context.collection(key, SortedSet)
    context.spend_always(POSITION_STEPS * len(members))
    context.spend(FURTHER_POSITION_STEPS * len(members))
    context.check_reply(POSITION_BYTES * len(members))
    positions.select(members)
    for part in in_parts(members, POSITIONS_PER_PART):
        yield from map(positions.get, part)


@_command(
    "GEOADD key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]",
    "write denyoom",
    "Adds members with positions to a sorted set, or moves them. Returns how many are new.",
)
def geoadd(context: Context, key: bytes, *arguments: bytes) -> Reply:
    context.spend_always(POSITION_STEPS * len(arguments) // 3)
    context.spend(FURTHER_POSITION_STEPS * len(arguments) // 3)
    first, options = 0, set()
    while first < len(arguments) and (option := arguments[first].upper()) in {b"NX", b"XX", b"CH"}:
        pause_point()
        options.add(option)
        first += 1
    if (len(arguments) - first) % 3 or options >= {b"NX", b"XX"}:
        raise syntax_error()
    pairs = [*arguments[:first]]
    for starts in in_parts(range(first, len(arguments), 3), POSITIONS_PER_PART):
        for start in starts:
            longitude, latitude, member = arguments[start : start + 3]
            pairs += format_double(score_at(parse_position(longitude, latitude))), member
    return zadd(context, key, *pairs)


@_command(
    "GEOPOS key [member ...]", "readonly", "Returns each member's longitude and latitude, or nil."
)
def geopos(context: Context, key: bytes, *members: bytes) -> Reply:
    scores = _scores(context, key, members)
    return [NULL_ARRAY if score is None else position_reply(score) for score in scores]


@_command("GEOHASH key [member ...]", "readonly", "Returns each member's standard geohash, or nil.")
def geohash(context: Context, key: bytes, *members: bytes) -> Reply:
    scores = _scores(context, key, members)
    return [None if score is None else standard_geohash(position_of(score)) for score in scores]


@_command(
    "GEODIST key member1 member2 [M | KM | FT | MI]",
    "readonly",
    "Returns the distance between two members, by default in metres; nil if either is missing.",
)
def geodist(context: Context, key: bytes, first: bytes, second: bytes, *unit: bytes) -> Reply:
    if len(unit) > 1:
        raise syntax_error()
    unit_m = parse_unit_m(unit[0]) if unit else 1.0
    one, other = _scores(context, key, (first, second))
    if one is None or other is None:
        return None
    return distance_reply(distance_m(position_of(one), position_of(other)) / unit_m)
