"""The Unix socket on which a node serves clients of its own machine.

Its file outlives a crash, and cannot be bound again. So a start removes the file, but only if it is
a socket on which nothing listens.
"""

import asyncio
import contextlib
import errno
import logging
import os
import socket
import stat
from collections.abc import Callable
from pathlib import Path

import msgspec

from quorate.server.ports.listening import BACKLOG, CannotListenError

MAX_PATH_BYTES = 103
"""What `sockaddr_un` holds on macOS; on Linux it is 107."""
DEFAULT_PERMISSIONS = 0o600

log = logging.getLogger("quorate")


class UnixSocketSettings(msgspec.Struct, frozen=True):
    """Where the socket is, and which users may connect.

    Attributes:
        path: an absolute path of at most `MAX_PATH_BYTES`.
        permissions: the mode of its file. Connecting needs the permission to write.
    """

    path: str
    permissions: int = DEFAULT_PERMISSIONS


class UnixListener:
    """Listens on a Unix socket until it is closed.

    Raises:
        CannotListenError: the path cannot be used.
    """

    def __init__(self, settings: UnixSocketSettings) -> None:
        self._path = Path(settings.path)
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._file: os.stat_result | None = None
        self._server: asyncio.Server | None = None
        try:
            _remove_stale(self._path)
            self._socket.bind(settings.path)
            self._file = self._path.lstat()
            self._path.chmod(settings.permissions)  # no client can connect before `listen`
            self._socket.listen(BACKLOG)
            self._socket.setblocking(False)
        except OSError as error:
            self.close()
            raise CannotListenError(
                f"cannot listen on the Unix socket {settings.path}: {error.strerror}. "
                f"{_advice(error, self._path.parent)}"
            ) from error

    async def accept(self, protocol: Callable[[], asyncio.BaseProtocol]) -> None:
        """Accepts connections from now on; `protocol` makes a protocol for each."""
        loop = asyncio.get_running_loop()
        self._server = await loop.create_unix_server(protocol, sock=self._socket, backlog=BACKLOG)

    def close(self) -> None:
        """Accepts no more connections, and removes the file unless another has replaced it."""
        file, self._file = self._file, None
        # Before the socket closes: until then, no other node takes the file for a stale one.
        with contextlib.suppress(OSError):  # the next start removes it, or says why it cannot
            if file is not None and os.path.samestat(file, self._path.lstat()):
                self._path.unlink()
        if self._server is not None:
            self._server.close()
        self._socket.close()


def _remove_stale(path: Path) -> None:
    """Removes a socket on which nothing listens. Raises `OSError` if anything else is there."""
    try:
        mode = path.lstat().st_mode
    except FileNotFoundError:
        return
    if not stat.S_ISSOCK(mode):
        raise OSError(errno.EEXIST, "The path exists, and is no socket")
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.setblocking(False)  # a listener with a full backlog would block it
        failure = probe.connect_ex(str(path))
    if failure != errno.ECONNREFUSED:
        code = failure if failure in {errno.EACCES, errno.EPERM} else errno.EADDRINUSE
        raise OSError(code, os.strerror(code))
    path.unlink(missing_ok=True)
    log.info("removed the socket %s, on which nothing listened", path)


def _advice(error: OSError, directory: Path) -> str:
    match error.errno:
        case errno.EADDRINUSE:
            return "Stop what uses it, or give each node a --unix-socket of its own"
        case errno.ENOENT:
            return f"Create the directory {directory}"
        case errno.EACCES | errno.EPERM | errno.EROFS:
            return f"Let this user write to {directory} and to the socket, or choose another path"
        case _:
            return "Choose another path for --unix-socket"
