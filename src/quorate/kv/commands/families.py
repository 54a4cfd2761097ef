"""Collects the data commands of all families into one table, by upper-case name."""

from quorate.kv.commands.blocking_pops import BLOCKING_LISTS, BLOCKING_SORTED_SETS
from quorate.kv.commands.dumps.dump import DUMPING
from quorate.kv.commands.dumps.restore import RESTORING
from quorate.kv.commands.dumps.stream_loading import STREAM_LOADING
from quorate.kv.commands.expiry import EXPIRY
from quorate.kv.commands.geo.basic import GEO
from quorate.kv.commands.geo.searches import GEO_SEARCHES
from quorate.kv.commands.hashes.basic import HASHES
from quorate.kv.commands.hashes.field_expiry import FIELD_EXPIRY
from quorate.kv.commands.hashes.field_updates import FIELD_UPDATES
from quorate.kv.commands.inspection import INSPECTION
from quorate.kv.commands.keys import KEYS
from quorate.kv.commands.leases import LEASES
from quorate.kv.commands.lists.basic import LISTS
from quorate.kv.commands.lists.search import LIST_SEARCH
from quorate.kv.commands.messages import MESSAGES
from quorate.kv.commands.sets.algebra import SET_ALGEBRA
from quorate.kv.commands.sets.basic import SETS
from quorate.kv.commands.sort import SORTING
from quorate.kv.commands.sorted_sets.algebra import SORTED_ALGEBRA
from quorate.kv.commands.sorted_sets.basic import SORTED_SETS
from quorate.kv.commands.sorted_sets.ranges import SORTED_RANGES
from quorate.kv.commands.sorted_sets.removal import SORTED_REMOVAL
from quorate.kv.commands.streams.entries import STREAM_ENTRIES
from quorate.kv.commands.streams.feeds import FEEDS
from quorate.kv.commands.streams.groups import STREAM_GROUPS
from quorate.kv.commands.streams.info import STREAM_INFO
from quorate.kv.commands.streams.pending import STREAM_PENDING
from quorate.kv.commands.streams.reading import STREAM_READING
from quorate.kv.commands.strings.basic import STRINGS
from quorate.kv.commands.strings.bitfields import BITFIELDS
from quorate.kv.commands.strings.bits import BITS
from quorate.kv.commands.strings.conditional import CONDITIONAL
from quorate.kv.commands.strings.counters import COUNTERS
from quorate.kv.commands.strings.hyperloglog import HYPERLOGLOGS
from quorate.kv.commands.strings.lcs import SUBSEQUENCES
from quorate.kv.definitions.definition import Command

DATA_FAMILIES = (
    STRINGS,
    CONDITIONAL,
    SUBSEQUENCES,
    COUNTERS,
    BITS,
    BITFIELDS,
    LISTS,
    LIST_SEARCH,
    BLOCKING_LISTS,
    HASHES,
    FIELD_EXPIRY,
    FIELD_UPDATES,
    SETS,
    SET_ALGEBRA,
    SORTED_SETS,
    SORTED_ALGEBRA,
    SORTED_RANGES,
    SORTED_REMOVAL,
    BLOCKING_SORTED_SETS,
    STREAM_ENTRIES,
    STREAM_READING,
    STREAM_GROUPS,
    STREAM_PENDING,
    STREAM_INFO,
    GEO,
    GEO_SEARCHES,
    HYPERLOGLOGS,
    SORTING,
    KEYS,
    EXPIRY,
    DUMPING,
    RESTORING,
    STREAM_LOADING,
    INSPECTION,
    LEASES,
    FEEDS,
    MESSAGES,
)
DATA_COMMANDS: dict[bytes, Command] = {
    name: command for family in DATA_FAMILIES for name, command in family.commands.items()
}
