"""Counts error replies by their code, and finds those that a limit has caused."""

import re
from itertools import islice
from typing import Final

from quorate.node.connections.encoded_replies import errors_in, split_replies
from quorate.node.refusals import limit_of

_CODES = """
ERR EXECABORT EXECUTED LOADING MISMATCH NOAUTH NOPERM NOSCRIPT NOTEXECUTED NOTLEADER OOM
SESSIONEXPIRED STALE TOOMANYSESSIONS TRYAGAIN UNAVAILABLE UNKNOWN WINDOW WRONGPASS WRONGTYPE
"""
_OTHER = "other"
"""Stands for all other codes: a script can answer with any."""
_LONGEST_CODE: Final = 32
_MINUS: Final = 0x2D
_STAR: Final = 0x2A
_INNER_ERROR: Final = re.compile(rb"\n(-(?:ERR|EXECABORT|OOM) [^\n]{0,256})")
MAX_INNER_ERRORS: Final = 2048
"""The most errors that are examined inside one reply, because the search cannot pause."""
_MAX_WALKED_BYTES: Final = 64 * 1024


def _is_error(reply: bytes) -> bool:
    return len(reply) > 0 and reply[0] == _MINUS


def _limits_in(replies: bytes) -> list[str]:
    """Returns the limits that caused errors in these replies.

    The fast search also matches values that contain an encoded error. Small replies are therefore
    checked again by the slow, exact walk.
    """
    errors = [match[1] for match in islice(_INNER_ERROR.finditer(replies), MAX_INNER_ERRORS)]
    if errors and len(replies) <= _MAX_WALKED_BYTES:
        errors = list(errors_in(replies))
    elif _is_error(replies):
        first_end = replies.index(b"\n")
        errors.insert(0, replies[:first_end])
    return [limit for limit in map(limit_of, errors) if limit is not None]


class ErrorCounts:
    """Counts the errors that are whole replies, not those inside an array, as from `EXEC`.

    Attributes:
        by_code: read-only. It has every code from the start, so that the first error shows as an
            increase.
    """

    def __init__(self) -> None:
        self.by_code: dict[str, int] = {}
        self.reset()

    def reset(self) -> None:
        self.by_code = dict.fromkeys([*_CODES.split(), _OTHER], 0)

    def add_replies(self, replies: bytes, count: int, *, is_read: bool = False) -> list[str] | None:
        """Counts the errors among `count` encoded replies.

        Returns:
            The name of the limit for each error that a limit has caused; None or an empty list if
            there is none. Unless `is_read`, errors inside an array are included, as in the reply to
            a transaction or a batch.
        """
        if count == 1:
            if _is_error(replies):
                self._add(replies)
                return _limits_in(replies)
            is_array = not is_read and len(replies) > 0 and replies[0] == _STAR
            return _limits_in(replies) if is_array and replies.find(b"\n-") >= 0 else None
        if not _is_error(replies) and replies.find(b"\n-") < 0:  # `in` takes much longer
            return None
        for reply in split_replies(replies):
            if _is_error(reply):
                self._add(reply)
        return _limits_in(replies)

    def _add(self, error: bytes) -> None:
        code = error[:_LONGEST_CODE].split()[0][1:].decode("latin-1")
        self.by_code[code if code in self.by_code else _OTHER] += 1
