"""Describes what each release of Redis and Valkey can load.

Both read RDB versions up to 11. They added hash field deadlines separately, Redis in version 12 and
Valkey in version 80, and each rejects the other's version.

Some releases write the `DISPUTED_SIZES` without padding, and misread the padded form. Later ones
pad again, but still read the unpadded form: Valkey always, and Redis only in RDB versions 14 and
15. What is written for patch 0 therefore suits all patches, so the patch number is optional.
"""

import re
from typing import Final, NamedTuple

OF_REDIS_5: Final = 9
OF_REDIS_7: Final = 10
OF_REDIS_7_2: Final = 11
OF_REDIS_7_4: Final = 12
OF_REDIS_8_8: Final = 14
OF_VALKEY_9: Final = 80

LOADED_BY: Final = {
    OF_REDIS_5: "Redis 5.0 or later, and Valkey",
    OF_REDIS_7: "Redis 7.0 or later, and Valkey",
    OF_REDIS_7_2: "Redis 7.2 or later, and Valkey",
    OF_REDIS_7_4: "Redis 7.4 or later",
    OF_VALKEY_9: "Valkey 9.0 or later",
}

DISPUTED_SIZES: Final = (2**14 - 1, 2**21 - 1, 2**28 - 1)
"""The sizes of listpack entries for which no encoding suits all servers."""


class Dialect(NamedTuple):
    """The variant of RDB that is written for one server."""

    version: int
    """The highest RDB version that may be used."""
    pads_sizes: bool = True
    """Whether the disputed sizes take one byte more than necessary (`lpEncodeBacklen`)."""
    is_valkey: bool = False


_SINCE_RELEASE: Final[dict[str, dict[tuple[int, ...], Dialect]]] = {
    "redis": {
        (5, 0): Dialect(OF_REDIS_5),
        (7, 0): Dialect(OF_REDIS_7),
        (7, 2): Dialect(OF_REDIS_7_2),
        (7, 4): Dialect(OF_REDIS_7_4),
        (8, 8): Dialect(OF_REDIS_8_8, pads_sizes=False),
        (8, 8, 5): Dialect(OF_REDIS_7_4),
        (8, 9): Dialect(OF_REDIS_8_8, pads_sizes=False),
        (8, 10, 4): Dialect(OF_REDIS_7_4),
    },
    "valkey": {
        (7, 2): Dialect(OF_REDIS_7_2),
        (9, 0): Dialect(OF_VALKEY_9),
        (9, 1): Dialect(OF_VALKEY_9, pads_sizes=False),
        (9, 2): Dialect(OF_VALKEY_9),
    },
}
_SERVER: Final = re.compile(r"(redis|valkey)-(\d{1,3})\.(\d{1,3})(?:\.(\d{1,3}))?")


def dialect_of(server: str) -> Dialect | None:
    """Returns the dialect of a server such as `redis-7.4`; None if it is unknown or too old."""
    found = _SERVER.fullmatch(server.lower())
    if found is None:
        return None
    dialects, release = _SINCE_RELEASE[found[1]], tuple(map(int, found.groups("0")[1:]))
    earlier = [since for since in dialects if since <= release]
    return dialects[max(earlier)]._replace(is_valkey=found[1] == "valkey") if earlier else None
