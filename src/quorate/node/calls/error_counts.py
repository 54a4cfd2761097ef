"""Counts error replies by code and by command, and finds those that a limit has caused."""

import re
from itertools import islice
from typing import Final

from quorate.node.calls.refusals import limit_of
from quorate.node.calls.replies import errors_in, split_replies

_CODES = """
ERR EXECABORT EXECUTED LOADING MISMATCH NOAUTH NOPERM NOSCRIPT NOTEXECUTED NOTLEADER OOM
SESSIONEXPIRED STALE TOOMANYSESSIONS TRYAGAIN UNAVAILABLE UNKNOWN WINDOW WRONGPASS WRONGTYPE
"""
_OTHER = "other"
"""The catch-all for other error codes, since a script can return any code."""
MAX_CODES: Final = 128
"""Once this many codes have occurred, further ones count as `_OTHER`, unless they are known."""
_KNOWN: Final = tuple(_CODES.split())
_REJECTIONS: Final = (
    *(b"-LOADING ", b"-NOAUTH ", b"-NOPERM ", b"-NOTEXECUTED ", b"-NOTLEADER ", b"-OOM "),
    *(b"-UNAVAILABLE ", b"-ERR wrong number of arguments "),
)
"""The prefixes of errors that reject a command before it is executed."""
_UNSAFE_IN_INFO: Final = re.compile(rb"[^!-~]|[#:]")
_LONGEST_CODE: Final = 32
_MINUS: Final = 0x2D
_STAR: Final = 0x2A
_INNER_ERROR: Final = re.compile(rb"\n(-(?:ERR|EXECABORT|OOM) [^\n]{0,256})")
MAX_INNER_ERRORS: Final = 2048
"""The most errors that are examined inside one reply, because the search cannot pause."""
_MAX_WALKED_BYTES: Final = 64 * 1024


def _is_error(reply: bytes) -> bool:
    return len(reply) > 0 and reply[0] == _MINUS


def may_have_inner_error(replies: bytes) -> bool:
    return _MINUS in replies and replies.find(b"\n-") >= 0  # `in` is quick only for one byte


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


class CommandFailures:
    """The errors of one command."""

    def __init__(self) -> None:
        self.rejected = 0
        """The number of calls that were not executed."""
        self.failed = 0
        self.untimed = 0
        """How many rejected or failed calls are missing from the latency statistics."""


class ErrorCounts:
    """Counts the errors that are whole replies, not those inside an array, as from `EXEC`."""

    def __init__(self) -> None:
        self.by_code: dict[str, int] = {}
        self.by_command: dict[str, CommandFailures] = {}

    def reset(self) -> None:
        self.by_code, self.by_command = {}, {}

    @property
    def total(self) -> int:
        return sum(self.by_code.values())

    def by_known_code(self) -> dict[str, int]:
        """Returns counts for a fixed set of codes, so that a first error shows as an increase."""
        counts = {code: self.by_code.get(code, 0) for code in _KNOWN}
        return counts | {_OTHER: self.total - sum(counts.values())}

    def failures_of(self, name: str) -> CommandFailures:
        if name not in self.by_command:
            self.by_command[name] = CommandFailures()
        return self.by_command[name]

    def add_replies(
        self,
        replies: bytes,
        count: int,
        name: str = "",
        names: list[str] | None = None,
        *,
        is_read: bool = False,
    ) -> list[str] | None:
        """Counts the errors among `count` encoded replies.

        Args:
            name: the name of their calls; empty if it is not known.
            names: the name of each call, if they differ.

        Returns:
            The name of the limit for each error that a limit has caused; None or an empty list if
            there is none. Unless `is_read`, errors inside an array are included, as in the reply to
            a transaction or a batch.
        """
        if count == 1:
            if _is_error(replies):
                self.add(replies, name)
                return _limits_in(replies)
            is_array = not is_read and len(replies) > 0 and replies[0] == _STAR
            return _limits_in(replies) if is_array and may_have_inner_error(replies) else None
        if not _is_error(replies) and not may_have_inner_error(replies):
            return None
        for position, reply in enumerate(split_replies(replies)):
            if _is_error(reply):
                self.add(reply, name if names is None else names[position])
        return _limits_in(replies)

    def add(self, error: bytes, name: str) -> None:
        """Counts an error for its code and for its command."""
        code = _UNSAFE_IN_INFO.sub(b"_", error[:_LONGEST_CODE].split()[0][1:]).decode()
        if len(self.by_code) >= MAX_CODES and code not in self.by_code and code not in _KNOWN:
            code = _OTHER
        self.by_code[code] = self.by_code.get(code, 0) + 1
        self.add_failure(error, name)

    def add_failure(self, error: bytes, name: str) -> None:
        """Counts an error only for its command."""
        if name and error.startswith(_REJECTIONS):
            self.failures_of(name).rejected += 1
        elif name:
            self.failures_of(name).failed += 1
