"""Refuses a write to the stream of a feed, and one that would append too much to the feeds.

It relies on the rights that a command names for its keys, so a new command needs no rule here.
"""

from typing import Final

from quorate.kv.data.feeds.feed import STREAM_PREFIX
from quorate.kv.data.feeds.streams import APPEND_STEPS
from quorate.kv.errors import RefusedError, printable
from quorate.kv.table.access import WRITE, FindKeys
from quorate.kv.table.context import Context
from quorate.kv.work import too_much_work
from quorate.slices import PART_ITEMS, in_parts

_ON_GROUPS: Final = frozenset(["xack", "xautoclaim", "xclaim", "xgroup", "xreadgroup"])


def check_write_with_feeds(
    context: Context, name: str, arguments: list[bytes], find_keys: FindKeys
) -> None:
    """Checks a write before it changes anything.

    Raises:
        RefusedError: it would change more of a feed's stream than its groups. The stream's name is
            reserved in the other databases too, since `SWAPDB` can make any the first.
        TooMuchWorkError: the entries for its keys would pass the ceiling. Once a key has changed,
            its entry cannot be refused.
    """
    if len(arguments) <= PART_ITEMS and not any(a.startswith(STREAM_PREFIX) for a in arguments):
        return  # faster than finding the keys
    is_first_database = context.database is context.keyspace.databases[0]
    if name == "quorate.feed" or (name in _ON_GROUPS and is_first_database):
        return
    table, steps = context.keyspace.feeds.table, context.steps
    for part in in_parts(find_keys(arguments)):
        for key, rights in part:
            if not rights & WRITE:
                continue
            if key in table.by_stream:
                where = "" if is_first_database else ", in database 0"
                raise RefusedError(
                    f"'{printable(key)}' is the stream of a feed: only consumer groups can change "
                    f"it{where}; remove it with QUORATE.FEED DEL"
                )
            steps += APPEND_STEPS * len(table.covering(key))
        if steps > context.max_steps:
            raise too_much_work(context.level, context.ceiling_ms)
