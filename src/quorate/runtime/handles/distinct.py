"""The calls on a count of distinct values."""

from quorate.clerk.arguments import encode_all
from quorate.clerk.operations import Operation
from quorate.clerk.replies import check_ok, integer, is_positive
from quorate.runtime.handles.handle import Handle
from quorate.runtime.handles.methods import Read, Write
from quorate.runtime.handles.modes import Mode_co


class DistinctHandle(Handle[Mode_co]):
    """Counts distinct values in 12 KiB, with a standard error of 0.81% (HyperLogLog)."""

    _type_name = b"string"

    @Write
    def add(self, *values: bytes | str) -> Operation[bool]:
        """Counts values; returns whether the estimate may have changed."""
        return self._command(is_positive, b"PFADD", *encode_all("value", values))

    @Write
    def merge(self, *keys: bytes | str) -> Operation[None]:
        """Adds all values that were counted in `keys`."""
        return self._command(check_ok, b"PFMERGE", others=keys)

    @Read
    def estimate(self, *keys: bytes | str) -> Operation[int]:
        """Returns about how many distinct values were counted, here and in `keys` together."""
        return self._command(integer, b"PFCOUNT", others=keys)
