"""`CONFIG SET maxmemory`. The limit belongs to the cluster, so this call is a write."""

import re

from quorate.kv.collection import COLLECTIONS_LEVEL
from quorate.kv.errors import CommandError
from quorate.kv.syntax import MAX_INTEGER

_UNITS = {
    b"": 1,
    b"b": 1,
    b"k": 10**3,
    b"m": 10**6,
    b"g": 10**9,
    b"kb": 2**10,
    b"mb": 2**20,
    b"gb": 2**30,
}
_size = re.compile(rb"([0-9]{1,19})([kmg]?b?)").fullmatch
_POLICY = (b"maxmemory-policy", b"noeviction")


def sets_max_memory(words: list[bytes], level: int) -> bool:
    """Whether a call of `CONFIG` sets the limit, alone or with the only policy that there is."""
    return _value(words, level) is not None


def _value(words: list[bytes], level: int) -> bytes | None:
    if level < COLLECTIONS_LEVEL or len(words) not in {4, 6} or words[1].upper() != b"SET":
        return None
    pairs = [(words[n].lower(), words[n + 1].lower()) for n in range(2, len(words), 2)]
    match [pair for pair in pairs if pair != _POLICY]:
        case [(b"maxmemory", value)]:
            return value
        case _:
            return None


def parse_max_memory(words: list[bytes], level: int) -> int | None:
    """Returns the limit that such a call sets, in bytes; None for any other call of `CONFIG`."""
    value = _value(words, level)
    if value is None:
        return None
    found = _size(value)
    if found is None or (size := int(found[1]) * _UNITS[found[2]]) > MAX_INTEGER:
        raise CommandError(
            "CONFIG SET failed (possibly related to argument 'maxmemory') - argument must be a "
            "memory value"
        )
    return size
