"""Puts members beside their scores and values, so that `quorate shell` shows each on one line.

RESP2 sends them as flat arrays of strings, as RESP3 does for scans. Only the command shows what
such an array means.
"""

import contextlib
from collections.abc import Sequence

from quorate.cli.shell.connection import ShellReply
from quorate.protocol.replies import OK, SimpleString

_QUEUED = SimpleString("QUEUED")
_RANGES = {b"ZRANGE", b"ZRANGEBYSCORE", b"ZREVRANGE", b"ZREVRANGEBYSCORE", b"ZRANDMEMBER"}


class Shapes:
    """Arranges replies, and remembers the commands of a transaction for the reply to `EXEC`."""

    def __init__(self) -> None:
        self._queued: list[Sequence[bytes]] = []

    def arrange(self, words: Sequence[bytes], reply: ShellReply) -> ShellReply:
        """Returns the reply to a command as it is to be shown."""
        name = words[0].upper()
        if reply == _QUEUED:
            self._queued.append(words)
        elif name == b"MULTI" and reply == OK:
            self._queued = []
        elif name == b"EXEC" and isinstance(reply, list) and len(reply) == len(self._queued):
            return list(map(_arrange, self._queued, reply))
        return _arrange(words, reply)


def _arrange(words: Sequence[bytes], reply: ShellReply) -> ShellReply:
    name, *arguments = [word.upper() for word in words]
    match name, reply:
        case b"HGETALL", list(items):
            return dict(_pairs(items))
        case b"HRANDFIELD", list(items) if b"WITHVALUES" in arguments[2:]:
            return [*_pairs(items)]
        case b"HSCAN", [cursor, list(items)] if b"NOVALUES" not in _scan_options(arguments):
            return [cursor, [*_pairs(items)]]
        case b"ZSCAN" | b"ZMPOP" | b"BZMPOP", [head, list(items)]:
            return [head, _scored(items)]
        case b"ZSCORE" | b"ZINCRBY" | b"ZADD", _:
            return _score(reply)
        case b"ZMSCORE" | b"ZRANK" | b"ZREVRANK", list(items):
            return [_score(item) for item in items]
        case _, list(items) if _has_scores(name, arguments):
            return _scored(items)
    return reply


def _scan_options(arguments: list[bytes]) -> list[bytes]:
    """Returns the names of the options up to the first one without a value."""
    return arguments[2::2]


def _has_scores(name: bytes, arguments: list[bytes]) -> bool:
    """Whether a command that has succeeded returns members with scores."""
    if name in {b"ZDIFF", b"ZINTER", b"ZUNION"}:
        return b"WITHSCORES" in arguments[1 + int(arguments[0]) :]
    return name in {b"ZPOPMAX", b"ZPOPMIN"} or (name in _RANGES and b"WITHSCORES" in arguments[1:])


def _pairs(items: list[ShellReply]) -> list[tuple[ShellReply, ShellReply]]:
    """Returns the pairs in a flat array, or in an array of pairs."""
    flat = [part for item in items for part in (item if isinstance(item, list) else [item])]
    return list(zip(flat[::2], flat[1::2], strict=False))


def _scored(items: list[ShellReply]) -> ShellReply:
    return [(member, _score(score)) for member, score in _pairs(items)]


def _score(reply: ShellReply) -> ShellReply:
    if isinstance(reply, bytes):
        with contextlib.suppress(ValueError):
            return float(reply)
    return reply
