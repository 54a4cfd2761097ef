"""The request parser's slow path, for a request that is fragmented, large or malformed.

Parsing can pause at any byte, and reads no byte twice. An argument grows in place as its bytes
arrive, and is not copied again. Memory is allocated for the bytes received, never for a length
claimed in a header.

A request that exceeds `RequestLimits` is *large*. At feature level 1 that is a protocol error.
Since level 2, `LargeRequestLimits` apply instead. A request that exceeds those too is rejected as
early as possible, usually at the header of its large value. The rest of the request is read and
discarded, so the connection can stay open.
"""

import io
from typing import Final

from quorate.wire.errors import ProtocolError
from quorate.wire.resp_arrays import DOLLAR, split_arguments
from quorate.wire.resp_limits import (
    ARGUMENT_BYTES,
    FRAMING_BYTES,
    UNFRAMED_ARGUMENTS,
    LargeRequestLimits,
    RequestLimits,
)
from quorate.wire.resp_patterns import read_number

INVALID_COUNT: Final = "Protocol error: invalid multibulk length"
_INVALID_LENGTH: Final = "Protocol error: invalid bulk length"


class ArrivingRequest:
    """Reads one request, starting after its argument count.

    Args:
        count: the number of arguments.
        header_bytes: the length of the line with that number.
        limits: the limits beyond which it is large.

    Attributes:
        arguments: the arguments that have arrived completely; none of a refused request.
    """

    def __init__(self, count: int, header_bytes: int, limits: RequestLimits) -> None:
        self.arguments: list[bytes] = []
        self._limits = limits
        self._large_limits: LargeRequestLimits | None = None  # set once the request is large
        self._refusal: str | None = None
        self._is_refused = False
        self._count = self._arguments_left = count
        self._framing_bytes = FRAMING_BYTES * max(0, count - UNFRAMED_ARGUMENTS)
        self._announced_bytes = 0  # the sum of the argument lengths announced so far
        self._encoded_bytes = header_bytes  # the same, plus all headers and line breaks
        self._missing_bytes = -1  # bytes left in the current argument; -1 between arguments
        self._argument = io.BytesIO()

    @property
    def is_complete(self) -> bool:
        """Whether the whole request has arrived."""
        return self._arguments_left == 0

    @property
    def kept_bytes(self) -> int:
        """The memory used by the arguments, including an incomplete one."""
        if self._is_refused:
            return 0
        objects = len(self.arguments) + 1
        return self._announced_bytes - self.missing_bytes + ARGUMENT_BYTES * objects

    @property
    def missing_bytes(self) -> int:
        """How many bytes of the current argument have not arrived."""
        return max(self._missing_bytes, 0)

    def stop_keeping(self) -> bool:
        """Discards the arguments as if refused; returns False if it was already refused."""
        was_refused = self._is_refused
        self._is_refused, self.arguments, self._argument = True, [], io.BytesIO()
        return not was_refused

    def refuse(self, reason: str) -> None:
        """Rejects the request and discards its arguments. Only the first reason is kept."""
        if self.stop_keeping():
            self._refusal = reason

    def take_refusal(self) -> str | None:
        """Returns the reason for refusing the request, once; otherwise None."""
        refusal, self._refusal = self._refusal, None
        return refusal

    def receive(self, data: bytes, position: int, large_limits: LargeRequestLimits | None) -> int:
        """Consumes bytes starting at `position`.

        Args:
            data: the buffer with the next bytes.
            position: the offset of those bytes.
            large_limits: the limits if the request turns out to be large; None to forbid that.

        Returns:
            The offset at which the request ends. If the request is incomplete, any bytes after the
            offset are a partial header or line break, and must be passed again with the next data.

        Raises:
            ProtocolError: the client broke the protocol.
        """
        if self._large_limits is None and self._count > self._limits.max_arguments:
            self._become_large(large_limits, INVALID_COUNT)
        while self._arguments_left:
            if self._missing_bytes < 0:
                position = self._read_whole_arguments(data, position)
                if self.is_complete:
                    break
                start = self._read_header(data, position, large_limits)
                if start is None:
                    return position
                position = start
            end = position + self._missing_bytes
            if not self._is_refused:
                self._argument.write(memoryview(data)[position:end])
            self._missing_bytes = max(0, end - len(data))
            position = min(end, len(data))
            line_break = data[position : position + 2]
            if len(line_break) < 2:
                return position
            if line_break != b"\r\n":
                raise ProtocolError("Protocol error: expected CRLF after a bulk string")
            position += 2
            self._end_argument()
        return position

    def _read_whole_arguments(self, data: bytes, position: int) -> int:
        """Reads the arguments that are complete and within all limits. Returns their end."""
        large = self._large_limits
        if large is None:
            longest = self._limits.max_bulk_bytes
            room = self._limits.max_request_bytes - self._encoded_bytes
        else:
            longest = large.max_argument_bytes
            room = large.max_skipped_bytes - self._announced_bytes
            if not self._is_refused:
                used = self._announced_bytes + self._framing_bytes
                room = min(room, large.max_request_bytes - used)
        size = len(data)
        arguments: list[bytes] = []
        stop, count = min(size, position + room), min(size, self._arguments_left)
        end = int(split_arguments(data, position, stop, arguments, count, min(size, longest)))
        if not self._is_refused:
            self.arguments += arguments
        self._arguments_left -= len(arguments)
        self._announced_bytes += sum(map(len, arguments))
        self._encoded_bytes += end - position
        return end

    def _read_header(
        self, data: bytes, position: int, large_limits: LargeRequestLimits | None
    ) -> int | None:
        """Reads an argument's header. Returns the offset after it; None if it is incomplete."""
        if position == len(data):
            return None
        if data[position] != DOLLAR:
            raise ProtocolError(f"Protocol error: expected '$', got '{chr(data[position])}'")
        header = read_number(data, position + 1, _INVALID_LENGTH)
        if header is None:
            return None
        length, start = header
        if length < 0:
            raise ProtocolError(_INVALID_LENGTH)
        self._encoded_bytes += start - position + length + 2
        if self._large_limits is None:
            if length > self._limits.max_bulk_bytes:
                self._become_large(large_limits, _INVALID_LENGTH)
            elif self._encoded_bytes > self._limits.max_request_bytes:
                self._become_large(large_limits, "Protocol error: too big request")
        self._announced_bytes += length
        if self._large_limits is not None:
            self._check_sizes(self._large_limits, length)
        self._missing_bytes = length
        return start

    def _become_large(self, limits: LargeRequestLimits | None, error_text: str) -> None:
        """Applies the limits of large requests, also to the arguments that have arrived."""
        if limits is None:
            raise ProtocolError(error_text)
        self._large_limits = limits
        if self._count > limits.max_arguments:
            self.refuse(f"request exceeds maximum of {limits.max_arguments} arguments")
        if self.arguments:
            self._check_sizes(limits, max(map(len, self.arguments)))

    def _check_sizes(self, limits: LargeRequestLimits, argument_bytes: int) -> None:
        if self._announced_bytes > limits.max_skipped_bytes:
            raise ProtocolError(_INVALID_LENGTH)
        if argument_bytes > limits.max_argument_bytes:
            self.refuse(f"string exceeds maximum allowed size ({limits.max_argument_bytes} bytes)")
        elif self._announced_bytes + self._framing_bytes > limits.max_request_bytes:
            self.refuse(f"request exceeds maximum allowed size ({limits.max_request_bytes} bytes)")

    def _end_argument(self) -> None:
        self._arguments_left -= 1
        self._missing_bytes = -1
        if not self._is_refused:
            self.arguments.append(self._argument.getvalue())  # takes the buffer over without a copy
            self._argument = io.BytesIO()
