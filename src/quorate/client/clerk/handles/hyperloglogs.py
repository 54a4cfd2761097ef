"""The handle that `Clerk.distinct` returns: a HyperLogLog, which counts distinct values."""

from quorate.client.clerk.handles.handle import Handle
from quorate.client.clerk.handles.methods import ReadMethod, WriteMethod
from quorate.client.clerk.handles.modes import Mode
from quorate.client.core.clerk.arguments import encode_all
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.replies import check_ok, integer, is_positive


class DistinctHandle[ModeT: Mode](Handle[ModeT]):
    """Counts distinct values in 12 KiB, with a standard error of 0.81% (HyperLogLog)."""

    _type_name = b"string"

    @WriteMethod
    def add(self, *values: bytes | str) -> Operation[bool]:
        """Counts values; returns whether the estimate may have changed."""
        return self._command(is_positive, b"PFADD", *encode_all("value", values))

    @WriteMethod
    def merge(self, *keys: bytes | str) -> Operation[None]:
        """Adds all values that were counted in `keys`."""
        return self._command(check_ok, b"PFMERGE", others=keys)

    @ReadMethod
    def estimate(self, *keys: bytes | str) -> Operation[int]:
        """Returns the estimated number of distinct values in this key and `keys` combined."""
        return self._command(integer, b"PFCOUNT", others=keys)
