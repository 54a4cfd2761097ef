"""The handle that `Clerk.set` returns, with the methods on a set."""

from quorate.client.clerk.handles.handle import Handle
from quorate.client.clerk.handles.methods import ReadMethod, ScanMethod, WriteMethod
from quorate.client.clerk.handles.modes import Mode
from quorate.client.core.clerk.arguments import encode, encode_all, encode_count
from quorate.client.core.clerk.operations import Operation, ScanPage, in_pages
from quorate.client.core.clerk.replies import integer, is_positive, strings, value_or_none
from quorate.wire.resp_client import ReceivedReply


class SetHandle[ModeT: Mode](Handle[ModeT]):
    """An unordered set of distinct members."""

    _type_name = b"set"

    @WriteMethod
    def add(self, *members: bytes | str) -> Operation[int]:
        """Adds members; returns the number of new ones."""
        return self._command(integer, b"SADD", *encode_all("member", members))

    @WriteMethod
    def pop(self) -> Operation[bytes | None]:
        """Removes and returns a random member; None if the set is empty."""
        return self._command(value_or_none, b"SPOP")

    @WriteMethod
    def pop_many(self, count: int) -> Operation[set[bytes]]:
        """Removes and returns up to `count` random members."""
        return self._command(_members, b"SPOP", encode_count("count", count))

    @WriteMethod
    def move_to(self, key: bytes | str, member: bytes | str) -> Operation[bool]:
        """Moves a member to the set `key`; returns whether this set contained the member."""
        return self._command(is_positive, b"SMOVE", encode("member", member), others=[key])

    @WriteMethod
    def remove(self, *members: bytes | str) -> Operation[int]:
        """Removes members; returns how many of them existed."""
        return self._command(integer, b"SREM", *encode_all("member", members))

    @ReadMethod
    def length(self) -> Operation[int]:
        """Returns the number of members."""
        return self._command(integer, b"SCARD")

    @ReadMethod
    def contains(self, member: bytes | str) -> Operation[bool]:
        """Returns whether the set contains `member`."""
        return self._command(is_positive, b"SISMEMBER", encode("member", member))

    @ReadMethod
    def members(self) -> Operation[set[bytes]]:
        """Returns all members."""
        return self._command(_members, b"SMEMBERS")

    @ReadMethod
    def sample(self, count: int) -> Operation[set[bytes]]:
        """Returns up to `count` random members."""
        return self._command(_members, b"SRANDMEMBER", encode_count("count", count))

    @ReadMethod
    def union(self, *keys: bytes | str) -> Operation[set[bytes]]:
        """Returns the members of this set and of the sets `keys`."""
        return self._command(_members, b"SUNION", others=keys)

    @ReadMethod
    def intersection(self, *keys: bytes | str) -> Operation[set[bytes]]:
        """Returns the members that are also in each of the sets `keys`."""
        return self._command(_members, b"SINTER", others=keys)

    @ReadMethod
    def difference(self, *keys: bytes | str) -> Operation[set[bytes]]:
        """Returns the members that are in none of the sets `keys`."""
        return self._command(_members, b"SDIFF", others=keys)

    @ScanMethod
    def scan(self, prefix: bytes | str = b"") -> Operation[ScanPage[bytes]]:
        """Yields the members that start with `prefix`, in no particular order."""
        return in_pages(self._command(strings, b"SSCAN"), prefix)


def _members(reply: ReceivedReply) -> set[bytes]:
    return set(strings(reply))
