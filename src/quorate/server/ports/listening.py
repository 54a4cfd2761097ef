"""Opens a node's TCP and Unix listening sockets, and explains failures to the operator.

A host name may resolve to several IPv4 and IPv6 addresses. The server listens on each one that
belongs to this machine, including addresses that the machine acquires later.

A Unix socket's file survives a crash and cannot be bound again. The server removes the file at
startup, but only if it is a socket that no process is listening on.
"""

import asyncio
import contextlib
import errno
import ipaddress
import logging
import os
import socket
import stat
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import msgspec

from quorate.protocol.addresses import Address, parse_address, unmapped
from quorate.runtime.background import report_failure
from quorate.runtime.net.local_ports import is_held_by_stranger
from quorate.runtime.net.resolver import HostAddress, HostNotFoundError, find, is_literal
from quorate.runtime.net.tcp import keep_alive
from quorate.server.ports.accepting import Acceptor

BACKLOG = 16_384
"""The listen backlog, which the operating system may cap.

It holds all clients of a node, because a client that finds it full retries only after a second.
"""
OWN_NAME_TIMEOUT_S = 5.0
"""The timeout for resolving the server's own host name."""
FOLLOW_NAMES_S = 5.0
"""How often the server resolves its own host names again."""
_FIRST_FREE_PORT = 1024

MAX_PATH_BYTES = 103
"""The longest Unix socket path that fits in `sockaddr_un` on macOS. Linux allows 107 bytes."""
DEFAULT_PERMISSIONS = 0o600

log = logging.getLogger("quorate")


class CannotListenError(Exception):
    """The server cannot listen on an address; the text says why and what to do."""


# --------------------------------------------------------------------- TCP


class Listeners:
    """Sockets that accept connections, until they are closed."""

    def __init__(self, *, is_trial: bool = False, held: Sequence[socket.socket] = ()) -> None:
        self.is_trial = is_trial
        self._held = held
        self.sockets: list[socket.socket] = []
        self.names: list[Address] = []
        """Host names among the given addresses, which are looked up periodically."""
        self._acceptors: list[Acceptor] = []
        self._following: asyncio.Task[None] | None = None

    @property
    def addresses(self) -> tuple[str, ...]:
        """The bound addresses, `HOST:PORT`, without names."""
        return tuple(shown_address(listening.getsockname()) for listening in self.sockets)

    def accepts(self, host: HostAddress, port: int) -> bool:
        """Whether one of the sockets accepts connections to this address."""
        for listening in (*self._held, *self.sockets):
            bound = _bound(listening)
            takes_family = listening.family == host.family or _takes_both_families(listening)
            if (
                bound.port == port
                and takes_family
                and (bound.is_wildcard or bound.host == host.text)
            ):
                return True
        return False

    def accept(
        self, protocol: Callable[[], asyncio.BaseProtocol], free_places: Callable[[], int]
    ) -> None:
        """Accepts connections from now on. `Acceptor` describes the arguments."""

        def accept_at(listening: socket.socket) -> None:
            self._acceptors.append(Acceptor(listening, protocol, free_places))

        for listening in self.sockets:
            accept_at(listening)
        if self.names:
            self._following = asyncio.create_task(self._follow_names(accept_at))
            self._following.add_done_callback(report_failure)

    async def _follow_names(self, accept_at: Callable[[socket.socket], None]) -> None:
        """Resolves the host names periodically, and listens on any new local address."""
        while True:
            await asyncio.sleep(FOLLOW_NAMES_S)
            for name in self.names:
                for host_address in await addresses_of(name.host):
                    if self.accepts(host_address, name.port):
                        continue
                    # The address may not be local yet, or too many files are open. Retry later.
                    with contextlib.suppress(OSError):
                        self.sockets.append(_listening(host_address, name.port))
                        accept_at(self.sockets[-1])
                        new = shown_address((host_address.text, name.port))
                        log.info(
                            "%s resolves to a new address: listening on %s too", name.host, new
                        )

    def close(self) -> None:
        """Accepts no more connections. Accepted ones stay open."""
        if self._following is not None:
            self._following.cancel()
        for acceptor in self._acceptors:
            acceptor.close()
        for listening in self.sockets:
            listening.close()


async def listen(
    addresses: Sequence[str],
    *,
    kind: str,
    has_option: bool = True,
    given_by: str = "",
    is_trial: bool = False,
    held: Sequence[socket.socket] = (),
) -> Listeners:
    """Listens on all of these addresses.

    Args:
        addresses: `HOST:PORT`; a host may be a name. `0.0.0.0` stands for all IPv4 addresses of
            the machine, `[::]` for those of both families.
        kind: names the port in errors: `client`, `admin`, `peer` or `http`.
        has_option: whether errors may suggest the option `--listen-KIND`.
        given_by: the option that sets these addresses, if nothing else can. Errors then advise
            changing that option.
        is_trial: only binds the sockets, which does not keep a server from listening. A port of
            this user's node or proxy counts as free, because a restart releases it.
        held: TCP sockets that the caller serves itself. Their addresses are not bound again.

    Raises:
        CannotListenError: one of them cannot be used.
    """
    listeners = Listeners(is_trial=is_trial, held=held)
    option = f"--listen-{kind}" if has_option and not given_by else ""
    try:
        # Bind wildcard addresses first, since they cover other addresses.
        for address in sorted(addresses, key=_narrowness):
            await _add(address, listeners, kind, option, given_by)
    except BaseException:
        listeners.close()
        raise
    return listeners


