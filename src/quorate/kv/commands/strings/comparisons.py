"""The value comparisons (`IFEQ`, `IFNE`, `IFDEQ`, `IFDNE`) shared by `SET` and `DELEX`."""

from typing import Final

from xxhash import xxh3_64_hexdigest

from quorate.kv.data.values import String
from quorate.kv.definitions.context import Context
from quorate.kv.errors import RefusedError
from quorate.kv.work import COPIED_PER_STEP

COMPARISONS: Final = ("IFEQ", "IFNE", "IFDEQ", "IFDNE")
COMPARISON_SYNTAX: Final = (
    "IFEQ comparison-value | IFNE comparison-value | IFDEQ digest | IFDNE digest"
)
_DIGEST_LENGTH: Final = 16


def digest_of(context: Context, value: String) -> bytes:
    """Returns the 64-bit XXH3 hash in hexadecimal, as Redis does."""
    context.spend(len(value) // COPIED_PER_STEP)
    return xxh3_64_hexdigest(value).encode()


def is_met(context: Context, comparison: str, operand: bytes, value: String | None) -> bool:
    """Whether a string satisfies one of `COMPARISONS`. A missing string equals no operand."""
    wants_equal = comparison.endswith("EQ")
    if value is None:
        return not wants_equal
    if not comparison.startswith("IFD"):
        return (value == operand) == wants_equal
    if len(operand) != _DIGEST_LENGTH:
        raise RefusedError(f"must be exactly {_DIGEST_LENGTH} hexadecimal characters")
    return (digest_of(context, value) == operand.lower()) == wants_equal
