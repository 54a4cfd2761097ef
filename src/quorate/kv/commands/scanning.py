"""Implements `HSCAN`, `SSCAN` and `ZSCAN`, and the parsing and paging they share with `SCAN`.

A cursor is a position in `HashedDict` order, so it is valid on every node.
"""

from collections.abc import Callable
from typing import Any, Final
from zlib import crc32

from quorate.kv.commands.members import HASHED_PER_STEP, checked
from quorate.kv.commands.name_filter import NameFilter
from quorate.kv.data.database import MAX_SCANNED_BYTES
from quorate.kv.data.hashed_dict import BUCKET_KEYS, END, HashedDict
from quorate.kv.data.types.hash_value import Hash
from quorate.kv.data.types.keyed import MAX_LISTED, Keyed
from quorate.kv.data.types.packed import names_between
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.parsing import syntax_error
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError
from quorate.kv.old_levels import caps, prices
from quorate.protocol.replies import Reply
from quorate.slices import in_parts, pause_point

DEFAULT_COUNT: Final = 10
_LONGEST_CURSOR: Final = 20
_PAGE_NAMES: Final = 1_000
"""A scan reads pages of up to this many names."""
_PAGE_PATTERN_BYTES: Final = 100_000
"""Limits the names per page times the pattern's length, so long patterns get smaller pages."""
_NAMES_PER_PAUSE: Final = 256
_SCAN_STEPS: Final = 8
_FOUND_STEPS: Final = 4

ReadPage = Callable[[int, int], tuple[int, list[bytes]]]
"""Takes a cursor and a count. Returns the next cursor, and the items of the reply."""


def parse_cursor(cursor: bytes) -> int:
    """Parses a cursor, which is an unsigned 64-bit integer."""
    if len(cursor) > _LONGEST_CURSOR or not cursor.isdigit() or int(cursor) >= 2**64:
        raise RefusedError("invalid cursor")
    return int(cursor)


def check_count(count: int) -> int:
    """Validates and returns the COUNT argument."""
    if count < 1:
        raise syntax_error()
    return count


