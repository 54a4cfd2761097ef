"""The commands that find the members of a sorted set within a circle or a box."""

from collections.abc import Iterator
from functools import partial
from itertools import islice
from operator import itemgetter

from quorate.kv.commands.geo.areas import Area
from quorate.kv.commands.geo.basic import (
    FURTHER_POSITION_STEPS,
    POSITION_BYTES,
    POSITION_STEPS,
    POSITIONS_PER_PART,
    distance_reply,
    position_reply,
)
from quorate.kv.commands.geo.geohash import position_of
from quorate.kv.commands.geo.options import (
    RADIUS_OPTIONS,
    RADIUS_STORE_OPTIONS,
    SEARCH_OPTIONS,
    SEARCH_STORE_OPTIONS,
    Search,
)
from quorate.kv.commands.sorted_sets.results import STORE_STEPS, read_entries, store
from quorate.kv.data.types.sorted_value import SortedSet, entries_of, member_of, score_of
from quorate.kv.definitions.access import READ, WRITE, UsedKeys
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family, Returns
from quorate.kv.parts import sorted_in_parts
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply
from quorate.slices import PART_ITEMS, in_parts, pause_point

GEO_SEARCHES = Family("geo")
_command = partial(GEO_SEARCHES.command, level=5, is_raw=True, is_slow=True)


_BATCH = 32
"""Cells with more members than this are subdivided, to skip the parts outside the area."""
_MAX_DIVIDED_DEPTH = 24

_AREA_STEPS = 300
_ARGUMENT_STEPS = 15
_CELL_STEPS = 80
_CIRCLE_STEPS = 25
_BOX_STEPS = 40
"""The cost of testing one member against a circle or a box, respectively."""
_DETAIL_STEPS = 12
_SORT_STEPS = 4
_FURTHER_STEPS = 15
"""The extra cost, since level 7, of testing a member and of sorting a member."""
_DETAIL_BYTES = POSITION_BYTES + 32
_ROW_BYTES = 320
"""Half the memory of a result with its position. That is far more than its encoded size."""

_Match = tuple[float, bytes, float]
"""Distance in metres, member and score."""

_UNIT = "<M | KM | FT | MI>"
_DETAILS = "[WITHCOORD] [WITHDIST] [WITHHASH]"
_RADIUS = f"radius {_UNIT} {_DETAILS} [COUNT count [ANY]] [ASC | DESC]"
_STORE = "[STORE key | STOREDIST key]"
_SEARCH = (
    "<FROMMEMBER member | FROMLONLAT longitude latitude> "
    f"<BYRADIUS radius {_UNIT} | BYBOX width height {_UNIT}> [ASC | DESC] [COUNT count [ANY]]"
)


def _search_in(
    context: Context, key: bytes, arguments: tuple[bytes, ...], destination: bytes | None = None
) -> Search:
    """Charges for the arguments, and returns a `Search` that has not parsed them yet."""
    context.spend(_AREA_STEPS + _ARGUMENT_STEPS * len(arguments))
    return Search(context.collection(key, SortedSet), destination)


def _ranks(context: Context, positions: SortedSet, area: Area) -> Iterator[tuple[int, int]]:
    """Yields ranges of ranks that together contain all members in an area."""
    cells = area.cells()[::-1]
    while cells:
        cell = cells.pop()
        context.spend_always(_CELL_STEPS)
        start, stop = map(positions.rank, cell.scores)
        if start == stop or not area.may_overlap(cell):
            continue
        if stop - start > _BATCH and cell.depth <= _MAX_DIVIDED_DEPTH:
            cells += reversed(cell.quarters())
        else:
            for first in range(start, stop, _BATCH):
                yield first, min(first + _BATCH, stop)


def _matches(context: Context, positions: SortedSet, area: Area) -> Iterator[_Match]:
    steps = _BOX_STEPS if area.is_box else _CIRCLE_STEPS
    if context.level >= Since.WORK_CEILING:
        steps += _FURTHER_STEPS
    for start, stop in _ranks(context, positions, area):
        for entry in read_entries(context, positions, start, stop, steps):
            score = score_of(entry)
            distance_m = area.distance_within_m(position_of(score))
            if distance_m is not None:
                yield distance_m, member_of(entry), score


def _run(context: Context, search: Search, event: bytes = b"georadiusstore") -> Reply:
    """Returns the matches, or stores them and emits the keyspace event `event`."""
    takes_any = b"ANY" in search.given
    matches = _matches(
        context, search.positions, Area(search.centre, search.lengths, search.unit_m)
    )
    count = min(search.count or len(search.positions), len(search.positions))
    if takes_any:
        matches = islice(matches, count)
    if search.order or (search.count and not takes_any):
        found = _first_by_distance(context, matches, count, is_descending=search.order == b"DESC")
    else:
        found = [*matches]
    if search.destination is None:
        return _answer(context, search, found)
    context.spend_always((_SORT_STEPS + STORE_STEPS) * len(found))
    scores = {
        member: distance_m / search.unit_m if search.stores_distances else score
        for distance_m, member, score in _taken(found)
    }
    return store(context, search.destination, entries_of(scores), event)


