"""The handle that `Clerk.hash` returns, with the methods on a hash."""

from quorate.client.clerk.handles.handle import ByName, Handle
from quorate.client.clerk.handles.methods import ReadMethod, ScanMethod, WriteMethod
from quorate.client.clerk.handles.modes import Mode
from quorate.client.core.clerk.arguments import (
    encode,
    encode_all,
    encode_float,
    encode_integer,
    encode_ttl,
)
from quorate.client.core.clerk.operations import Operation, ScanPage, in_pages
from quorate.client.core.clerk.replies import (
    double,
    each,
    integer,
    is_positive,
    pairs,
    seconds_left,
    single,
    strings,
    value_or_none,
)


class HashHandle[ModeT: Mode](Handle[ModeT]):
    """A hash, which maps field names to values. Each field can have its own expiry."""

    _type_name = b"hash"

    @WriteMethod
    def put(self, field: bytes | str, value: bytes | str) -> Operation[bool]:
        """Sets a field and clears its expiry; returns whether the field is new."""
        return self._command(is_positive, b"HSET", encode("field", field), encode("value", value))

    @WriteMethod
    def put_if_missing(self, field: bytes | str, value: bytes | str) -> Operation[bool]:
        """Sets a field unless it exists; returns whether it was set."""
        return self._command(is_positive, b"HSETNX", encode("field", field), encode("value", value))

    @WriteMethod
    def update(self, values: ByName[bytes | str]) -> Operation[int]:
        """Sets several fields, like `put`; returns the number of new ones."""
        arguments = []
        for field, value in zip(encode_all("field", values), values.values(), strict=True):
            arguments += [field, encode("value", value)]
        return self._command(integer, b"HSET", *arguments)

    @WriteMethod
    def increment(self, field: bytes | str, by: int = 1) -> Operation[int]:
        """Adds `by` to the integer in a field, which starts at 0; returns the sum."""
        return self._command(integer, b"HINCRBY", encode("field", field), encode_integer("by", by))

    @WriteMethod
    def increment_float(self, field: bytes | str, by: float) -> Operation[float]:
        """Like `increment`, for floating-point numbers."""
        return self._command(
            double, b"HINCRBYFLOAT", encode("field", field), encode_float("by", by)
        )

    @WriteMethod
    def remove(self, *fields: bytes | str) -> Operation[int]:
        """Removes fields; returns how many of them existed."""
        return self._command(integer, b"HDEL", *encode_all("field", fields))

    @WriteMethod
    def expire(self, field: bytes | str, ttl: float | None) -> Operation[bool]:
        """Makes a field expire after `ttl` seconds; returns whether the field exists.

        If `ttl` is None, removes the expiry instead, and returns whether the field had one.
        """
        if ttl is None:
            return self._command(single(is_positive), b"HPERSIST", *_one_field(field))
        return self._command(single(is_positive), b"HPEXPIRE", encode_ttl(ttl), *_one_field(field))

    @ReadMethod
    def time_to_live(self, field: bytes | str) -> Operation[float | None]:
        """Returns the seconds until a field expires: None if never, 0.0 if it is missing."""
        return self._command(single(seconds_left), b"HPTTL", *_one_field(field))

    @ReadMethod
    def get(self, field: bytes | str) -> Operation[bytes | None]:
        """Returns the value of a field, or None."""
        return self._command(value_or_none, b"HGET", encode("field", field))

    @ReadMethod
    def get_many(self, *fields: bytes | str) -> Operation[list[bytes | None]]:
        """Returns the value of each field, with None for a missing field."""
        return self._command(each(value_or_none), b"HMGET", *encode_all("field", fields))

    @ReadMethod
    def get_all(self) -> Operation[dict[bytes, bytes]]:
        """Returns all fields with their values."""
        return self._command(lambda reply: dict(pairs(reply)), b"HGETALL")

    @ReadMethod
    def fields(self) -> Operation[list[bytes]]:
        """Returns the names of all fields."""
        return self._command(strings, b"HKEYS")

    @ReadMethod
    def contains(self, field: bytes | str) -> Operation[bool]:
        """Returns whether a field exists."""
        return self._command(is_positive, b"HEXISTS", encode("field", field))

    @ReadMethod
    def length(self) -> Operation[int]:
        """Returns the number of fields."""
        return self._command(integer, b"HLEN")

    @ScanMethod
    def scan(self, prefix: bytes | str = b"") -> Operation[ScanPage[tuple[bytes, bytes]]]:
        """Yields `(field, value)` for fields that start with `prefix`, in no particular order."""
        return in_pages(self._command(pairs, b"HSCAN"), prefix)


def _one_field(field: bytes | str) -> tuple[bytes, ...]:
    return b"FIELDS", b"1", encode("field", field)