def scan_pages(
    context: Context, cursor: int, count: int, pattern: bytes, read_page: ReadPage
) -> Reply:
    """Scans about `count` names; fewer if they are long or would exceed a work or reply limit."""
    caps.check_scan_pattern(context, pattern)
    page_names = max(1, min(_PAGE_NAMES, _PAGE_PATTERN_BYTES // (len(pattern) + 1)))
    count = caps.scan_count(context, count, page_names)
    # Reserve half of the steps for the last page and the reply.
    last_step = context.steps + context.batch_steps // 2
    cursor, found = read_page(cursor, min(count, page_names))
    size = sum(map(len, found))
    while cursor and count > page_names and context.steps < last_step:
        count -= page_names
        following, more = read_page(cursor, min(count, page_names))
        size += sum(map(len, more))
        if size > context.max_reply_bytes // 2:
            break
        cursor = following
        found += more
    return [b"%d" % cursor, found]


def matching(context: Context, pattern: bytes, names: list[bytes]) -> list[bytes]:
    """Returns the names of a page that match a pattern."""
    if pattern == b"*":
        return names
    name_filter = NameFilter(pattern)
    groups = [name_filter.candidates(part) for part in in_parts(names, _NAMES_PER_PAUSE)]
    name_filter.narrow(context, groups)
    return [name for group in groups for name in group]


def scan_members[ValueT](
    context: Context,
    key: bytes,
    kind: type[Keyed[ValueT]],
    arguments: tuple[bytes, ...],
    as_text: Callable[[ValueT], bytes] | None = None,
) -> Reply:
    """Executes a scan of a collection.

    Args:
        context: the command's context.
        key: the key that holds the collection.
        kind: the class of the collection.
        arguments: the cursor and the options.
        as_text: formats the value that follows each member; None for no values.
    """
    cursor = parse_cursor(arguments[0])
    collection = context.collection(key, kind)
    if not len(collection):
        return [b"0", []]
    count, pattern, has_values = _parse_options(arguments[1:], is_hash=isinstance(collection, Hash))
    weight, now_ms = prices.scanned_byte_weight(context, pattern), context.keyspace.clock.now_ms

    def read_page(start: int, page_names: int) -> tuple[int, list[bytes]]:
        following, members = next_page(context, collection, start, page_names, weight)
        context.spend(_FOUND_STEPS * len(members) * (1 if as_text is None else 2))
        prices.spend_on_scanned_members(context, pattern, members)
        found: list[bytes] = []
        members = matching(context, pattern, members)
        collection.select(members)
        for member in members:
            value = collection.value_at(member, now_ms)
            if value is not None:
                found.append(member)
                if as_text is not None and has_values:
                    found.append(as_text(value))
        return following, checked(context, found) if start == cursor else found

    return scan_pages(context, cursor, count, pattern, read_page)


def _parse_options(arguments: tuple[bytes, ...], *, is_hash: bool) -> tuple[int, bytes, bool]:
    """Returns the count, the pattern, and whether values are wanted."""
    count, pattern, has_values = DEFAULT_COUNT, b"*", True
    rest = iter(arguments)
    for name in rest:
        pause_point()
        option = name.upper()
        if option == b"NOVALUES":
            if not is_hash:
                raise RefusedError("NOVALUES option can only be used in HSCAN")
            has_values = False
            continue
        argument = next(rest, None)
        if argument is None or option not in {b"COUNT", b"MATCH"}:
            raise syntax_error()
        if option == b"COUNT":
            count = check_count(parse_integer(argument))
        else:
            pattern = argument
    return count, pattern, has_values


def next_page[ValueT](
    context: Context, collection: Keyed[ValueT], cursor: int, count: int, weight: int = 1
) -> tuple[int, list[bytes]]:
    """Returns the next cursor and about `count` members.

    Each byte of a member counts `weight` times towards the page size.
    """
    length, name_bytes = len(collection), collection.name_bytes
    hashed = length if collection.is_temporary else min(count + BUCKET_KEYS, length)
    context.spend_always(_SCAN_STEPS * hashed + name_bytes * hashed // length // HASHED_PER_STEP)
    is_paged = collection.is_hashed or length > MAX_LISTED
    if not is_paged and max(collection.content_bytes, weight * name_bytes) <= MAX_SCANNED_BYTES:
        names = collection.names()  # like Redis, return a small collection in one page
        if cursor and collection.is_temporary:  # it had more members when the scan began
            names = [name for name in names if crc32(name) >= cursor]
        return 0, names
    members: dict[bytes, Any] | HashedDict[Any]
    if collection.packed is not None and (
        collection.content_bytes + weight * name_bytes <= MAX_SCANNED_BYTES
    ):
        first = _first_names(names_between(collection.packed, 0, length), cursor, count)
        members = dict.fromkeys(first, True)  # the values are too short to end the page
    else:
        members = collection.members
    if not isinstance(members, HashedDict):
        members = HashedDict(members)
    page: list[bytes] = []
    last, size = cursor, 0
    for position, member, value in members.items(cursor):
        size += weight * len(member) + (len(value) if isinstance(value, bytes) else 0)
        if page and (len(page) >= count or size > MAX_SCANNED_BYTES) and position != last:
            return position, page
        last = position
        page.append(member)
        if len(page) % _NAMES_PER_PAUSE == 0:
            pause_point()
    return 0, page


def _first_names(names: list[bytes], cursor: int, count: int) -> list[bytes]:
    """Returns at least the names of a page and the name after it, so that few need sorting."""
    hashes = list(map(crc32, names))
    likely_end = cursor + 2 * (count + 1) * (END // len(names))  # the hashes are spread evenly
    ahead = sorted({each for each in hashes if cursor <= each < likely_end})
    end = ahead[count] + 1 if count < len(ahead) else END
    return [name for number, name in enumerate(names) if cursor <= hashes[number] < end]
