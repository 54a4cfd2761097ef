"""Repeats the checks of files and secrets, and gives their results to the node's status."""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterator
from functools import partial

from quorate.kv.acl.users import hash_password
from quorate.node.node import Node
from quorate.protocol.status import FileProblem
from quorate.runtime.background import in_background
from quorate.runtime.clock import monotonic_us
from quorate.server.file_checks.data_directory import DataDirectoryCheck
from quorate.server.file_checks.next_start import NextStart
from quorate.server.file_checks.peer_trust import why_distrusted
from quorate.server.file_checks.repeated_check import RepeatedCheck
from quorate.server.ports.node_tls import NodeTls
from quorate.server.tasks import running_tasks
from quorate.storage.store import Store

CHECK_S = 1.0
PROBE_S = 300.0
"""The time between probes of a member. It can be long, since current releases probe too."""
PROBE_AGAIN_S = 3.0
"""The time between probes while a handshake fails because of a certificate."""

log = logging.getLogger("quorate")


class FileWatch:
    """The checks of one node.

    Args:
        node: supplies the members to probe.
        store: its data directory.
        tls: None for plain text.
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
        self._directory = DataDirectoryCheck(store)
        self._lacks_users = False
        self._data = RepeatedCheck("the directory", self._find_data_problem)
        self._options = RepeatedCheck("its files", self._find_options_problem)
        self._distrust: dict[int, str] = {}

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Checks until the context is left."""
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
        """Ignores the files in use if the options now name other files."""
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
        return "" if fits else "its admin password is not one of the user default"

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
            # Only at the second check: the removal of the whole directory may be under way.
            if lacked_users and self._lacks_users and self._store.users is not None:
                log.warning("the file `users` was removed from the data directory: it is made anew")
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
                *(in_background(partial(why_distrusted, context, each)) for each in addresses)
            )
            self._distrust = {
                peer.id: result for peer, result in zip(peers, results, strict=True) if result
            }
            due_us = monotonic_us() + (PROBE_AGAIN_S if self._distrust else PROBE_S) * 1e6


def _printable(problem: FileProblem) -> FileProblem:
    """Makes the text one line of valid UTF-8; a path may have bytes that JSON cannot carry."""
    text = " ".join(problem.text.encode(errors="replace").decode().splitlines())
    return FileProblem(problem.kind, text, problem.peer)
