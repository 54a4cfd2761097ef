"""The calls on a set."""

from quorate.client.clerk.handles.handle import Handle
from quorate.client.clerk.handles.methods import Read, Scan, Write
from quorate.client.clerk.handles.modes import Mode_co
from quorate.client.core.clerk.arguments import encode, encode_all, encode_count
from quorate.client.core.clerk.operations import Operation, ScanStep, in_steps
from quorate.client.core.clerk.replies import integer, is_positive, strings, value_or_none
from quorate.wire.resp_client import ReceivedReply


class SetHandle(Handle[Mode_co]):
    """Distinct members without an order."""

    _type_name = b"set"

    @Write
    def add(self, *members: bytes | str) -> Operation[int]:
        """Adds members; returns the number of new ones."""
        return self._command(integer, b"SADD", *encode_all("member", members))

    @Write
    def pop(self) -> Operation[bytes | None]:
        """Removes and returns a random member; None if the set is empty."""
        return self._command(value_or_none, b"SPOP")

    @Write
    def pop_many(self, count: int) -> Operation[set[bytes]]:
        """Removes and returns up to `count` random members."""
        return self._command(_members, b"SPOP", encode_count("count", count))

    @Write
    def move_to(self, key: bytes | str, member: bytes | str) -> Operation[bool]:
        """Moves a member to the set `key`; returns whether this set had it."""
        return self._command(is_positive, b"SMOVE", encode("member", member), others=[key])

    @Write
    def remove(self, *members: bytes | str) -> Operation[int]:
        """Removes members; returns how many of them existed."""
        return self._command(integer, b"SREM", *encode_all("member", members))

    @Read
    def length(self) -> Operation[int]:
        """Returns the number of members."""
        return self._command(integer, b"SCARD")

    @Read
    def contains(self, member: bytes | str) -> Operation[bool]:
        """Returns whether the set has this member."""
        return self._command(is_positive, b"SISMEMBER", encode("member", member))

    @Read
    def members(self) -> Operation[set[bytes]]:
        """Returns all members."""
        return self._command(_members, b"SMEMBERS")

    @Read
    def sample(self, count: int) -> Operation[set[bytes]]:
        """Returns up to `count` random members."""
        return self._command(_members, b"SRANDMEMBER", encode_count("count", count))

    @Read
    def union(self, *keys: bytes | str) -> Operation[set[bytes]]:
        """Returns the members of this set and of the sets `keys`."""
        return self._command(_members, b"SUNION", others=keys)

    @Read
    def intersection(self, *keys: bytes | str) -> Operation[set[bytes]]:
        """Returns the members that are also in each of the sets `keys`."""
        return self._command(_members, b"SINTER", others=keys)

    @Read
    def difference(self, *keys: bytes | str) -> Operation[set[bytes]]:
        """Returns the members that are in none of the sets `keys`."""
        return self._command(_members, b"SDIFF", others=keys)

    @Scan
    def scan(self, prefix: bytes | str = b"") -> Operation[ScanStep[bytes]]:
        """Yields the members that begin with `prefix`, in no particular order."""
        return in_steps(self._command(strings, b"SSCAN"), prefix)


def _members(reply: ReceivedReply) -> set[bytes]:
    return set(strings(reply))
