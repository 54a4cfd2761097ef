"""How large the requests of a client and the replies of a server may be."""

from typing import Final

import msgspec

from quorate.protocol.number_fields import convert_numbers


class RequestLimits(msgspec.Struct, frozen=True, kw_only=True):
    """What a client may send at level 1. Beyond it, the connection ends with a protocol error.

    From level 2 on, `LargeRequestLimits` apply to a larger request.

    The limits on keys and values are narrower and belong to the commands. These bound the memory
    that one connection can take before any command is executed.

    Attributes:
        max_arguments: arguments of one request, including the command's name.
        max_bulk_bytes: length of one argument.
        max_request_bytes: length of one request with its framing, and so of the incomplete request
            that a connection buffers.
        max_inline_bytes: length of one inline command, at every feature level.
    """

    max_arguments: int = 65_536
    max_bulk_bytes: int = 2 * 1024 * 1024
    max_request_bytes: int = 8 * 1024 * 1024
    max_inline_bytes: int = 64 * 1024

    def __post_init__(self) -> None:
        convert_numbers(self)


MIB = 1024 * 1024

LARGEST_REQUEST_BYTES = 65 * MIB
"""No request has longer arguments in total: a value of 64 MiB, its key, and the other words."""

ARGUMENT_BYTES: Final = 56
"""Measured memory of an argument, without its own bytes."""

UNFRAMED_ARGUMENTS: Final = 100_000
FRAMING_BYTES: Final = 5
"""Extra bytes counted for each argument beyond `UNFRAMED_ARGUMENTS`.

A message between nodes has little room beyond `LARGEST_REQUEST_BYTES`.
"""


class LargeRequestLimits(msgspec.Struct, frozen=True, kw_only=True):
    """What a client may send from level 2 on. A larger request is refused and skipped.

    Attributes:
        max_argument_bytes: length of one argument. A node uses the greater of its
            `max_large_value_bytes` and `max_key_bytes`.
        max_request_bytes: length of all arguments together.
        max_skipped_bytes: length of a refused request that is skipped. A longer one is a protocol
            error, which closes the connection.
        max_arguments: arguments, including the command's name, at earlier feature levels.
            Otherwise `NodeLimits.max_arguments` replaces it.
    """

    max_arguments: int = 100_000
    max_argument_bytes: int = 64 * MIB
    max_request_bytes: int = LARGEST_REQUEST_BYTES
    max_skipped_bytes: int = 512 * MIB

    def __post_init__(self) -> None:
        convert_numbers(self)


class RefusedRequest(list[bytes]):
    """Stands for a refused request, in its place among the others. No command has its name.

    Args:
        reason: the error message for the client.
    """

    def __init__(self, reason: str) -> None:
        super().__init__([b""])
        self.reason = reason


class ReplyLimits(msgspec.Struct, frozen=True, kw_only=True):
    """What a server may answer. Exceeding a limit is a protocol error.

    Attributes:
        max_reply_bytes: the size of one reply with its framing. Nodes limit only the values in it,
            to at most 512 MiB.
    """

    max_reply_bytes: int = 1024 * 1024 * 1024

    def __post_init__(self) -> None:
        convert_numbers(self)
