r"""Finds where complete requests end, and enforces the limits, before hiredis sees any bytes.

hiredis has no limits: the 13 bytes `*1000000000\r\n` make it allocate a list of a billion elements,
and it accepts any RESP type as an argument. So it is given only bytes that this module has found to
be complete requests: arrays of bulk strings within the limits. This module does not split requests
into arguments, and does not know inline commands.

The usual case, a run of small requests, is recognised by one regular expression in about the time
that hiredis takes to parse it (`resp_patterns`). Any other request is scanned argument by argument.
That scan can stop at any byte and resume when more bytes have arrived, so a request that arrives
slowly is not scanned again from its beginning.
"""

from quorate.wire.errors import ProtocolError, TooLargeError
from quorate.wire.resp_limits import RequestLimits
from quorate.wire.resp_patterns import (
    match_small_requests,
    read_number,
    small_bulk_runs,
)

_DOLLAR = ord("$")


class RequestGuard:
    """Scans the requests of one connection. Its state is its place in an incomplete request."""

    def __init__(self, limits: RequestLimits) -> None:
        self._limits = limits
        self._scanned = 0  # bytes, from the beginning of the request
        self._arguments_left = 0  # 0 if the header of the request has not been read
        self.announced_bytes = 0
        """The minimum size of the incomplete request, according to the headers received so far."""

    def end_of_small_requests(self, buffer: bytes | bytearray, start: int = 0) -> int:
        """Returns where the complete small requests that begin at `start` end.

        The last one may have a large last argument. What follows is incomplete, not small, or
        malformed. Changes no state; not to be called in the middle of a request.
        """
        match = match_small_requests(buffer, start)
        assert match is not None  # it matches even no request at all
        length = match[2]
        if length is None:
            return match.end()
        end = match.end() + int(length) + 2
        if buffer[end - 2 : end] == b"\r\n" and int(length) <= self._limits.max_bulk_bytes:
            return end
        return match.start(1)

    def end_of_requests(self, buffer: bytes | bytearray, start: int) -> int:
        """Returns where one or more complete requests that begin at `start` end.

        If it returns `start`, the next call must pass the bytes from `start` on again, followed by
        any that have arrived since.

        Args:
            buffer: the bytes received so far.
            start: where a request begins, with `*`.

        Returns:
            A position; `start` if the first request is incomplete or has no arguments.

        Raises:
            ProtocolError: the first request is malformed, or exceeds a limit (`TooLargeError`). A
                bad request after a complete one is found by the next call.
        """
        if not self._arguments_left:
            end = self.end_of_small_requests(buffer, start)
            if end > start or not self._read_header(buffer, start):
                return end
        return self._scan_arguments(buffer, start)

    def _read_header(self, buffer: bytes | bytearray, start: int) -> bool:
        """Reads the number of arguments; False if it is incomplete or there are none."""
        header = read_number(buffer, start + 1, "Protocol error: invalid multibulk length")
        if header is None:
            return False
        arguments, position = header
        if arguments > self._limits.max_arguments:
            raise TooLargeError("Protocol error: invalid multibulk length", start)
        if arguments <= 0:
            return False
        self._arguments_left = arguments
        self._scanned = position - start
        return True

    def _scan_arguments(self, buffer: bytes | bytearray, start: int) -> int:
        """Returns the end of the last argument, or `start` if that has not arrived."""
        position = start + self._scanned
        left = self._arguments_left
        while left:
            count, end = self._end_of_bulks(buffer, position, left)
            if end - start > self._limits.max_request_bytes:
                raise TooLargeError("Protocol error: too big request", start)
            if not position < end <= len(buffer):
                self.announced_bytes = end - start
                return start
            if buffer[end - 2 : end] != b"\r\n":
                raise ProtocolError("Protocol error: expected CRLF after a bulk string")
            position = end
            left -= count
            self._scanned = end - start
            self._arguments_left = left
        self._scanned = self.announced_bytes = 0
        return position

    def _end_of_bulks(self, buffer: bytes | bytearray, position: int, left: int) -> tuple[int, int]:
        """Returns a number of bulk strings, at most `left`, and where they end.

        The end may lie beyond the buffer. It is `position` if it is not known yet.
        """
        for count, match in small_bulk_runs:
            if count <= left and (run := match(buffer, position)):
                return count, run.end()
        if position == len(buffer):
            return 1, position
        if buffer[position] != _DOLLAR:
            raise ProtocolError(f"Protocol error: expected '$', got '{chr(buffer[position])}'")
        header = read_number(buffer, position + 1, "Protocol error: invalid bulk length")
        if header is None:
            return 1, position
        length, body = header
        if length < 0:
            raise ProtocolError("Protocol error: invalid bulk length")
        if length > self._limits.max_bulk_bytes:
            raise TooLargeError("Protocol error: invalid bulk length", position - self._scanned)
        return 1, body + length + 2
