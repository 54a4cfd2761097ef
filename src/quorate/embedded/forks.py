"""Keeps a forked process, such as a worker of `multiprocessing`, from harming its parent's nodes.

The child inherits a node's descriptors. It would keep the ports and the lock on the directory after
the node has stopped, so that the node could not start again.
"""

import contextlib
import os
import socket
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from quorate.protocol.addresses import Address, parse_address

_disowners: list[Callable[[], None]] = []


@contextlib.contextmanager
def disowned_in_children(disown: Callable[[], None]) -> Iterator[None]:
    """Calls `disown` in each process that is forked meanwhile."""
    _disowners.append(disown)
    try:
        yield
    finally:
        _disowners.remove(disown)


def _disown_all() -> None:
    for disown in _disowners:
        disown()


os.register_at_fork(after_in_child=_disown_all)


def release_descriptors(directory: str, addresses: Sequence[str]) -> None:
    """Releases the inherited lock on a directory, and the sockets at these local addresses.

    Each descriptor is pointed at the null device. If it were closed, the object that owns it might
    later close a new file with the same number.
    """
    root, endpoints = Path(directory).resolve(), [parse_address(each) for each in addresses]
    with Path(os.devnull).open("rb") as null:
        for entry in list(Path("/proc/self/fd").iterdir()):
            with contextlib.suppress(FileNotFoundError):  # that of the listing itself
                descriptor, target = int(entry.name), entry.readlink()
                if target == root or (
                    target.name.startswith("socket:") and _is_bound_to(descriptor, endpoints)
                ):
                    os.dup2(null.fileno(), descriptor, inheritable=False)


def _is_bound_to(descriptor: int, endpoints: Sequence[Address]) -> bool:
    # Without the flag, a default timeout would change the blocking mode, which the parent shares.
    kind = socket.SOCK_STREAM | socket.SOCK_NONBLOCK
    with socket.socket(type=kind, fileno=os.dup(descriptor)) as copy:
        if copy.family not in {socket.AF_INET, socket.AF_INET6}:
            return False
        host, port = copy.getsockname()[:2]
    return any(port == each.port and (host == each.host or each.is_wildcard) for each in endpoints)
