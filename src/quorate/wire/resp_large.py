"""Reads a large request argument by argument, and skips one that is too large.

`resp_guard` looks at a whole request in one buffer, and hiredis copies it twice: good for small
requests only. From level 2 on, a request that exceeds the guard's limits is read here instead. An
argument grows in place while its bytes arrive, and is not copied again.

A request beyond `LargeRequestLimits` is refused as soon as that is known, usually with the header
of its large value. Its rest is read and dropped, so that the connection stays open.
"""

import io
import re

from quorate.wire.errors import ProtocolError
from quorate.wire.resp_limits import (
    ARGUMENT_BYTES,
    FRAMING_BYTES,
    UNFRAMED_ARGUMENTS,
    LargeRequestLimits,
)
from quorate.wire.resp_patterns import read_number

_small_header = re.compile(rb"\$([0-9]{1,3})\r\n").match


class LargeRequest:
    """Reads one request, starting after its argument count.

    Args:
        arguments: the number of arguments.
        limits: the limits beyond which it is refused.

    Attributes:
        arguments: the arguments that have arrived completely; none of a refused request.
    """

    def __init__(self, arguments: int, limits: LargeRequestLimits) -> None:
        self.arguments: list[bytes] = []
        self._refusal: str | None = None
        self._is_refused = False
        self._limits = limits
        self._arguments_left = arguments
        self._framing_bytes = FRAMING_BYTES * max(0, arguments - UNFRAMED_ARGUMENTS)
        self._announced_bytes = 0  # of all arguments with a header that has arrived
        self._missing_bytes = -1  # of the current argument; -1 between two arguments
        self._argument = io.BytesIO()
        if arguments > limits.max_arguments:
            self._refuse(f"request exceeds maximum of {limits.max_arguments} arguments")

    @property
    def is_complete(self) -> bool:
        """Whether all of it has arrived."""
        return self._arguments_left == 0

    @property
    def kept_bytes(self) -> int:
        """How much memory the arguments take."""
        if self._is_refused:
            return 0
        return self._announced_bytes - self.missing_bytes + ARGUMENT_BYTES * len(self.arguments)

    @property
    def missing_bytes(self) -> int:
        """How many bytes of the current argument have not arrived."""
        return max(self._missing_bytes, 0)

    def stop_keeping(self) -> bool:
        """Discards the arguments as if refused; returns False if it was already refused."""
        was_refused = self._is_refused
        self._is_refused, self.arguments, self._argument = True, [], io.BytesIO()
        return not was_refused

    def take_refusal(self) -> str | None:
        """Returns the reason for refusing the request, once; otherwise None."""
        refusal, self._refusal = self._refusal, None
        return refusal

    def receive(self, data: bytes) -> int:
        """Consumes the next bytes.

        Returns:
            Where the request ends in `data`. If it is incomplete, the bytes from there on belong to
            a header, and have to be passed again with the bytes that follow.

        Raises:
            ProtocolError: the client broke the protocol.
        """
        position = 0
        while self._arguments_left:
            if self._missing_bytes < 0:
                position = self._read_small(data, position)
                if self.is_complete:
                    break
                header = self._read_header(data, position)
                if header is None:
                    return position
                position = header
            end = position + self._missing_bytes
            if not self._is_refused:
                self._argument.write(data[position:end])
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

    def _read_small(self, data: bytes, position: int) -> int:
        """Reads short arguments that are complete, of which there may be very many.

        Returns:
            Where the first other argument begins; anything unusual about it is handled there.
        """
        longest = self._limits.max_argument_bytes
        room = self._limits.max_request_bytes - self._announced_bytes - self._framing_bytes
        arguments: list[bytes] = []
        while len(arguments) < self._arguments_left:
            header = _small_header(data, position)
            if header is None:
                break
            start = header.end()
            end = start + int(header[1])
            if data[end : end + 2] != b"\r\n" or end - start > min(longest, room):
                break
            arguments.append(data[start:end])
            room -= end - start
            position = end + 2
        if not self._is_refused:
            self.arguments += arguments
        self._arguments_left -= len(arguments)
        self._announced_bytes += sum(map(len, arguments))
        return position

    def _read_header(self, data: bytes, position: int) -> int | None:
        """Reads the length of the next argument; returns where that begins, None if incomplete."""
        if position == len(data):
            return None
        if data[position : position + 1] != b"$":
            raise ProtocolError(f"Protocol error: expected '$', got '{chr(data[position])}'")
        header = read_number(data, position + 1, "Protocol error: invalid bulk length")
        if header is None:
            return None
        limits, length = self._limits, header[0]
        self._announced_bytes += length
        if length < 0 or self._announced_bytes > limits.max_skipped_bytes:
            raise ProtocolError("Protocol error: invalid bulk length")
        if length > limits.max_argument_bytes:
            self._refuse(f"string exceeds maximum allowed size ({limits.max_argument_bytes} bytes)")
        elif self._announced_bytes + self._framing_bytes > limits.max_request_bytes:
            self._refuse(f"request exceeds maximum allowed size ({limits.max_request_bytes} bytes)")
        self._missing_bytes = length
        return header[1]

    def _end_argument(self) -> None:
        self._arguments_left -= 1
        self._missing_bytes = -1
        if not self._is_refused:
            self.arguments.append(self._argument.getvalue())  # takes the buffer over without a copy
            self._argument = io.BytesIO()

    def _refuse(self, reason: str) -> None:
        if self.stop_keeping():
            self._refusal = reason
