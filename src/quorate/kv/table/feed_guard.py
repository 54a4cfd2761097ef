"""Refuses a client's write to the stream of a feed, whose ids would otherwise prove nothing.

It relies on the rights that a command names for its keys, so a new command is refused by default.
"""

from typing import Final

from quorate.kv.data.feeds.feed import STREAM_PREFIX
from quorate.kv.errors import CommandError, printable
from quorate.kv.table.access import WRITE, FindKeys
from quorate.kv.table.context import Context
from quorate.slices import PART_ITEMS, in_parts

_ON_GROUPS: Final = frozenset(["xack", "xautoclaim", "xclaim", "xgroup", "xreadgroup"])


def check_feed_streams(
    context: Context, name: str, arguments: list[bytes], find_keys: FindKeys
) -> None:
    """Raises `CommandError` if a write would change more of a feed's stream than its groups.

    The stream's name is reserved in the other databases too, since `SWAPDB` can make any the first.
    """
    if len(arguments) <= PART_ITEMS and not any(a.startswith(STREAM_PREFIX) for a in arguments):
        return  # faster than finding the keys
    is_first_database = context.database is context.keyspace.databases[0]
    if name == "quorate.feed" or (name in _ON_GROUPS and is_first_database):
        return
    streams = context.keyspace.feeds.table.by_stream
    for part in in_parts(find_keys(arguments)):
        for key, rights in part:
            if rights & WRITE and key in streams:
                where = "" if is_first_database else ", in database 0"
                raise CommandError(
                    f"'{printable(key)}' is the stream of a feed: only consumer groups can change "
                    f"it{where}; remove it with QUORATE.FEED DEL"
                )
