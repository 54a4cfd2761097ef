"""Counts error replies by their code."""

from typing import Final

from quorate.node.encoded_replies import split_replies

_CODES = """
ERR EXECABORT EXECUTED MISMATCH NOAUTH NOPERM NOSCRIPT NOTEXECUTED NOTLEADER OOM SESSIONEXPIRED
STALE TOOMANYSESSIONS TRYAGAIN UNAVAILABLE UNKNOWN WINDOW WRONGPASS WRONGTYPE
"""
_OTHER = "other"
"""For all further codes: a script can answer with any."""
_LONGEST_CODE: Final = 32
_MINUS: Final = 0x2D


def _is_error(reply: bytes) -> bool:
    return len(reply) > 0 and reply[0] == _MINUS


class ErrorCounts:
    """The errors that are whole replies; not those inside of an array, as from `EXEC`.

    Attributes:
        by_code: read-only. It has every code from the start, so that the first error shows as an
            increase.
    """

    def __init__(self) -> None:
        self.by_code: dict[str, int] = {}
        self.reset()

    def reset(self) -> None:
        self.by_code = dict.fromkeys([*_CODES.split(), _OTHER], 0)

    def look_at(self, replies: bytes, count: int) -> None:
        """Counts the errors among `count` encoded replies."""
        if count == 1:
            if _is_error(replies):
                self._add(replies)
        elif _is_error(replies) or replies.find(b"\n-") >= 0:  # `in` takes much longer
            for reply in split_replies(replies):
                if _is_error(reply):
                    self._add(reply)

    def _add(self, error: bytes) -> None:
        code = error[:_LONGEST_CODE].split()[0][1:].decode("latin-1")
        self.by_code[code if code in self.by_code else _OTHER] += 1
