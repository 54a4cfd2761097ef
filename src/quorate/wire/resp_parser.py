"""A client's bytes as requests: arrays of bulk strings, with inline commands among them.

hiredis parses the arrays, after `resp_guard` has found them to be complete and within the limits.
Inline commands, which hiredis does not know, are split here, by the rules of Redis
(`sdssplitargs`). This module knows no command's name, and no limit of a key or a value.

A line of HTTP ends the connection. Any web page can make a browser send a request to a port of the
browser's own machine, loopback included, and the lines of its body would be inline commands. So a
word that stands near the beginning of every such request is refused, as in Redis: `POST`, or the
header `Host:`, which follows every other method.
"""

import re
from typing import Final, NoReturn

import hiredis

from quorate.wire.errors import ProtocolError, TooLargeError
from quorate.wire.resp_guard import RequestGuard
from quorate.wire.resp_large import LargeRequest
from quorate.wire.resp_limits import LargeRequestLimits, RefusedRequest, RequestLimits
from quorate.wire.resp_patterns import read_number

_STAR = ord("*")
_HTTP = frozenset({b"POST", b"HOST:"})
_MAX_REUSED_READER_BYTES: Final = 64 * 1024
"""After a larger input the reader is replaced, because hiredis never shrinks its buffer."""

_REFUSING: Final = LargeRequestLimits(max_arguments=0)

# Redis ignores an array without elements, be it empty, null, or of any negative length.
_empty_array = re.compile(rb"\*(?:0|-[1-9][0-9]{0,18})\r\n").match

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
        self._guard = RequestGuard(limits)
        self._reader = hiredis.Reader(notEnoughData=None)
        self._incomplete = bytearray()  # the beginning of a request
        self._large: LargeRequest | None = None  # the one that is arriving
        self._is_plain = True  # no large request is arriving, and the client made no error
        self._keeps = True

    @property
    def kept_bytes(self) -> int:
        """How many bytes of an incomplete request are buffered."""
        kept_bytes = len(self._incomplete)
        return kept_bytes if self._large is None else kept_bytes + self._large.kept_bytes

    @property
    def missing_bytes(self) -> int:
        """How many of the next bytes belong to one argument, so that they are only copied."""
        if self._large is not None:
            return self._large.missing_bytes
        return max(0, self._guard.announced_bytes - len(self._incomplete))

    @property
    def is_inside_request(self) -> bool:
        """Whether only the beginning of a request has arrived."""
        return self._large is not None or bool(self._incomplete)

    def stop_keeping(self) -> int:
        """Stops buffering: requests are only counted, and an incomplete one is refused at once.

        Returns:
            1 if a request has begun that `receive` has not returned and will not return; else 0.
        """
        self._keeps = False
        self.large_limits = _REFUSING
        if self._large is not None:
            return int(self._large.stop_keeping())
        try:
            return len(self._refuse_incomplete())
        except ProtocolError:
            return 1

    def _refuse_incomplete(self) -> list[list[bytes]]:
        if not self._incomplete.startswith(b"*") or b"\n" not in self._incomplete:
            return []
        large, rest = self._begin_large(bytes(self._incomplete), _REFUSING)
        return self._receive_large(large, rest, [])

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
        if not self._is_plain:
            return [] if self._large is None else self._receive_large(self._large, data, [])
        buffer: bytes | bytearray = data
        if not self._incomplete:
            if self._guard.end_of_small_requests(data) == len(data):
                return self._parse_arrays(data, 0, len(data))
        else:
            self._incomplete += data
            buffer = self._incomplete
        requests: list[list[bytes]] = []
        try:
            end = self._parse(buffer, requests)
        except ProtocolError as error:
            if not isinstance(error, TooLargeError) or self.large_limits is None:
                self._fail(error, requests)
            large, rest = self._begin_large(buffer[error.start :], self.large_limits)
            return self._receive_large(large, rest, requests)
        if buffer is self._incomplete:
            del self._incomplete[:end]
        else:
            self._incomplete += data[end:]
        return requests if self._keeps else requests + self._refuse_incomplete()

    def _fail(self, error: ProtocolError, requests: list[list[bytes]]) -> NoReturn:
        """Ignores all later bytes, and raises the error with the requests before it."""
        self._is_plain = False
        self._large = None
        self._incomplete.clear()
        raise ProtocolError(str(error), requests) from None

    def _begin_large(
        self, data: bytes | bytearray, limits: LargeRequestLimits
    ) -> tuple[LargeRequest, bytes]:
        """Begins a large request; returns it, and the bytes that follow its header."""
        header = read_number(data, 1, "Protocol error: invalid multibulk length")
        assert header is not None, "the guard has read it"
        self._guard = RequestGuard(self._limits)  # the current one is in the middle of it
        self._incomplete.clear()
        self._is_plain = False
        self._large = LargeRequest(header[0], limits)
        return self._large, bytes(data[header[1] :])

    def _receive_large(
        self, large: LargeRequest, data: bytes, requests: list[list[bytes]]
    ) -> list[list[bytes]]:
        """Reads more of a large request, and what follows it; adds to `requests`."""
        if self._incomplete:
            data = bytes(self._incomplete) + data
            self._incomplete.clear()
        try:
            end = large.receive(data)
        except ProtocolError as error:
            self._fail(error, requests)
        refusal = large.take_refusal()
        if refusal is not None:
            requests.append(RefusedRequest(refusal))
        if not large.is_complete:
            self._incomplete += data[end:]
            return requests
        if large.arguments:
            requests.append(large.arguments)
        self._large, self._is_plain = None, True
        try:
            return requests + self.receive(data[end:])
        except ProtocolError as error:
            raise ProtocolError(str(error), requests + error.requests) from None

    def _parse(self, buffer: bytes | bytearray, requests: list[list[bytes]]) -> int:
        """Appends the complete requests in `buffer` to `requests`; returns where they end."""
        parsed = position = 0  # between the two: complete arrays that hiredis has yet to parse
        try:
            while position < len(buffer):
                end = position
                if buffer[position] == _STAR:
                    end = self._guard.end_of_requests(buffer, position)
                if end == position:
                    requests += self._parse_arrays(buffer, parsed, position)
                    parsed = position
                    end = parsed = self._parse_other(buffer, position, requests)
                    if end == position:
                        break
                position = end
        finally:
            requests += self._parse_arrays(buffer, parsed, position)
        return position

    def _parse_arrays(self, buffer: bytes | bytearray, start: int, end: int) -> list[list[bytes]]:
        """Parses complete arrays, those in `buffer[start:end]`, with hiredis."""
        if start == end:
            return []
        self._reader.feed(buffer, start, end - start)  # type: ignore[arg-type]  # takes any buffer
        requests: list[list[bytes]] = []
        while (request := self._reader.gets()) is not None:
            requests.append(request)
        if end - start > _MAX_REUSED_READER_BYTES:
            self._reader = hiredis.Reader(notEnoughData=None)
        return requests

    def _parse_other(
        self, buffer: bytes | bytearray, start: int, requests: list[list[bytes]]
    ) -> int:
        """Skips an empty array or parses an inline command.

        Returns:
            Where it ends; `start` if it is incomplete.
        """
        if buffer[start] == _STAR:
            empty_array = _empty_array(buffer, start)
            return start if empty_array is None else empty_array.end()
        longest = start + self._limits.max_inline_bytes
        newline = buffer.find(b"\n", start, longest)
        if newline < 0:
            if len(buffer) >= longest:
                raise ProtocolError("Protocol error: too big inline request")
            return start
        arguments = split_inline(bytes(buffer[start:newline]))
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
