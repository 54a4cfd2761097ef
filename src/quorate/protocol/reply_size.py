"""Computes the size of a reply, as counted against the reply size limit."""

from typing import Final

from quorate.protocol.replies import DoubleText, ErrorReply, Reply, Shaped, SimpleString
from quorate.slices import PART_ITEMS, pause_point

_ITEM_BYTES: Final = 16
_FEW_ITEMS: Final = 16


def reply_bytes(reply: Reply, *, counts_all: bool = False) -> int:
    """Returns the total length of the values in a reply. It may pause (see `quorate.slices`).

    Args:
        counts_all: whether to also count errors, statuses and a fixed overhead per array item, as
            is done inside an entry since feature level 7.
    """
    if isinstance(reply, bytes):
        return len(reply)
    if reply is None or isinstance(reply, (int, float)):
        return 0
    if not isinstance(reply, (list, tuple)):
        if isinstance(reply, Shaped):  # last, because `isinstance` is slow for structs
            return reply_bytes(reply.items, counts_all=counts_all)
        return _text_bytes(reply) if counts_all else 0
    size = _ITEM_BYTES * len(reply) if counts_all else 0
    for number, item in enumerate(reply):
        size += len(item) if type(item) is bytes else reply_bytes(item, counts_all=counts_all)
        if number % PART_ITEMS == _FEW_ITEMS:
            pause_point()
    return size


def _text_bytes(reply: Reply) -> int:
    if isinstance(reply, ErrorReply):
        return len(reply.code) + len(reply.text)
    if isinstance(reply, (SimpleString, DoubleText)):
        return len(reply.text)
    if isinstance(reply, dict):
        return reply_bytes([*reply, *reply.values()], counts_all=True)
    return len(reply) if isinstance(reply, str) else 0
