"""The size of a reply, as its limit counts it."""

from typing import Final

from quorate.kv.replies import Reply, Shaped
from quorate.slices import PART_ITEMS, pause_point

_FEW_ITEMS: Final = 16


def reply_bytes(reply: Reply, item_bytes: int = 0) -> int:
    """Returns the length of all values in a reply, and `item_bytes` for each item. It may pause."""
    if isinstance(reply, bytes):
        return len(reply)
    if isinstance(reply, Shaped):
        return reply_bytes(reply.items, item_bytes)
    if not isinstance(reply, (list, tuple)):
        return 0
    size = item_bytes * len(reply)
    for number, item in enumerate(reply):
        size += len(item) if type(item) is bytes else reply_bytes(item, item_bytes)
        if number % PART_ITEMS == _FEW_ITEMS:
            pause_point()
    return size
