"""Periodically checks the files and secrets that a running node would need in order to restart.

The results appear in `NodeStatus.file_problems`. Files are read in threads, since a file system may
hang. Without these checks, a running node would miss three kinds of problem:

- A data file was removed or replaced. The node holds its files open and would keep writing to the
  old one. Only the identity file's content is checked.
- A file with options has changed. The node keeps using the options that it started with.
- A certificate change prevents new connections. Open links are unaffected, so the node probes each
  member with a TLS handshake.
"""

import asyncio
import contextlib
import logging
import os
import socket
import ssl
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from quorate.kv.acl.users import hash_password
from quorate.node.node import Node
from quorate.protocol.addresses import parse_address
from quorate.protocol.status import FileProblem
from quorate.raft.snapshot import LogStart
from quorate.runtime.background import in_background, running_tasks
from quorate.runtime.clock import monotonic_us
from quorate.runtime.files.system_errors import cause_of
from quorate.runtime.tls.failures import describe_failure, is_about_certificate
from quorate.server.config import NextStart
from quorate.server.ports.node_tls import NodeTls
from quorate.storage import users_file
from quorate.storage.errors import StorageError
from quorate.storage.identity import FILE_NAME, Identity, decode_identity
from quorate.storage.segments import segment_name
from quorate.storage.snapshots import snapshot_name
from quorate.storage.store import Store

CHECK_S = 1.0
PROBE_S = 300.0
"""The time between probes of a member. It can be long, since current releases probe too."""
PROBE_AGAIN_S = 3.0
"""The time between probes while a handshake fails because of a certificate."""

PROBE_TIMEOUT_S = 5.0

HANG_S = 30.0
"""A check that takes longer than this is reported, because a restart would hang too."""

log = logging.getLogger("quorate")


class FileWatch:
    """Repeats the checks of one node, and keeps their results for its status.

    Args:
        next_start: None if the options cannot be read again.
        connect_address: returns where to connect in order to reach the address of a peer.
    """

    def __init__(
        self,
        node: Node,
        store: Store,
        tls: NodeTls | None,
        next_start: NextStart | None,
        connect_address: Callable[[str], str],
    ) -> None:
        self._node = node
        self._store = store
        self._tls = tls
        self._next_start = next_start
        self._connect_address = connect_address
        self._directory = _DataDirectoryCheck(store)
        self._lacks_users = False
        self._data = RepeatedCheck("the directory", self._find_data_problem)
        self._options = RepeatedCheck("its files", self._find_options_problem)
        self._distrust: dict[int, str] = {}

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Runs the checks until the context exits."""
        checks = [self._watch_data(), self._watch_options()]
        if self._tls is not None:
            checks.append(self._watch_peers(self._tls))
        with running_tasks(*checks):
            yield

    def list_problems(self) -> tuple[FileProblem, ...]:
        """Returns what the last checks have found."""
        problems = [
            FileProblem("data", self._data.problem),
            FileProblem("options", self._options.problem),
            FileProblem("tls", self._why_tls_fails()),
            FileProblem("password", self._why_password_fails()),
            *(FileProblem("peer", text, peer) for peer, text in self._distrust.items()),
        ]
        return tuple(_printable(problem) for problem in problems if problem.text)

    def _why_tls_fails(self) -> str:
        """Returns the problem with the current TLS files, unless a restart would use others."""
        tls, next_start = self._tls, self._next_start
        if tls is None or (next_start is not None and next_start.tls != tls.settings):
            return ""
        return tls.problem

    def _why_password_fails(self) -> str:
        password = None if self._next_start is None else self._next_start.admin_password
        users = self._store.users
        if password is None or users is None or not users.default.is_enabled:
            return ""
        hashes = users.default.passwords
        fits = hashes is None or hash_password(password) in hashes
        return "" if fits else "its admin password is not valid for the user default"

    def _find_data_problem(self) -> str:
        problem = self._directory.find_problem()
        self._lacks_users = not problem and self._directory.lacks_users()
        return problem

    def _find_options_problem(self) -> str:
        next_start = self._next_start
        return "" if next_start is None else next_start.find_problem(self._store.identity)

    async def _watch_data(self) -> None:
        while True:
            lacked_users = self._lacks_users
            await self._data.run()
            # Wait for a second check, in case the whole directory is being removed.
            if lacked_users and self._lacks_users and self._store.users is not None:
                log.warning("the file `users` was removed from the data directory: recreating it")
                self._store.remember_users(self._store.users)
            await asyncio.sleep(CHECK_S)

    async def _watch_options(self) -> None:
        while True:
            await self._options.run()
            await asyncio.sleep(CHECK_S)

    async def _watch_peers(self, tls: NodeTls) -> None:
        probed, due_us = tls.to_peers(), monotonic_us() + PROBE_S * 1e6
        while probed is not None:
            await asyncio.sleep(CHECK_S)
            context = tls.to_peers()
            if context is None or (context is probed and monotonic_us() < due_us):
                continue
            probed, raft = context, self._node.raft
            peers = [member for member in raft.configuration.members if member.id != raft.me]
            addresses = [self._connect_address(peer.peer_address) for peer in peers]
            results = await asyncio.gather(
                *(in_background(partial(_why_distrusted, context, each)) for each in addresses)
            )
            self._distrust = {
                peer.id: result for peer, result in zip(peers, results, strict=True) if result
            }
            due_us = monotonic_us() + (PROBE_AGAIN_S if self._distrust else PROBE_S) * 1e6


def _printable(problem: FileProblem) -> FileProblem:
    """Makes the text one line of valid UTF-8; a path may have bytes that JSON cannot carry."""
    text = " ".join(problem.text.encode(errors="replace").decode().splitlines())
    return FileProblem(problem.kind, text, problem.peer)


class RepeatedCheck:
    """Reports a problem when two runs in a row have found one.

    A file may be missing or half written while it is saved, so one failure is normal.

    Args:
        files: what the files are called in the message about a check that hangs.
        find_problem: returns the problem, or an empty text. It may block.
    """

    def __init__(
        self, files: str, find_problem: Callable[[], str], *, hang_s: float = HANG_S
    ) -> None:
        self._files = files
        self._find_problem = find_problem
        self._hang_s = hang_s
        self._has_failed = False
        self.problem = ""
        """The reported problem; empty if there is none."""

    async def run(self) -> None:
        """Runs the check once, without a timeout."""
        hang = f"reading {self._files} takes more than {self._hang_s:g} s"
        timer = asyncio.get_running_loop().call_later(self._hang_s, self._report, hang)
        try:
            found = await in_background(self._find_problem)
        finally:
            timer.cancel()
        self._report(found if self._has_failed else "")
        self._has_failed = bool(found)

    def _report(self, problem: str) -> None:
        self.problem = problem


# --------------------------------------------------------------------- the data directory


def why_not_own(directory: Path, own: Identity) -> str:
    """Returns why a start would not find this node's identity in a directory; empty if it would."""
    path = directory / FILE_NAME
    try:
        found = decode_identity(path.read_bytes(), str(path))
    except OSError as error:
        return f"cannot read {path}: {cause_of(error)}"
    except StorageError:
        return f"{path} is damaged"
    if found.data_id != own.data_id:
        return f"{path} belongs to another data directory"
    return f"{path} is an older copy" if found.boot < own.boot else ""


