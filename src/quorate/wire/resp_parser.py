"""Parses a client's bytes into requests: RESP arrays of bulk strings, or inline commands.

`resp_arrays` handles arrays that arrive complete and within the limits, and `resp_arriving` handles
all others. In an interpreted build, `resp_lines` is tried first. Inline commands are split here, by
Redis's rules (`sdssplitargs`). The parser knows nothing about command names or about the limits on
keys and values.

An HTTP request closes the connection. Any web page can make a browser send a request to a local
port, even on loopback, and the lines of its body would run as inline commands. Like Redis, the
parser therefore rejects two words, one of which appears early in every such request: `POST`, and
the `Host:` header that follows every other method.
"""

import re
import sys
from types import FunctionType
from typing import Final

from mypy_extensions import i64

from quorate.wire.errors import ProtocolError
from quorate.wire.resp_arrays import STAR, split_requests
from quorate.wire.resp_arriving import INVALID_COUNT, ArrivingRequest
from quorate.wire.resp_limits import LargeRequestLimits, RefusedRequest, RequestLimits
from quorate.wire.resp_lines import LONGEST_BYTES, split_lines
from quorate.wire.resp_patterns import read_number

_IS_INTERPRETED: Final = isinstance(split_requests, FunctionType)
_HTTP: Final = frozenset({b"POST", b"HOST:"})
_REFUSING: Final = LargeRequestLimits(max_arguments=0)

_BLANKS = b" \t\n\v\f\r"
# A word is plain characters, then perhaps one quoted part, which ends the word. A backslash
# escapes any character between double quotes, and only the quote between single ones.
_word = re.compile(
    rb"""([^ \t\n\r"']*)(?:"((?:\\.|[^"\\])*)"|'((?:\\'|\\(?!')|[^'\\])*)')?""", re.DOTALL
).match
_end_of_word = re.compile(rb"[ \t\n\v\f\r]+|\Z").match
_escape = re.compile(rb"\\(?:x([0-9a-fA-F]{2})|(.))", re.DOTALL)
_CONTROL_CHARACTERS = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}


