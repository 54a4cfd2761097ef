"""Finds out which local TCP ports are free and who holds the others, and reserves free ones."""

import atexit
import contextlib
import os
import random
import re
import socket
import struct
import time
from collections import deque
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path

LOOPBACK = "127.0.0.1"

# Stay below Linux's ephemeral ports, which start at 32768. Otherwise an outgoing connection could
# take a server's port while that server is restarting.
_CHOICE = range(15_000, 32_000)
_POLL_S = 0.05
_MAX_RESERVED = 64
_LISTEN_STATE = "0A"  # in /proc/net/tcp
_SERVER_COMMAND = re.compile(rb"quorate[^\0]*\0(serve|proxy)(\0|$)")
_reserved: deque[socket.socket] = deque()


def is_free(port: int) -> bool:
    """Whether a server could listen on this port now.

    This only binds. A socket that listens, even for an instant, would keep the server that owns the
    port from binding it.
    """
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # as servers do
        try:
            probe.bind((LOOPBACK, port))
        except OSError:
            return False
    return True


def becomes_free(port: int, *, within_s: float) -> bool:
    """Whether a server can listen on this port within a time limit."""
    deadline_s = time.monotonic() + within_s
    while not is_free(port):
        if time.monotonic() >= deadline_s:
            return False
        time.sleep(_POLL_S)
    return True


def is_listening(pid: int, port: int) -> bool:
    """Whether a process listens on a TCP port in our network namespace; False if unknown.

    Only Linux exposes this, and only to the process's owner and to root.
    """
    return _has_socket(Path(f"/proc/{pid}"), {inode for _, _, inode in _listeners(port)})


def is_held_by_stranger(host: str, port: int) -> bool:
    """Whether anything but this user's own server listens at an address; False if unknown.

    The holder is unknown if it runs in another container, or in systemd's sandbox.
    """
    wanted = ip_address(host)
    return any(
        user != os.geteuid() or any(_has_socket(each, {inode}) for each in _strangers())
        for held, user, inode in _listeners(port)
        if held == wanted or held.is_unspecified or wanted.is_unspecified
    )


def _strangers() -> Iterator[Path]:
    """Yields the other processes, except the proxies if this is a proxy, or else the nodes."""
    own = Path("/proc/self").resolve()
    kind = _subcommand_of(own) or b"serve"
    return (p for p in Path("/proc").glob("[0-9]*") if p != own and _subcommand_of(p) != kind)


def _subcommand_of(process: Path) -> bytes | None:
    with contextlib.suppress(OSError):
        if found := _SERVER_COMMAND.search((process / "cmdline").read_bytes()):
            return found[1]
    return None


def _has_socket(process: Path, inodes: set[str]) -> bool:
    links = {f"socket:[{inode}]" for inode in inodes}
    with contextlib.suppress(OSError):
        for descriptor in (process / "fd").iterdir():
            with contextlib.suppress(FileNotFoundError):  # closed meanwhile
                if str(descriptor.readlink()) in links:
                    return True
    return False


def _listeners(port: int) -> Iterator[tuple[IPv4Address | IPv6Address, int, str]]:
    """Yields the address, the user id and the inode of each socket that listens on a TCP port."""
    for table in ("tcp", "tcp6"):
        with contextlib.suppress(OSError):
            for line in Path("/proc/net", table).read_text().splitlines()[1:]:
                _, address, _, state, _, _, _, user, _, inode, *_ = line.split()
                if state == _LISTEN_STATE and address.endswith(f":{port:04X}"):
                    # Linux prints an address as 32-bit words in the machine's byte order.
                    words = struct.iter_unpack(">I", bytes.fromhex(address.partition(":")[0]))
                    host = ip_address(b"".join(struct.pack("=I", *word) for word in words))
                    yield getattr(host, "ipv4_mapped", None) or host, int(user), inode


def free_ports(count: int) -> list[int]:
    """Returns ports that are free, and reserves them."""
    candidates = random.SystemRandom().sample(_CHOICE, len(_CHOICE))
    ports: list[int] = []
    for port in candidates:
        if len(ports) == count:
            break
        if reserve(port):
            ports.append(port)
    assert len(ports) == count, "thousands of ports are in use"
    return ports


def reserve(port: int) -> bool:
    """Reserves a free port, so that no other process that looks for one takes it.

    A UDP socket on the port number marks it as reserved. TCP servers can still listen there. The
    last `_MAX_RESERVED` ports stay reserved while this process runs.

    Returns:
        False if the port is not free, or was reserved before.
    """
    if not is_free(port):
        return False
    reservation = socket.socket(type=socket.SOCK_DGRAM)
    try:
        reservation.bind((LOOPBACK, port))
    except OSError:
        reservation.close()
        return False
    _reserved.append(reservation)
    if len(_reserved) > _MAX_RESERVED:
        _reserved.popleft().close()
    return True


@atexit.register
def _release_all() -> None:
    """Closes the reservations, each of which would cause a `ResourceWarning` at the exit."""
    while _reserved:
        _reserved.pop().close()
