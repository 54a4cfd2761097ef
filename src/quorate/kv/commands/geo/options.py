"""Parses the arguments of geo commands, and validates them in the same order as Redis."""

from quorate.kv.commands.geo.geohash import MAX_LATITUDE, MAX_LONGITUDE, Position, position_of
from quorate.kv.data.types.sorted_value import SortedSet
from quorate.kv.definitions.parsing import syntax_error
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError
from quorate.protocol.doubles import parse_double
from quorate.slices import pause_point

_UNITS_M = {b"M": 1.0, b"KM": 1000.0, b"FT": 0.3048, b"MI": 1609.34}

# The options of each kind of search, with the number of their arguments.
_DETAILS = (b"WITHDIST", b"WITHHASH", b"WITHCOORD")
RADIUS_OPTIONS = dict.fromkeys((*_DETAILS, b"ANY", b"ASC", b"DESC"), 0) | {b"COUNT": 1}
RADIUS_STORE_OPTIONS = RADIUS_OPTIONS | {b"STORE": 1, b"STOREDIST": 1}
SEARCH_OPTIONS = RADIUS_OPTIONS | {b"FROMMEMBER": 1, b"FROMLONLAT": 2, b"BYRADIUS": 2, b"BYBOX": 3}
SEARCH_STORE_OPTIONS = SEARCH_OPTIONS | {b"STOREDIST": 0}

_CENTRES = frozenset({b"FROMMEMBER", b"FROMLONLAT"})
_SHAPES = frozenset({b"BYRADIUS", b"BYBOX"})


def _number(argument: bytes, error: str = "value is not a valid float") -> float:
    number = parse_double(argument)
    if number is None:
        raise RefusedError(error)
    return number


def parse_position(longitude: bytes, latitude: bytes) -> Position:
    east, north = _number(longitude), _number(latitude)
    if abs(east) > MAX_LONGITUDE or abs(north) > MAX_LATITUDE:
        raise RefusedError(f"invalid longitude,latitude pair {east:f},{north:f}")
    return east, north


def parse_unit_m(argument: bytes) -> float:
    unit_m = _UNITS_M.get(argument.upper())
    if unit_m is None:
        raise RefusedError("unsupported unit provided. please use M, KM, FT, MI")
    return unit_m


class Search:
    """What a search asks for.

    Attributes:
        positions: the sorted set to search.
        destination: the key for the result; None if the result is the reply.
        given: the names of all options of the call.
        centre: see `Area`.
        lengths: see `Area`.
        unit_m: the unit of the lengths and of the distances in the result, in metres.
        count: the most members in the result; None for all.
        order: `ASC`, `DESC` or empty.
        stores_distances: whether the stored scores are distances instead of positions.
    """

    def __init__(self, positions: SortedSet, destination: bytes | None = None) -> None:
        self.positions = positions
        self.destination = destination
        self.given: set[bytes] = set()
        self.centre: Position = (0.0, 0.0)
        self.lengths = [0.0]
        self.unit_m = 1.0
        self.count: int | None = None
        self.order = b""
        self.stores_distances = False

    @property
    def has_details(self) -> bool:
        return not self.given.isdisjoint(_DETAILS)

    def parse(self, command: str, options: dict[bytes, int], arguments: tuple[bytes, ...]) -> None:
        """Parses all options, and checks that they are compatible."""
        position = 0
        while position < len(arguments):
            pause_point()
            name = arguments[position].upper()
            end = position + 1 + options.get(name, 0)
            self.given.add(name)
            if (
                name not in options
                or end > len(arguments)
                or self.given >= _CENTRES
                or self.given >= _SHAPES
            ):
                raise syntax_error()
            self.set_option(name, *arguments[position + 1 : end])
            position = end
        is_search = b"BYBOX" in options
        if self.destination is not None and self.has_details:
            subject = command if is_search else f"STORE option in {command}"
            raise RefusedError(
                f"{subject} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            )
        if is_search and self.given.isdisjoint(_CENTRES):
            raise RefusedError(
                f"exactly one of FROMMEMBER or FROMLONLAT can be specified for {command}"
            )
        if is_search and self.given.isdisjoint(_SHAPES):
            raise RefusedError(f"exactly one of BYRADIUS and BYBOX can be specified for {command}")
        if b"ANY" in self.given and self.count is None:
            raise RefusedError("the ANY argument requires COUNT argument")

    def set_option(self, name: bytes, *arguments: bytes) -> None:
        match name:
            case b"ASC" | b"DESC":
                self.order = name
            case b"COUNT":
                self.count = parse_integer(arguments[0])
                if self.count <= 0:
                    raise RefusedError("COUNT must be > 0")
            case b"STORE" | b"STOREDIST":
                self.destination = arguments[0] if arguments else self.destination
                self.stores_distances = name == b"STOREDIST"
            case b"FROMLONLAT":
                self.centre = parse_position(*arguments)
            case b"FROMMEMBER" if len(self.positions):
                score = self.positions.get(arguments[0])
                if score is None:
                    raise RefusedError("could not decode requested zset member")
                self.centre = position_of(score)
            case b"BYRADIUS":
                self._set_lengths(["radius"], arguments)
            case b"BYBOX":
                self._set_lengths(["width", "height"], arguments)

    def _set_lengths(self, names: list[str], arguments: tuple[bytes, ...]) -> None:
        self.lengths = [
            _number(arguments[n], f"need numeric {name}") for n, name in enumerate(names)
        ]
        if min(self.lengths) < 0:
            raise RefusedError(f"{' or '.join(reversed(names))} cannot be negative")
        self.unit_m = parse_unit_m(arguments[-1])
