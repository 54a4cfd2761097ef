"""Lists the pop commands, and builds the writes that put popped elements back.

The reply to a pop is the only copy of the removed elements. They would be lost if the caller
stopped waiting, for example after a timeout or cancellation. So the core still finds out the
outcome, and puts the elements back. Such a *put-back* has no time limit. It fails, with a warning,
only if the cluster rejects the request or no longer has the pop's reply.
"""

from collections.abc import Sequence
from typing import Any

from quorate.client.core.errors import is_error

POPS = frozenset(
    b"""
    BLMPOP BLPOP BRPOP BZMPOP BZPOPMAX BZPOPMIN LMPOP LPOP RPOP SPOP ZMPOP ZPOPMAX ZPOPMIN
    """.split()
)
ATTEMPT = b"QUORATE.ATTEMPT"


def undo_of(command: Sequence[bytes], reply: Any) -> list[bytes] | None:
    """Returns the write that puts back what a command popped; None if it popped nothing."""
    if command[0] == ATTEMPT:
        command = command[2:]
    name = command[0].upper()
    if name not in POPS or reply in (None, []) or is_error(reply):
        return None
    if name.endswith(b"MPOP"):
        key, taken = reply
    elif name.startswith(b"B"):
        key, *taken = reply
    else:
        key, taken = command[1], [reply] if isinstance(reply, bytes) else reply
    match name.removeprefix(b"B"):
        case b"SPOP":
            return [b"SADD", key, *taken]
        case b"LPOP" | b"RPOP":
            is_left = name.endswith(b"LPOP")
        case b"LMPOP":
            count_at = 1 if name == b"LMPOP" else 2
            is_left = command[count_at + 1 + int(command[count_at])].upper() == b"LEFT"
        case _:
            return _add_scored(key, taken)
    return [b"LPUSH" if is_left else b"RPUSH", key, *reversed(taken)]


def _add_scored(key: bytes, taken: list[Any]) -> list[bytes]:
    undo = [b"ZADD", key, b"NX"]
    pairs = taken if isinstance(taken[0], list) else zip(taken[::2], taken[1::2], strict=True)
    for member, score in pairs:
        undo += [score if isinstance(score, bytes) else b"%r" % score, member]
    return undo
