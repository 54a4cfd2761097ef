"""What `quorate torture` replaces in a server: its disk and its connections to other nodes.

The disk of such a server fails on command, and its connections go through proxies.
"""

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Protocol

import msgspec

from quorate.raft.configuration import NodeId
from quorate.runtime.files.disk import DirectoryDisk
from quorate.runtime.memory import cgroup_limit
from quorate.storage.disk import Disk


class OpenDisk(Protocol):
    """Opens a data directory for this process alone."""

    def __call__(self, path: str, *, create: bool) -> AbstractContextManager[Disk]:
        """Opens the directory until the context is left; `create` makes it if there is none."""
        ...


def _unchanged(_node: NodeId, address: str) -> str:
    return address


class ServerEnvironment(msgspec.Struct, frozen=True, kw_only=True):
    """The disk, the network and the cgroups of a server; by default the real ones.

    Attributes:
        open_disk: opens its data directory.
        connect_address: takes a node and the address of one of its peers, `HOST:PORT`. Returns the
            address through which the node reaches that peer.
        read_cgroup_limit: returns the present limit of its cgroups on memory; None for none.
    """

    open_disk: OpenDisk = DirectoryDisk
    connect_address: Callable[[NodeId, str], str] = _unchanged
    read_cgroup_limit: Callable[[], int | None] = cgroup_limit


REAL_ENVIRONMENT = ServerEnvironment()