class RequestParser:
    """Parses the requests of one connection from its bytes as they arrive.

    After a `ProtocolError` the connection has to be closed; later bytes are ignored.

    Args:
        limits: the limits beyond which a request is large.

    Attributes:
        large_limits: the limits for large requests; None if the client must not send any.
    """

    def __init__(self, limits: RequestLimits) -> None:
        self.large_limits: LargeRequestLimits | None = None
        self._limits = limits
        # Compiled code reads its own attributes much faster than those of a struct.
        self._max_arguments: i64 = min(limits.max_arguments, sys.maxsize)
        self._max_bulk_bytes: i64 = min(limits.max_bulk_bytes, sys.maxsize)
        self._max_request_bytes: i64 = min(limits.max_request_bytes, sys.maxsize)
        self._max_split_bytes = (
            min(LONGEST_BYTES, limits.max_bulk_bytes, limits.max_request_bytes)
            if _IS_INTERPRETED
            else 0
        )
        self._arriving: ArrivingRequest | None = None
        self._incomplete_line = b""  # the beginning of a header or of an inline command
        self._has_failed = False
        self._keeps = True

    @property
    def kept_bytes(self) -> int:
        """How many bytes of an incomplete request are buffered."""
        kept_bytes = len(self._incomplete_line)
        return kept_bytes if self._arriving is None else kept_bytes + self._arriving.kept_bytes

    @property
    def missing_bytes(self) -> int:
        """How many of the next bytes belong to one argument, so that they are only copied."""
        return 0 if self._arriving is None else self._arriving.missing_bytes

    @property
    def is_inside_request(self) -> bool:
        """Whether only the beginning of a request has arrived."""
        return self._arriving is not None or bool(self._incomplete_line)

    def stop_keeping(self) -> int:
        """Stops buffering: requests are only counted, and an incomplete one is refused at once.

        Returns:
            1 if a request has begun that `receive` has not returned and will not return; else 0.
        """
        self._keeps = False
        self.large_limits = _REFUSING
        return int(self._arriving is not None and self._arriving.stop_keeping())

    def receive(self, data: bytes) -> list[list[bytes]]:
        """Consumes bytes and returns the requests that they complete.

        Args:
            data: the next bytes of the connection.

        Returns:
            The requests in order, each as its arguments, the command's name first. A large request
            that exceeds its limits is a `RefusedRequest`.

        Raises:
            ProtocolError: the client broke the protocol or exceeded a limit. The error holds the
                complete requests that came before that in `data`.
        """
        requests: list[list[bytes]] = []
        if self._has_failed:
            return requests
        if len(self._incomplete_line) > 0:
            data, self._incomplete_line = self._incomplete_line + data, b""
        try:
            end = self._parse(data, requests)
        except ProtocolError as error:
            self._has_failed, self._arriving = True, None
            raise ProtocolError(str(error), requests) from None
        if end < len(data):
            self._incomplete_line = data[end:]
        return requests

    def _parse(self, data: bytes, requests: list[list[bytes]]) -> int:
        """Appends the requests that `data` completes; returns where an incomplete line begins."""
        position, split_bytes = 0, self._max_split_bytes
        while True:
            if self._arriving is not None:
                request = self._arriving
                position = self._continue_array(request, data, position, requests)
                if not request.is_complete:
                    return position
                self._arriving = None
            if split_bytes:
                part = data[position : position + split_bytes]
                position += split_lines(part, requests, self._max_arguments)
                if position == len(data):
                    return position
                split_bytes = 0  # or each of many inline commands would split the rest again
            start: int = split_requests(
                data,
                position,
                requests,
                self._max_arguments,
                self._max_bulk_bytes,
                self._max_request_bytes,
            )
            if start == len(data):
                return start
            if data[start] == STAR:
                position = self._begin_array(data, start)
            else:
                position = self._parse_inline(data, start, requests)
            if position == start:
                return start

    def _begin_array(self, data: bytes, start: int) -> int:
        """Reads the number of arguments; returns where its line ends, `start` if incomplete."""
        header = read_number(data, start + 1, INVALID_COUNT)
        if header is None:
            return start
        count, end = header
        if count > 0:  # Redis ignores an array that is empty, null, or of any negative length
            self._arriving = ArrivingRequest(count, end - start, self._limits)
        return end

    def _continue_array(
        self, request: ArrivingRequest, data: bytes, start: int, requests: list[list[bytes]]
    ) -> int:
        """Reads more of a request, and appends it or its refusal; returns how far it has read."""
        end = request.receive(data, start, self.large_limits)
        if not self._keeps and not request.is_complete:
            request.refuse("request is not kept")
        refusal = request.take_refusal()
        if refusal is not None:
            requests.append(RefusedRequest(refusal))
        elif request.is_complete and request.arguments:
            requests.append(request.arguments)
        return end

    def _parse_inline(self, data: bytes, start: int, requests: list[list[bytes]]) -> int:
        """Appends an inline command; returns where it ends, `start` if it is incomplete."""
        longest = start + self._limits.max_inline_bytes
        newline = data.find(b"\n", start, longest)
        if newline < 0:
            if len(data) >= longest:
                raise ProtocolError("Protocol error: too big inline request")
            return start
        arguments = split_inline(data[start:newline])
        if arguments:
            if arguments[0].upper() in _HTTP:
                raise ProtocolError("Protocol error: this is HTTP, not RESP")
            requests.append(arguments)
        return newline + 1


def split_inline(line: bytes) -> list[bytes]:
    r"""Splits an inline command, as a person types it into telnet, into its arguments.

    `SET k "a b\x00\n"` has three arguments, the last one of five bytes. A blank line has none.

    Raises:
        ProtocolError: a quote is not closed, or no blank follows a closing quote.
    """
    line = line.lstrip(_BLANKS)
    arguments = []
    position = 0
    while position < len(line):
        word = _word(line, position)
        assert word is not None  # an empty word matches, too
        end = _end_of_word(line, word.end())
        if end is None:
            raise ProtocolError("Protocol error: unbalanced quotes in request")
        plain, double_quoted, single_quoted = word.groups(b"")
        arguments.append(
            plain + _escape.sub(_unescape, double_quoted) + single_quoted.replace(rb"\'", b"'")
        )
        position = end.end()
    return arguments


def _unescape(escape: re.Match[bytes]) -> bytes:
    hexadecimal, character = escape.groups()
    if hexadecimal is not None:
        return bytes.fromhex(hexadecimal.decode())
    return _CONTROL_CHARACTERS.get(character, character)
