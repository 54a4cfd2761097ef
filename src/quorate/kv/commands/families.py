"""The commands on keys and their values, by name in capitals. Scripts can call all of them."""

from quorate.kv.commands import list_search  # noqa: F401 - add commands to their families
from quorate.kv.commands.expiry import EXPIRY
from quorate.kv.commands.field_expiry import FIELD_EXPIRY
from quorate.kv.commands.geo import searches as geo_searches  # noqa: F401 - add commands to their families
from quorate.kv.commands.geo.basic import GEO
from quorate.kv.commands.hashes import HASHES
from quorate.kv.commands.inspection import INSPECTION
from quorate.kv.commands.keys import KEYS
from quorate.kv.commands.lists import LISTS
from quorate.kv.commands.set_algebra import SET_ALGEBRA
from quorate.kv.commands.sets import SETS
from quorate.kv.commands.sort import SORTING
from quorate.kv.commands.sorted_sets import algebra as sorted_algebra  # noqa: F401 - add commands to their families
from quorate.kv.commands.sorted_sets import ranges as sorted_ranges  # noqa: F401 - add commands to their families
from quorate.kv.commands.sorted_sets import removal as sorted_removal  # noqa: F401 - add commands to their families
from quorate.kv.commands.sorted_sets.basic import SORTED_SETS
from quorate.kv.commands.strings import bitfields  # noqa: F401 - add commands to their families
from quorate.kv.commands.strings import lcs as common_bytes  # noqa: F401 - add commands to their families
from quorate.kv.commands.strings.basic import STRINGS
from quorate.kv.commands.strings.bits import BITS
from quorate.kv.commands.strings.counters import COUNTERS
from quorate.kv.commands.strings.hyperloglog import HYPERLOGLOGS
from quorate.kv.table.definition import Command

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
