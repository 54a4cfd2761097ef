"""`HSCAN`, `SSCAN` and `ZSCAN`, and the arguments that they share with `SCAN`.

A cursor is a position in the order of a `HashedDict`, so it is valid on every server.
"""

from collections.abc import Callable
from typing import Final

from quorate.kv.database import MAX_SCANNED_BYTES
from quorate.kv.errors import CommandError
from quorate.kv.glob import glob_matches, glob_steps
from quorate.kv.hash_value import Hash
from quorate.kv.hashed_dict import BUCKET_KEYS, HashedDict
from quorate.kv.keyed import Keyed, ValueT
from quorate.kv.keyspace import Call
from quorate.kv.members import HASHED_PER_STEP, checked
from quorate.kv.parsing import syntax_error
from quorate.kv.replies import Reply
from quorate.kv.syntax import parse_integer

DEFAULT_COUNT: Final = 10
_LONGEST_CURSOR: Final = 20
_MAX_COUNT: Final = 1_000
"""A scan looks at no more names at a time, whatever its COUNT says, for others wait meanwhile."""
_MAX_PATTERN_BYTES: Final = 1024
_MAX_COMPARED_BYTES: Final = 100_000
"""For the same reason, a long pattern is compared with fewer names at a time."""
_SCAN_STEPS: Final = 8
_COMPARED_PER_STEP: Final = 4


def parse_cursor(cursor: bytes) -> int:
    """Returns an unsigned integer of 64 bits."""
    if not cursor.isdigit() or len(cursor) > _LONGEST_CURSOR or int(cursor) >= 2**64:
        raise CommandError("invalid cursor")
    return int(cursor)


def limit_count(count: int, pattern: bytes = b"") -> int:
    """Checks COUNT and MATCH. Returns how many names one call looks at."""
    if count < 1:
        raise syntax_error()
    if len(pattern) > _MAX_PATTERN_BYTES:
        raise CommandError(f"pattern exceeds maximum allowed size ({_MAX_PATTERN_BYTES} bytes)")
    return min(count, _MAX_COUNT, _MAX_COMPARED_BYTES // (len(pattern) + 1))


def scan_members(
    call: Call,
    key: bytes,
    kind: type[Keyed[ValueT]],
    arguments: tuple[bytes, ...],
    as_text: Callable[[ValueT], bytes] | None = None,
) -> Reply:
    """Executes a scan of a collection.

    Args:
        call: of the command.
        key: of the collection.
        kind: of the collection.
        arguments: the cursor and the options.
        as_text: formats the value that follows each member; None for no values.
    """
    cursor = parse_cursor(arguments[0])
    collection = call.collection(key, kind)
    if not len(collection):
        return [b"0", []]
    count, pattern, has_values = _parse_options(arguments[1:], is_hash=isinstance(collection, Hash))
    # The part of a pattern behind its first star may be tried at every byte of a member.
    retried = len(pattern.removesuffix(b"*").partition(b"*")[2])
    following, members = next_page(call, collection, cursor, count, max(1, retried))
    compared = len(pattern) * len(members) + retried * sum(map(len, members))
    call.spend(glob_steps(pattern, members) if call.is_scripted else compared // _COMPARED_PER_STEP)
    found: list[bytes] = []
    for member in members:
        value = collection.value_at(member, call.keyspace.clock.now_ms)
        if value is not None and glob_matches(pattern, member):
            found.append(member)
            if as_text is not None and has_values:
                found.append(as_text(value))
    return [b"%d" % following, checked(call, found)]


def _parse_options(words: tuple[bytes, ...], *, is_hash: bool) -> tuple[int, bytes, bool]:
    """Returns the count, the pattern, and whether values are wanted."""
    count, pattern, has_values = DEFAULT_COUNT, b"*", True
    rest = iter(words)
    for word in rest:
        option = word.upper()
        if option == b"NOVALUES":
            if not is_hash:
                raise CommandError("NOVALUES option can only be used in HSCAN")
            has_values = False
            continue
        argument = next(rest, None)
        if argument is None or option not in {b"COUNT", b"MATCH"}:
            raise syntax_error()
        if option == b"COUNT":
            count = limit_count(parse_integer(argument))
        else:
            pattern = argument
    return limit_count(count, pattern), pattern, has_values


def next_page(
    call: Call, collection: Keyed[ValueT], cursor: int, count: int, weight: int = 1
) -> tuple[int, list[bytes]]:
    """Returns the next cursor and about `count` members; each of their bytes has this weight."""
    members, length, name_bytes = collection.members, len(collection), collection.name_bytes
    hashed = min(count + BUCKET_KEYS, length)
    call.spend(_SCAN_STEPS * hashed + name_bytes * hashed // length // HASHED_PER_STEP)
    if not isinstance(members, HashedDict):
        if max(collection.content_bytes, weight * name_bytes) <= MAX_SCANNED_BYTES:
            return 0, collection.names()  # at once, as Redis returns a small collection
        members = HashedDict(members)
    page: list[bytes] = []
    last, size = cursor, 0
    for position, member, value in members.items(cursor):
        size += weight * len(member) + (len(value) if isinstance(value, bytes) else 0)
        if page and (len(page) >= count or size > MAX_SCANNED_BYTES) and position != last:
            return position, page
        last = position
        page.append(member)
    return 0, page
