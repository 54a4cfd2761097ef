"""Decoding errors, shared by all code that reads bytes from a disk, a peer or a client."""

import msgspec

DECODER_ERRORS = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
"""What msgspec raises for bytes that it cannot decode.

The last two are for text that is not UTF-8, and for deep nesting.
"""


class DecodeError(ValueError):
    """The bytes are not a well-formed value of the expected kind; the message says why."""
