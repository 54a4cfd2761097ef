"""Validates the arguments of a Clerk's methods, and encodes them as bytes.

Types are checked here. Sizes are left to the nodes, because each node has its own limits. The
exception is an argument that is too large for any node.
"""

import math
from collections.abc import Iterable

from quorate.client.core.errors import CommandError
from quorate.wire.resp_limits import LargeRequestLimits

_MAX_ARGUMENT_BYTES = LargeRequestLimits().max_argument_bytes
MAX_TTL_S = 10**10
"""About 300 years. Nodes accept longer TTLs, as long as the milliseconds fit into 64 bits."""


def encode(name: str, text: bytes | str) -> bytes:
    """Returns a key, a value or the like as bytes.

    Args:
        name: the parameter's name, for error messages.
        text: the argument.

    Raises:
        TypeError: it is neither bytes nor str.
        CommandError: it is too large for any node.
    """
    if not isinstance(text, bytes | str):
        kind = type(text).__name__
        raise TypeError(f"{name} must be bytes, or str (encoded as UTF-8), not {kind}")
    encoded = text.encode() if isinstance(text, str) else text
    if len(encoded) > _MAX_ARGUMENT_BYTES:
        raise too_large(name, _MAX_ARGUMENT_BYTES)
    return encoded


def too_large(name: str, limit: int) -> CommandError:
    """Returns the error for a request that is not sent, because it is too large for any node."""
    return CommandError(f"ERR {name} exceeds what servers read ({limit} bytes): not executed")


def encode_integer(name: str, number: int) -> bytes:
    """Returns an integer in decimal.

    Raises:
        TypeError: it is not an int.
    """
    if isinstance(number, bool) or not isinstance(number, int):
        raise TypeError(f"{name} must be an int, not {type(number).__name__}")
    return b"%d" % number


def encode_ttl(ttl: float) -> bytes:
    """Converts a time to live from seconds to milliseconds, at least 1.

    Raises:
        TypeError: it is not a number.
        ValueError: it is not positive, or too long for the nodes.
    """
    if isinstance(ttl, bool) or not isinstance(ttl, int | float):
        raise TypeError(f"ttl must be a number of seconds, not {type(ttl).__name__}")
    if not 0 < ttl <= MAX_TTL_S:  # also rejects nan
        raise ValueError(f"ttl must be more than 0 and at most {MAX_TTL_S} seconds; got {ttl}")
    return b"%d" % max(1, round(ttl * 1000))


def encode_milliseconds(name: str, seconds: float) -> bytes:
    """Converts a duration to milliseconds, rounding up; raises like `encode_ttl`, but allows 0."""
    encode_float(name, seconds)
    if not 0 <= seconds <= MAX_TTL_S:
        raise ValueError(f"{name} must be between 0 and {MAX_TTL_S} seconds; got {seconds}")
    return b"%d" % math.ceil(seconds * 1000)


def encode_wait(seconds: float, *, in_milliseconds: bool = False) -> bytes | None:
    """Returns the timeout of a blocking command; None if the call does not wait."""
    if seconds == math.inf:
        return b"0"
    milliseconds = encode_milliseconds("wait", seconds)
    if not seconds:
        return None
    return milliseconds if in_milliseconds else encode_float("wait", int(milliseconds) / 1000)


def encode_all(name: str, texts: Iterable[bytes | str]) -> list[bytes]:
    """Like `encode`, for one or more arguments. Raises `ValueError` if `texts` is empty."""
    encoded = [encode(name, text) for text in texts]
    if not encoded:
        raise ValueError(f"at least one {name} is needed")
    return encoded


def encode_count(name: str, count: int) -> bytes:
    """Like `encode_integer`, but raises `ValueError` for a negative number."""
    encoded = encode_integer(name, count)
    if count < 0:
        raise ValueError(f"{name} must not be negative; got {count}")
    return encoded


def encode_float(name: str, number: float) -> bytes:
    """Returns a number in decimal, with all its digits.

    Raises:
        TypeError: it is not a number.
        ValueError: it is nan.
    """
    if isinstance(number, bool) or not isinstance(number, int | float):
        raise TypeError(f"{name} must be a number, not {type(number).__name__}")
    if math.isnan(number):
        raise ValueError(f"{name} must be a number, not nan")
    return repr(float(number)).encode()


def encode_slice(start: int, stop: int | None) -> tuple[bytes, bytes]:
    """Converts `[start:stop]` to the inclusive first and last index that Redis expects."""
    first = encode_integer("start", start)
    if stop is None:
        return first, b"-1"
    encode_integer("stop", stop)
    return (first, b"%d" % (stop - 1)) if stop else (b"1", b"0")
