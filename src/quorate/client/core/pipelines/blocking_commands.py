"""What a client has to know of the commands that wait: their timeouts, and how to undo a pop."""

import math
from typing import Any

import msgspec

from quorate.client.core.pipelines.steps import Words

_TIMEOUT_AT = {
    **dict.fromkeys([b"BLPOP", b"BRPOP", b"BZPOPMIN", b"BZPOPMAX", b"BLMOVE", b"BRPOPLPUSH"], -1),
    **dict.fromkeys([b"BLMPOP", b"BZMPOP"], 1),
}
_STREAM_OPTIONS = {b"BLOCK": 2, b"COUNT": 2, b"GROUP": 3, b"NOACK": 1}
"""The number of words of each option before `STREAMS`."""
_POPS = frozenset(_TIMEOUT_AT) - {b"BLMOVE", b"BRPOPLPUSH"}
_MAX_TIMEOUT_S = 2**63 / 1000

MAY_BLOCK = frozenset({*_TIMEOUT_AT, b"XREAD", b"XREADGROUP"})


class BlockingCommand(msgspec.Struct, frozen=True):
    """A command that waits if it finds nothing.

    Attributes:
        words: the command.
        timeout_at: the position of its timeout.
        timeout_us: that timeout; 0 for no limit.
    """

    words: Words
    timeout_at: int
    timeout_us: int

    @property
    def is_read(self) -> bool:
        return self.words[0].upper() == b"XREAD"

    @property
    def is_pop(self) -> bool:
        """Whether its reply is the only copy of what it takes."""
        return self.words[0].upper() in _POPS

    def undo(self, reply: Any) -> Words:  # noqa: ANN401 - a reply
        """Returns the command that puts back what a pop has taken."""
        key, *taken = reply
        match self.words[0].upper():
            case b"BLPOP":
                return [b"LPUSH", key, *taken]
            case b"BRPOP":
                return [b"RPUSH", key, *taken]
            case b"BLMPOP":
                is_left = self.words[3 + int(self.words[2])].upper() == b"LEFT"
                return [b"LPUSH" if is_left else b"RPUSH", key, *reversed(taken[0])]
            case name:
                undo = [b"ZADD", key, b"NX"]
                for member, score in taken[0] if name == b"BZMPOP" else [taken]:
                    undo += [score if isinstance(score, bytes) else b"%r" % score, member]
                return undo


def blocking_command(words: Words) -> BlockingCommand | None:
    """Returns None for a command that never waits. A node refuses a malformed one at once."""
    name = words[0].upper()
    if name not in MAY_BLOCK or len(words) < 3:
        return None
    position = _TIMEOUT_AT.get(name) or _block_position(words)
    if position is None:
        return None
    try:
        timeout_s = float(words[position]) if name in _TIMEOUT_AT else int(words[position]) / 1000
    except (ValueError, OverflowError):
        return None
    if not 0 <= timeout_s < _MAX_TIMEOUT_S:
        return None
    return BlockingCommand(words, position, math.ceil(timeout_s * 1e6))


def _block_position(words: Words) -> int | None:
    """Returns where `XREAD` or `XREADGROUP` has its timeout; None if the call never waits."""
    position, found = 1, None
    while position < len(words) and (option := words[position].upper()) in _STREAM_OPTIONS:
        if option == b"BLOCK":
            found = position + 1
        position += _STREAM_OPTIONS[option]
    if position >= len(words) or words[position].upper() != b"STREAMS":
        return None
    ids = words[(position + 1 + len(words)) // 2 :]
    reads_history = words[0].upper() == b"XREADGROUP" and any(each != b">" for each in ids)
    return None if reads_history else found
