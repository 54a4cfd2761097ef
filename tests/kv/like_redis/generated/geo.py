"""Commands on positions.

Two things may differ from Redis, and are avoided: the last bit of a stored distance, and which of
equally distant members `COUNT` takes. So no two members share a position.
"""

import random

from hypothesis import strategies as st
from tests.kv.comparison import call, keys


def _place(number, variant):
    draw = random.Random(2 * number + variant).uniform
    return draw(12, 16), draw(36, 40), f"place{number}"


def _mostly(right, wrong):
    return st.sampled_from([*right] * 8 + [*wrong])


def _some(*options):
    return st.lists(st.sampled_from(options), max_size=3)


_places = st.builds(
    lambda first, count, variant: [_place(first + n, variant) for n in range(count)],
    st.integers(0, 3),
    st.sampled_from([1, 3, 31, 127, 140]),
    st.booleans(),
)
_members = st.sampled_from(["place0", "place1", "place2", "place3", "place100"])
_wrong_positions = [(181, 0), (0, -85.06), ("x", 0), (0, "nan"), ("-inf", 1), ("", 1)]
_positions = _mostly([(15, 37), (13.5, 38.25), (14, 39), (0, 0)], _wrong_positions)
_lengths = _mostly([0, 30, 100.5, 200, 1000], [-1, "x"])
_units = _mostly(["km", "KM", "m", "ft", "Mi"], ["yd"])
_centre = call("FROMMEMBER", _members) | call("fromlonlat", _positions)
_shape = call("BYRADIUS", _lengths, _units) | call("bybox", _lengths, _lengths, _units)
_choice = _some("ASC", "desc", ("COUNT", 1), ("count", 40), ("COUNT", 3, "ANY"))
_details = _some("WITHDIST", "withhash", "WITHCOORD")
_end = _mostly([()] * 3, ["ANY", "COUNT", ("COUNT", 0), ("COUNT", "x"), "STORE", "BYBOX", "x"])
_store = call("STORE", keys) | call("storedist", keys, "store", keys)
_radius = call(_lengths, _units, _choice, _details | _store | call(_details, _store), _end)
_search = call(_centre, _shape, _choice) | st.lists(_centre | _shape | _choice, max_size=4)

additions = call("GEOADD", keys, _places)
commands = st.one_of(
    additions,
    call("GEOADD", keys, _some("NX", "xx", "CH"), _places | st.just(()), _end),
    call("GEOADD", keys, _places, st.sampled_from(_wrong_positions), _members),
    call("GEOPOS", keys, st.lists(_members, max_size=3)),
    call("GEOHASH", keys, st.lists(_members, max_size=3)),
    call("GEODIST", keys, _members, _members, st.lists(_units, max_size=2)),
    call(st.sampled_from(["GEORADIUS", "GEORADIUS_RO"]), keys, _positions, _radius),
    call(st.sampled_from(["GEORADIUSBYMEMBER", "GEORADIUSBYMEMBER_RO"]), keys, _members, _radius),
    call("GEOSEARCH", keys, _search, _details, _end),
    call("GEOSEARCHSTORE", keys, keys, _search, _end | _details),
    call("GEOSEARCHSTORE", keys, keys, _centre, "BYRADIUS", "0", _units, "STOREDIST"),
)
