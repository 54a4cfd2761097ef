"""Converts RESP2 replies into the results of a Clerk's operations.

Each converter raises `UnexpectedReplyError` if a reply does not have the expected form.
"""

from collections.abc import Callable

from quorate.wire.resp_client import ReceivedReply

type Convert[Result] = Callable[[ReceivedReply], Result]


class UnexpectedReplyError(Exception):
    """The command never returns such a reply, so the server is not a Quorate node."""


def integer(reply: ReceivedReply) -> int:
    if isinstance(reply, int):
        return reply
    raise UnexpectedReplyError(f"expected an integer, got {type(reply).__name__}")


def string(reply: ReceivedReply) -> bytes:
    if isinstance(reply, bytes):
        return reply
    raise UnexpectedReplyError(f"expected a string, got {type(reply).__name__}")


def double(reply: ReceivedReply) -> float:
    try:
        return float(string(reply))
    except ValueError:
        raise UnexpectedReplyError("expected a number, got another string") from None


def value_or_none(reply: ReceivedReply) -> bytes | None:
    return None if reply is None else string(reply)


def is_positive(reply: ReceivedReply) -> bool:
    return integer(reply) > 0


def check_ok(reply: ReceivedReply) -> None:
    if reply != b"OK":
        raise UnexpectedReplyError(f"expected OK, got {type(reply).__name__}")


def seconds_left(reply: ReceivedReply) -> float | None:
    """Converts a time to live: None for never, 0.0 for a missing key or field."""
    milliseconds = integer(reply)
    return None if milliseconds == -1 else max(0, milliseconds) / 1000


def array(reply: ReceivedReply) -> list[ReceivedReply]:
    if isinstance(reply, list):
        return reply
    raise UnexpectedReplyError(f"expected an array, got {type(reply).__name__}")


def strings(reply: ReceivedReply) -> list[bytes]:
    return [string(item) for item in array(reply)]


def pairs(reply: ReceivedReply) -> list[tuple[bytes, bytes]]:
    """Converts a flat array of names and values."""
    items = strings(reply)
    if len(items) % 2:
        raise UnexpectedReplyError("expected pairs, got an odd number of strings")
    return list(zip(items[::2], items[1::2], strict=True))


def optional[Result](convert: Convert[Result]) -> Convert[Result | None]:
    """Wraps a converter so that it also accepts nil, and returns None for it."""
    return lambda reply: None if reply is None else convert(reply)


def each[Result](convert: Convert[Result]) -> Convert[list[Result]]:
    """Returns a function that converts the items of an array."""
    return lambda reply: [convert(item) for item in array(reply)]


def after_key[Result](convert: Convert[Result]) -> Convert[Result]:
    """Returns a function that converts what follows the key in the reply of a blocking pop."""

    def convert_rest(reply: ReceivedReply) -> Result:
        match reply:
            case [bytes(), item]:
                return convert(item)
            case [bytes(), *items]:
                return convert(items)
        raise UnexpectedReplyError("expected a key and what was popped")

    return convert_rest


def single[Result](convert: Convert[Result]) -> Convert[Result]:
    """Returns a function that converts the only item of an array."""

    def convert_item(reply: ReceivedReply) -> Result:
        match reply:
            case [item]:
                return convert(item)
        raise UnexpectedReplyError("expected an array of one item")

    return convert_item