def _first_by_distance(
    context: Context, matches: Iterator[_Match], count: int, *, is_descending: bool
) -> list[_Match]:
    """Returns the `count` nearest or farthest matches, without keeping many more in memory."""
    key = _negated_distance if is_descending else itemgetter(0)
    found: list[_Match] = []
    while more := [*islice(matches, max(count, PART_ITEMS))]:
        context.spend(_FURTHER_STEPS * len(more))
        found = sorted_in_parts(found + more, key=key)
        del found[count:]
    return found


def _negated_distance(match: _Match) -> float:
    return -match[0]


def _taken(found: list[_Match]) -> Iterator[_Match]:
    """Yields the matches in order and frees them, with pause points."""
    found.reverse()
    while found:
        if len(found) % POSITIONS_PER_PART == 0:
            pause_point()
        yield found.pop()


def _answer(context: Context, search: Search, found: list[_Match]) -> Reply:
    size = sum(len(member) for part in in_parts(found) for _, member, _ in part)
    context.check_reply(size + search.has_details * _DETAIL_BYTES * len(found))
    if not search.has_details:
        return [member for _, member, _ in _taken(found)]
    has_positions = b"WITHCOORD" in search.given
    if has_positions and context.level >= Since.REPLY_LIMIT:
        context.check_reply(size + _ROW_BYTES * len(found))
    context.spend_always(len(found) * (_DETAIL_STEPS + POSITION_STEPS * has_positions))
    context.spend(len(found) * FURTHER_POSITION_STEPS * has_positions)
    rows: list[Reply] = []
    for distance_m, member, score in _taken(found):
        row: list[Reply] = [member]
        if b"WITHDIST" in search.given:
            row.append(distance_reply(distance_m / search.unit_m))
        if b"WITHHASH" in search.given:
            row.append(int(score))
        if has_positions:
            row.append(position_reply(score))
        rows.append(row)
    return rows


@_command(
    f"GEOSEARCH key {_SEARCH} {_DETAILS}",
    "readonly",
    "Returns the members within a circle or box. COUNT selects the nearest members, or with ANY "
    "the first ones found.",
)
def geosearch(context: Context, key: bytes, *arguments: bytes) -> Reply:
    search = _search_in(context, key, arguments)
    search.parse("GEOSEARCH", SEARCH_OPTIONS, arguments)
    return _run(context, search)


@_command(
    f"GEOSEARCHSTORE destination source {_SEARCH} [STOREDIST]",
    "write denyoom",
    "Stores the members that GEOSEARCH finds, with positions or distances. Returns their number.",
    keys="w r",
)
def geosearchstore(context: Context, destination: bytes, source: bytes, *arguments: bytes) -> Reply:
    search = _search_in(context, source, arguments, destination)
    search.parse("GEOSEARCHSTORE", SEARCH_STORE_OPTIONS, arguments)
    return _run(context, search, b"geosearchstore")


# ---------------------------------------------------------------------- the older forms


def _radius_keys(first_option: int, arguments: list[bytes]) -> UsedKeys:
    used = [(arguments[1], READ)]
    options = iter(arguments[first_option:])
    for argument in options:
        pause_point()
        if argument.upper() in {b"STORE", b"STOREDIST"}:
            used += [(key, WRITE) for key in islice(options, 1)]
    return used


def _around_position(
    context: Context, options: dict[bytes, int], key: bytes, *arguments: bytes
) -> Reply:
    search = _search_in(context, key, arguments)
    search.set_option(b"FROMLONLAT", *arguments[:2])
    search.set_option(b"BYRADIUS", *arguments[2:4])
    search.parse("GEORADIUS", options, arguments[4:])
    return _run(context, search)


def _around_member(
    context: Context, options: dict[bytes, int], key: bytes, *arguments: bytes
) -> Reply:
    search = _search_in(context, key, arguments)
    if len(search.positions):  # Redis does not validate the radius for a missing key
        search.set_option(b"FROMMEMBER", arguments[0])
        search.set_option(b"BYRADIUS", *arguments[1:3])
    search.parse("GEORADIUS", options, arguments[3:])
    return _run(context, search)


@_command(
    f"GEORADIUS key longitude latitude {_RADIUS} {_STORE}",
    "write denyoom movablekeys",
    "An older form of GEOSEARCH and GEOSEARCHSTORE, for a circle around a position.",
    keys=partial(_radius_keys, 6),
    returns=Returns.MEMBERS,
)
def georadius(context: Context, *arguments: bytes) -> Reply:
    return _around_position(context, RADIUS_STORE_OPTIONS, *arguments)


@_command(f"GEORADIUS_RO key longitude latitude {_RADIUS}", "readonly", "Read-only GEORADIUS.")
def georadius_ro(context: Context, *arguments: bytes) -> Reply:
    return _around_position(context, RADIUS_OPTIONS, *arguments)


@_command(
    f"GEORADIUSBYMEMBER key member {_RADIUS} {_STORE}",
    "write denyoom movablekeys",
    "An older form of GEOSEARCH and GEOSEARCHSTORE, for a circle around a member.",
    keys=partial(_radius_keys, 5),
    returns=Returns.MEMBERS,
)
def georadiusbymember(context: Context, *arguments: bytes) -> Reply:
    return _around_member(context, RADIUS_STORE_OPTIONS, *arguments)


@_command(f"GEORADIUSBYMEMBER_RO key member {_RADIUS}", "readonly", "Read-only GEORADIUSBYMEMBER.")
def georadiusbymember_ro(context: Context, *arguments: bytes) -> Reply:
    return _around_member(context, RADIUS_OPTIONS, *arguments)
