"""The commands on keys and their values, by name in capitals. Scripts can call all of them."""

from quorate.kv import (  # noqa: F401 - add commands to their families
    bitfields,
    common_bytes,
    geo_searches,
    list_search,
    sorted_algebra,
    sorted_ranges,
    sorted_removal,
)
from quorate.kv.bits import BITS
from quorate.kv.counters import COUNTERS
from quorate.kv.definition import Command
from quorate.kv.expiry import EXPIRY
from quorate.kv.field_expiry import FIELD_EXPIRY
from quorate.kv.geo import GEO
from quorate.kv.hashes import HASHES
from quorate.kv.hyperloglogs import HYPERLOGLOGS
from quorate.kv.inspection import INSPECTION
from quorate.kv.keys import KEYS
from quorate.kv.lists import LISTS
from quorate.kv.set_algebra import SET_ALGEBRA
from quorate.kv.sets import SETS
from quorate.kv.sorted_sets import SORTED_SETS
from quorate.kv.sorting import SORTING
from quorate.kv.strings import STRINGS

DATA_FAMILIES = (
    STRINGS,
    COUNTERS,
    BITS,
    LISTS,
    HASHES,
    FIELD_EXPIRY,
    SETS,
    SET_ALGEBRA,
    SORTED_SETS,
    GEO,
    HYPERLOGLOGS,
    SORTING,
    KEYS,
    EXPIRY,
    INSPECTION,
)
DATA_COMMANDS: dict[bytes, Command] = {
    name: command for family in DATA_FAMILIES for name, command in family.commands.items()
}
