"""Lists the pop commands, and builds the writes that put popped elements back.

The reply to a pop is the only copy of the removed elements. They would be lost if the caller
stopped waiting, for example after a timeout or cancellation. So the core still finds out the
outcome, and puts the elements back. Such a *put-back* has no time limit. It fails, with a warning,
only if the cluster rejects the request or no longer has the pop's reply. In a full cluster, it
waits for room.
"""

from collections.abc import Sequence
from typing import Any, Final

from quorate.client.core.errors import is_error

POPS: Final = frozenset(
    b"""
    BLMPOP BLPOP BRPOP BZMPOP BZPOPMAX BZPOPMIN LMPOP LPOP RPOP SPOP ZMPOP ZPOPMAX ZPOPMIN
    """.split()
)
ATTEMPT: Final = b"QUORATE.ATTEMPT"
TRANSACTION: Final = b"QUORATE.EXEC"


def is_pop(command: Sequence[bytes]) -> bool:
    """Whether a command is a pop, or a transaction that only pops."""
    return bool(_pops_in(command)) if command[0] == TRANSACTION else command[0].upper() in POPS


def _pops_in(transaction: Sequence[bytes]) -> list[Sequence[bytes]]:
    """Returns a transaction's commands if all of them are pops, and otherwise none."""
    if len(transaction) < 4:
        return []
    pops, at = [], 2
    if transaction[1] != b"0":  # it has watched keys
        count_at, words_per_key = (2, 4) if transaction[1] == b"DATABASES" else (1, 3)
        if not transaction[count_at].isdigit():
            return []
        at = count_at + 1 + words_per_key * int(transaction[count_at])
    while at + 1 < len(transaction) and transaction[at + 1].upper() in POPS:
        if not transaction[at].isdigit():
            return []
        end = at + 1 + int(transaction[at])
        pops.append(transaction[at + 1 : end])
        at = end
    return pops if at == len(transaction) else []


def is_nothing(reply: object) -> bool:
    """Whether the reply to a pop or another take certainly hands out no element."""
    if isinstance(reply, list):  # a transaction's has the reply to each pop
        return not reply or (type(reply[0]) is not bytes and all(map(is_nothing, reply)))
    return reply is None or (type(reply) is not bytes and is_error(reply))


def error_in(reply: object) -> object:
    """Returns the error in the reply to a put-back, which may be a transaction; None if none."""
    return next(filter(is_error, reply if isinstance(reply, list) else [reply]), None)


def undo_of(command: Sequence[bytes], reply: Any) -> list[bytes] | None:
    """Returns the write that puts back what a command popped; None if it popped nothing."""
    if command[0] == ATTEMPT:
        command = command[2:]
    if not is_pop(command) or is_nothing(reply):
        return None
    if (name := command[0].upper()) == TRANSACTION:
        undos = [*filter(None, map(undo_of, _pops_in(command), reply, strict=False))]
        words = [word for undo in reversed(undos) for word in (b"%d" % len(undo), *undo)]
        return [TRANSACTION, b"0", *words] if undos else None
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
