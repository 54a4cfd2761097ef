"""The methods that create collection handles, shared by Clerks and transactions."""

from quorate.client.clerk.handles.geo import PlacesHandle
from quorate.client.clerk.handles.hashes import HashHandle
from quorate.client.clerk.handles.hyperloglogs import DistinctHandle
from quorate.client.clerk.handles.lists import ListHandle
from quorate.client.clerk.handles.modes import Mode
from quorate.client.clerk.handles.sets import SetHandle
from quorate.client.clerk.handles.sorted_sets import SortedSetHandle
from quorate.client.clerk.handles.streams import StreamHandle


class HandleSource[ModeT: Mode]:
    """A base class that creates handles. Creating a handle sends nothing to the nodes."""

    def list(self, key: bytes | str, *, timeout: float | None = None) -> ListHandle[ModeT]:
        """Returns a handle of the list in `key`; `timeout` applies to each call."""
        return ListHandle(key, self._mode(timeout))

    def hash(self, key: bytes | str, *, timeout: float | None = None) -> HashHandle[ModeT]:
        """Returns a handle of the hash in `key`; `timeout` applies to each call."""
        return HashHandle(key, self._mode(timeout))

    def set(self, key: bytes | str, *, timeout: float | None = None) -> SetHandle[ModeT]:
        """Returns a handle of the set in `key`; `timeout` applies to each call."""
        return SetHandle(key, self._mode(timeout))

    def sorted_set(
        self, key: bytes | str, *, timeout: float | None = None
    ) -> SortedSetHandle[ModeT]:
        """Returns a handle of the sorted set in `key`; `timeout` applies to each call."""
        return SortedSetHandle(key, self._mode(timeout))

    def places(self, key: bytes | str, *, timeout: float | None = None) -> PlacesHandle[ModeT]:
        """Returns a handle of the geo index in `key`; `timeout` applies to each call."""
        return PlacesHandle(key, self._mode(timeout))

    def distinct(self, key: bytes | str, *, timeout: float | None = None) -> DistinctHandle[ModeT]:
        """Returns a handle of the HyperLogLog in `key`; `timeout` applies to each call."""
        return DistinctHandle(key, self._mode(timeout))

    def stream(self, key: bytes | str, *, timeout: float | None = None) -> StreamHandle[ModeT]:
        """Returns a handle of the stream in `key`; `timeout` applies to each call."""
        return StreamHandle(key, self._mode(timeout))

    def _mode(self, timeout: float | None) -> ModeT:
        raise NotImplementedError