class _DataDirectoryCheck:
    """Compares the data directory with what the store has written. Not thread-safe."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._directory = Path(store.disk.location(""))
        self._segments: dict[str, os.stat_result] = {}

    def find_problem(self) -> str:
        """Returns the first problem; empty if there is none."""
        if problem := why_not_own(self._directory, self._store.identity):
            return problem
        if not os.access(self._directory, os.R_OK | os.W_OK | os.X_OK):
            return f"{self._directory} is no longer readable and writable"
        needed = self._needed_files()
        problems = {name: self._check(name, min_size) for name, min_size in needed.items()}
        self._segments = {name: seen for name, seen in self._segments.items() if name in needed}
        # List the needed files again: the node may have removed an obsolete one in the meantime.
        return next(filter(None, map(problems.get, self._needed_files())), "")

    def lacks_users(self) -> bool:
        """Whether the `users` file has disappeared."""
        return self._store.users is not None and not os.path.lexists(
            self._directory / users_file.FILE_NAME
        )

    def _needed_files(self) -> dict[str, int]:
        """Returns the minimum size of each needed file by name; 0 for a segment."""
        needed = dict.fromkeys(map(segment_name, self._store.live_segments), 0)
        if (newest := self._store.snapshots.newest) is not None:
            end = LogStart(newest.metadata.index, newest.metadata.term)
            needed[snapshot_name(end)] = newest.size
        return needed

    def _check(self, name: str, min_size: int) -> str:
        path = self._directory / name
        try:
            found = path.stat()
        except OSError as error:
            return f"cannot read {path}: {cause_of(error)}"
        # A snapshot never changes, so a copy will do. A copy of a segment lacks later writes.
        first = found if min_size else self._segments.setdefault(name, found)
        if found.st_ino != first.st_ino:
            return f"{path} was replaced by a copy, which lacks later writes"
        if found.st_size < (min_size or first.st_size):
            return f"{path} was truncated"
        return "" if os.access(path, os.R_OK | os.W_OK) else f"{path} can no longer be opened"


# --------------------------------------------------------------------- the peers


def _why_distrusted(context: ssl.SSLContext, address: str) -> str:
    """Probes a peer, and returns the certificate problem that would fail a new link, or "".

    This blocks. It sends no peer hello, so the other node's existing links are unaffected.
    """
    host, port = parse_address(address)
    try:
        with (
            socket.create_connection((host, port), timeout=PROBE_TIMEOUT_S) as plain,
            context.wrap_socket(plain) as connection,
        ):
            # In TLS 1.3 a client's handshake ends before the server has checked its certificate
            # (RFC 8446 §2). So this waits for an alert, or for the end of the connection.
            socket.socket.shutdown(connection, socket.SHUT_WR)
            connection.recv(1)
    except ssl.SSLError as error:
        return describe_failure(error) if is_about_certificate(error) else ""
    except OSError, UnicodeError:  # the links themselves report a node that cannot be reached
        pass
    return ""
