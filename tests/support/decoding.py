"""A property of every decoder that reads bytes from a disk or a peer."""

from quorate.codec.errors import DecodeError


def check_refused_or_valid(data, decode, encode):
    """Checks that the bytes raise `DecodeError`, or give a value that survives a round trip.

    Arbitrary bytes may happen to be valid, so a test cannot demand that all of them are refused.
    """
    try:
        value = decode(data)
    except DecodeError:
        return
    assert decode(encode(value)) == value
