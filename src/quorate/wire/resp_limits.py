"""Size limits for RESP requests and replies."""

from typing import Final

import msgspec

from quorate.protocol.number_fields import convert_numbers


class RequestLimits(msgspec.Struct, frozen=True, kw_only=True):
    """The request limits at feature level 1, where exceeding one is a fatal protocol error.

    Since level 2, `LargeRequestLimits` apply to a larger request.

    These limits bound the memory that a connection can use before any command is executed. The
    commands enforce their own, stricter limits on keys and values.

    Attributes:
        max_arguments: the number of arguments in one request, including the command's name.
        max_bulk_bytes: the length of one argument.
        max_request_bytes: the length of one request including its framing. This also bounds the
            incomplete request that a connection buffers.
        max_inline_bytes: the length of one inline command, at every feature level.
    """

    max_arguments: int = 65_536
    max_bulk_bytes: int = 2 * 1024 * 1024
    max_request_bytes: int = 8 * 1024 * 1024
    max_inline_bytes: int = 64 * 1024

    def __post_init__(self) -> None:
        convert_numbers(self)


MIB = 1024 * 1024

LARGEST_REQUEST_BYTES = 65 * MIB
"""The maximum total size of a request's arguments: a 64 MiB value, its key and the rest."""

ARGUMENT_BYTES: Final = 56
"""The measured memory overhead of one argument."""

UNFRAMED_ARGUMENTS: Final = 100_000
FRAMING_BYTES: Final = 5
"""Extra bytes counted for each argument beyond `UNFRAMED_ARGUMENTS`.

A message between nodes has little room beyond `LARGEST_REQUEST_BYTES`.
"""


class LargeRequestLimits(msgspec.Struct, frozen=True, kw_only=True):
    """The request limits since feature level 2. A larger request is rejected and skipped.

    Attributes:
        max_argument_bytes: the length of one argument. A node uses the greater of its
            `max_large_value_bytes` and `max_key_bytes`.
        max_request_bytes: the total length of all arguments.
        max_skipped_bytes: the length up to which a rejected request is skipped. A longer request is
            a protocol error, which closes the connection.
        max_arguments: the number of arguments, including the command's name. At later feature
            levels, `NodeLimits.max_arguments` replaces this.
    """

    max_arguments: int = 100_000
    max_argument_bytes: int = 64 * MIB
    max_request_bytes: int = LARGEST_REQUEST_BYTES
    max_skipped_bytes: int = 512 * MIB

    def __post_init__(self) -> None:
        convert_numbers(self)


class RefusedRequest(list[bytes]):
    """A placeholder for a rejected request in the parser's output. Its command name is empty.

    Args:
        reason: the error message for the client.
    """

    def __init__(self, reason: str) -> None:
        super().__init__([b""])
        self.reason = reason


class ReplyLimits(msgspec.Struct, frozen=True, kw_only=True):
    """The limits on a server's replies. Exceeding a limit is a protocol error.

    Attributes:
        max_reply_bytes: the size of one reply including its framing. Nodes limit only the values in
            a reply, to at most 512 MiB.
    """

    max_reply_bytes: int = 1024 * 1024 * 1024

    def __post_init__(self) -> None:
        convert_numbers(self)