def _narrowness(address: str) -> int:
    host = parse_address(address)
    return 2 if not host.is_wildcard else int(":" not in host.host)


async def _add(address: str, listeners: Listeners, kind: str, option: str, given_by: str) -> None:
    """Listens on every local address that `address` resolves to. Fails if there is none."""
    host, port = parse_address(address)
    try:
        found = await find(host, timeout_s=OWN_NAME_TIMEOUT_S)
    except HostNotFoundError as error:
        raise CannotListenError(
            f"cannot listen on the {kind} address {address}: {error}. Correct the name or add it "
            f"to /etc/hosts{_or_elsewhere(option)}"
        ) from error
    if not is_literal(host):
        listeners.names.append(Address(host, port))
    failures: list[tuple[HostAddress, OSError]] = []
    for host_address in found.addresses:
        if not listeners.accepts(host_address, port):
            try:
                listeners.sockets.append(
                    _listening(host_address, port, is_trial=listeners.is_trial)
                )
            except OSError as error:
                if error.errno == errno.EAFNOSUPPORT and host_address.text == "::":
                    # This kernel has no IPv6, so its IPv4 addresses are all that it has.
                    await _add(f"0.0.0.0:{port}", listeners, kind, option, given_by)
                    return
                failures.append((host_address, error))
    for host_address, failure in failures:
        is_elsewhere = failure.errno in {errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT}
        if is_elsewhere and len(failures) < len(found.addresses):
            log.warning(
                "%s also resolves to %s, which is not a local address", host, host_address.text
            )
            continue
        shown = shown_address((host_address.text, port))
        leads_there = "" if shown == address else f", which is {shown} here"
        advice = _advice(failure, port, option, given_by)
        raise CannotListenError(
            f"cannot listen on the {kind} address {address}{leads_there}: {failure.strerror}. "
            f"{advice}"
        ) from failure


async def addresses_of(host: str) -> tuple[HostAddress, ...]:
    """Returns the addresses of a name; none if the look-up fails."""
    with contextlib.suppress(HostNotFoundError):
        return (await find(host, timeout_s=OWN_NAME_TIMEOUT_S)).addresses
    return ()


def _listening(host: HostAddress, port: int, *, is_trial: bool = False) -> socket.socket:
    listening = socket.socket(host.family, socket.SOCK_STREAM)
    try:
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if host.family == socket.AF_INET6:
            is_wildcard = ipaddress.ip_address(host.text).is_unspecified
            listening.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, not is_wildcard)
        if is_trial:
            _try_binding(listening, host, port)
            return listening
        listening.bind(host.with_port(port))
        listening.listen(BACKLOG)
        listening.setblocking(False)
        keep_alive(listening)
    except BaseException:
        listening.close()
        raise
    return listening


def _try_binding(trial: socket.socket, host: HostAddress, port: int) -> None:
    try:
        trial.bind(host.with_port(port))
    except OSError as error:
        if error.errno != errno.EADDRINUSE or is_held_by_stranger(host.text, port):
            raise


def _bound(listening: socket.socket) -> Address:
    return Address(*listening.getsockname()[:2])


def _takes_both_families(listening: socket.socket) -> bool:
    return listening.family == socket.AF_INET6 and not listening.getsockopt(
        socket.IPPROTO_IPV6, socket.IPV6_V6ONLY
    )


def shown_address(address: tuple[Any, ...] | None) -> str:
    """Formats a socket address as `HOST:PORT`. An IPv6 address tuple has four elements."""
    if not address:
        return ""
    host, port = unmapped(address[0]), address[1]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _advice(error: OSError, port: int, option: str, given_by: str) -> str:
    """Returns what to do about an error of `bind` or `listen`."""
    how, who = (f" with {given_by}", "the process") if given_by else ("", "the node")
    match error.errno:
        case errno.EADDRINUSE:
            return f"Stop what uses it, or choose another{how}"
        case errno.EADDRNOTAVAIL:
            through_nat = option and (
                ". If others reach the node at that address through NAT or a published port, "
                f"say with {option} where to listen"
            )
            return (
                f"This machine does not have that address, or not yet: start {who} when the "
                f"network is up, or correct the address{how}{through_nat}"
            )
        case errno.EAFNOSUPPORT:
            return "This machine has no IPv6: use an IPv4 address"
        case errno.EACCES | errno.EPERM if port < _FIRST_FREE_PORT:
            return (
                f"Ports below {_FIRST_FREE_PORT} are privileged: choose a higher one{how}, or give "
                f"{who} permission to bind it (CAP_NET_BIND_SERVICE)"
            )
        case errno.EACCES | errno.EPERM:
            return "A security policy forbids it for this user: choose another port, or allow it"
        case errno.EINVAL | errno.ENODEV:
            return (
                "An address that begins with fe80 needs its network interface, as in "
                f"[fe80::1%eth0]:{port}; prefer another address"
            )
        case errno.EMFILE | errno.ENFILE:
            return "Too few open files are allowed: raise that limit (`ulimit -n`)"
        case _:
            return f"Choose another address{how}{_or_elsewhere(option)}"


