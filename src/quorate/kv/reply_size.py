"""The size of a reply, as its limit counts it."""

from quorate.kv.replies import Reply, Shaped


def reply_bytes(reply: Reply) -> int:
    """Returns the length of all values in a reply."""
    if isinstance(reply, bytes):
        return len(reply)
    if isinstance(reply, Shaped):
        return reply_bytes(reply.items)
    return sum(map(reply_bytes, reply)) if isinstance(reply, list | tuple) else 0
