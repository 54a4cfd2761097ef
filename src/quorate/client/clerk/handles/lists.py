"""The handle that `Clerk.list` returns, with the methods on a list."""

from quorate.client.clerk.handles.handle import Handle
from quorate.client.clerk.handles.methods import ReadMethod, WriteMethod
from quorate.client.clerk.handles.modes import Mode
from quorate.client.core.clerk.arguments import (
    encode,
    encode_all,
    encode_count,
    encode_integer,
    encode_slice,
    encode_wait,
)
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.replies import (
    after_key,
    check_ok,
    integer,
    is_positive,
    optional,
    string,
    strings,
    value_or_none,
)
from quorate.wire.resp_client import ReceivedReply


class ListHandle[ModeT: Mode](Handle[ModeT]):
    """A list of values. Indices and slices work as in Python."""

    _type_name = b"list"

    @WriteMethod
    def push_back(self, *values: bytes | str) -> Operation[int]:
        """Adds values at the end; returns the new length."""
        return self._command(integer, b"RPUSH", *encode_all("value", values))

    @WriteMethod
    def push_front(self, *values: bytes | str) -> Operation[int]:
        """Adds values at the front, keeping their order; returns the new length."""
        return self._command(integer, b"LPUSH", *encode_all("value", reversed(values)))

    @WriteMethod
    def pop_front(self, *, wait: float = 0) -> Operation[bytes | None]:
        """Removes and returns the first value; None if the list is empty."""
        if timeout := encode_wait(wait):
            return self._waiting(optional(after_key(string)), b"BLPOP", timeout)
        return self._command(value_or_none, b"LPOP")

    @WriteMethod
    def pop_back(self, *, wait: float = 0) -> Operation[bytes | None]:
        """Removes and returns the last value; None if the list is empty."""
        if timeout := encode_wait(wait):
            return self._waiting(optional(after_key(string)), b"BRPOP", timeout)
        return self._command(value_or_none, b"RPOP")

    @WriteMethod
    def pop_many(
        self, count: int, *, from_back: bool = False, wait: float = 0
    ) -> Operation[list[bytes]]:
        """Removes up to `count` values from the front; returns them in the order of removal."""
        most = encode_count("count", count)
        if (timeout := encode_wait(wait)) and count:
            end = b"RIGHT" if from_back else b"LEFT"
            return self._pop_waiting(string, b"BLMPOP", timeout, end, most)
        return self._command(_popped, b"RPOP" if from_back else b"LPOP", most)

    @WriteMethod
    def move_to(
        self, key: bytes | str, *, from_back: bool = False, to_front: bool = False, wait: float = 0
    ) -> Operation[bytes | None]:
        """Moves the first value to the end of the list `key`; returns it, or None."""
        ends = (b"RIGHT" if from_back else b"LEFT", b"LEFT" if to_front else b"RIGHT")
        if timeout := encode_wait(wait):
            return self._waiting(value_or_none, b"BLMOVE", *ends, timeout, others=[key])
        return self._command(value_or_none, b"LMOVE", *ends, others=[key])

    @WriteMethod
    def put(self, position: int, value: bytes | str) -> Operation[None]:
        """Replaces a value; raises `CommandError` if the list has no such position."""
        return self._command(
            check_ok, b"LSET", encode_integer("position", position), encode("value", value)
        )

    @WriteMethod
    def insert_before(self, existing: bytes | str, value: bytes | str) -> Operation[bool]:
        """Inserts `value` before the first `existing`; returns whether `existing` was found."""
        return self._command(
            is_positive, b"LINSERT", b"BEFORE", encode("existing", existing), encode("value", value)
        )

    @WriteMethod
    def insert_after(self, existing: bytes | str, value: bytes | str) -> Operation[bool]:
        """Inserts `value` after the first `existing`; returns whether `existing` was found."""
        return self._command(
            is_positive, b"LINSERT", b"AFTER", encode("existing", existing), encode("value", value)
        )

    @WriteMethod
    def remove(self, value: bytes | str) -> Operation[bool]:
        """Removes the first occurrence of `value`; returns whether there was one."""
        return self._command(is_positive, b"LREM", b"1", encode("value", value))

    @WriteMethod
    def remove_all(self, value: bytes | str) -> Operation[int]:
        """Removes all occurrences of `value`; returns the number removed."""
        return self._command(integer, b"LREM", b"0", encode("value", value))

    @WriteMethod
    def keep(self, start: int, stop: int | None = None) -> Operation[None]:
        """Removes all values outside `[start:stop]`."""
        return self._command(check_ok, b"LTRIM", *encode_slice(start, stop))

    @ReadMethod
    def get(self, position: int) -> Operation[bytes | None]:
        """Returns the value at `position`, or None."""
        return self._command(value_or_none, b"LINDEX", encode_integer("position", position))

    @ReadMethod
    def slice(self, start: int = 0, stop: int | None = None) -> Operation[list[bytes]]:
        """Returns the values `[start:stop]`; by default all."""
        return self._command(strings, b"LRANGE", *encode_slice(start, stop))

    @ReadMethod
    def find(self, value: bytes | str) -> Operation[int | None]:
        """Returns the first position of `value`, or None."""
        return self._command(optional(integer), b"LPOS", encode("value", value))

    @ReadMethod
    def length(self) -> Operation[int]:
        """Returns the number of values."""
        return self._command(integer, b"LLEN")


def _popped(reply: ReceivedReply) -> list[bytes]:
    return [] if reply is None else strings(reply)