def _or_elsewhere(option: str) -> str:
    return option and f", or say with {option} where to listen"


# --------------------------------------------------------------------- the Unix socket


class UnixSocketSettings(msgspec.Struct, frozen=True):
    """Where the socket is, and which users may connect."""

    path: str
    """An absolute path of at most `MAX_PATH_BYTES`."""
    permissions: int = DEFAULT_PERMISSIONS
    """The socket file's mode. Connecting requires write permission."""


class UnixListener:
    """Listens on a Unix socket until it is closed.

    Raises:
        CannotListenError: the path cannot be used.
    """

    def __init__(self, settings: UnixSocketSettings) -> None:
        self._path = Path(settings.path)
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._file: os.stat_result | None = None
        self._acceptor: Acceptor | None = None
        try:
            _remove_stale(self._path)
            self._socket.bind(settings.path)
            self._file = self._path.lstat()
            self._path.chmod(settings.permissions)  # no client can connect before `listen`
            self._socket.listen(BACKLOG)
            self._socket.setblocking(False)
        except OSError as error:
            self.close()
            raise _unix_error(error, self._path) from error

    def accept(
        self, protocol: Callable[[], asyncio.BaseProtocol], free_places: Callable[[], int]
    ) -> None:
        """Accepts connections from now on. `Acceptor` describes the arguments."""
        self._acceptor = Acceptor(self._socket, protocol, free_places)

    def close(self) -> None:
        """Stops accepting connections, and removes the socket file unless it was replaced."""
        file, self._file = self._file, None
        # Remove the file before closing the socket, while no other node can consider it stale.
        with contextlib.suppress(OSError):  # the next start removes it, or says why it cannot
            if file is not None and os.path.samestat(file, self._path.lstat()):
                self._path.unlink()
        if self._acceptor is not None:
            self._acceptor.close()
        self._socket.close()


def check_unix_socket(settings: UnixSocketSettings) -> None:
    """Raises `CannotListenError` if the socket could not be created after a restart."""
    path = Path(settings.path)
    try:
        if not _is_socket(path):
            path.parent.stat()
    except OSError as error:
        raise _unix_error(error, path) from error
    if not os.access(path.parent, os.W_OK):
        raise _unix_error(OSError(errno.EACCES, os.strerror(errno.EACCES)), path)


def _is_socket(path: Path) -> bool:
    """Returns False if the path does not exist. Raises `OSError` if it is not a socket."""
    try:
        mode = path.lstat().st_mode
    except FileNotFoundError:
        return False
    if not stat.S_ISSOCK(mode):
        raise OSError(errno.EEXIST, "The path exists, and is not a socket")
    return True


def _remove_stale(path: Path) -> None:
    """Removes a socket on which nothing listens. Raises `OSError` if anything else is there."""
    if not _is_socket(path):
        return
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.setblocking(False)  # a listener with a full backlog would block it
        failure = probe.connect_ex(str(path))
    if failure != errno.ECONNREFUSED:
        code = failure if failure in {errno.EACCES, errno.EPERM} else errno.EADDRINUSE
        raise OSError(code, os.strerror(code))
    path.unlink(missing_ok=True)
    log.info("removed the socket %s, on which nothing listened", path)


def _unix_error(error: OSError, path: Path) -> CannotListenError:
    advice = _unix_advice(error, path.parent)
    return CannotListenError(f"cannot listen on the Unix socket {path}: {error.strerror}. {advice}")


def _unix_advice(error: OSError, directory: Path) -> str:
    match error.errno:
        case errno.EADDRINUSE:
            return "Stop what uses it, or choose another with --unix-socket"
        case errno.ENOENT | errno.EACCES | errno.EROFS if directory.parent == Path("/run"):
            return (
                f"Create {directory} for this user at every boot. Under systemd, add "
                f"RuntimeDirectory={directory.name} to the unit"
            )
        case errno.ENOENT:
            return f"Create the directory {directory}"
        case errno.EACCES | errno.EPERM | errno.EROFS:
            return f"Let this user write to {directory} and to the socket, or choose another path"
        case _:
            return "Choose another path for --unix-socket"
