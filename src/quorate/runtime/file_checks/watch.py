"""Repeats the checks of files and secrets, and gives their results to the node's status."""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterator
from functools import partial
from typing import TypeVar

from quorate.kv.users import hash_password
from quorate.node.node import Node
from quorate.node.status import FileProblem
from quorate.runtime.background import in_background
from quorate.runtime.clock import monotonic_us
from quorate.runtime.file_checks.data_directory import DataDirectoryCheck
from quorate.runtime.file_checks.next_start import NextStart, ReadNextStart
from quorate.runtime.file_checks.peer_trust import why_distrusted
from quorate.runtime.node_tls import NodeTls
from quorate.runtime.process_setup import report_failure
from quorate.storage.store import Store

CHECK_S = 1.0
HANG_S = 30.0
"""A check that takes longer is a problem itself: a start would hang too."""
PROBE_S = 300.0
"""Between handshakes with each member; only one of an earlier release does not probe by itself."""
PROBE_AGAIN_S = 3.0
"""Between handshakes while one fails because of a certificate."""

ResultT = TypeVar("ResultT")

log = logging.getLogger("quorate")


class FileWatch:
    """The checks of one node.

    Args:
        node: reports the results.
        store: its data directory.
        tls: None for plain text.
        read_next_start: None if the options cannot be read again.
        connect_address: see `ServerEnvironment`.
    """

    def __init__(
        self,
        node: Node,
        store: Store,
        tls: NodeTls | None,
        read_next_start: ReadNextStart | None,
        connect_address: Callable[[str], str],
    ) -> None:
        self._node = node
        self._store = store
        self._tls = tls
        self._read_next_start = read_next_start
        self._connect_address = connect_address
        self._next_start = NextStart("", None if tls is None else tls.settings, None)
        self._problems = {"data": "", "options": ""}
        self._distrust: dict[int, str] = {}
        node.overview.list_file_problems = self._list_problems

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Checks until the context is left."""
        checks = [self._watch_data()]
        if self._read_next_start is not None:
            checks.append(self._watch_options(self._read_next_start))
        if self._tls is not None:
            checks.append(self._watch_peers(self._tls))
        tasks = [asyncio.create_task(check) for check in checks]
        for task in tasks:
            task.add_done_callback(report_failure)
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()

    def _list_problems(self) -> tuple[FileProblem, ...]:
        tls = self._tls
        is_tls_kept = tls is not None and tls.settings == self._next_start.tls
        problems = [
            *(FileProblem(kind, text) for kind, text in self._problems.items()),
            FileProblem("tls", tls.problem if tls is not None and is_tls_kept else ""),
            FileProblem("password", self._why_password_fails()),
            *(FileProblem("peer", text, peer) for peer, text in self._distrust.items()),
        ]
        return tuple(_printable(problem) for problem in problems if problem.text)

    def _why_password_fails(self) -> str:
        password, users = self._next_start.admin_password, self._store.users
        if password is None or users is None or not users.default.is_enabled:
            return ""
        hashes = users.default.passwords
        fits = hashes is None or hash_password(password) in hashes
        return "" if fits else "its admin password is not one of the user default"

    async def _run_check(self, kind: str, files: str, check: Callable[[], ResultT]) -> ResultT:
        result = in_background(check)
        done, _ = await asyncio.wait((result,), timeout=HANG_S)
        if not done:
            self._problems[kind] = f"reading {files} takes more than {HANG_S:g} s"
        return await result

    async def _watch_data(self) -> None:
        check, before, lacked_users = DataDirectoryCheck(self._store), "", False

        def look() -> tuple[str, bool]:
            return check.find_problem(), check.lacks_users()

        while True:
            problem, lacks_users = await self._run_check("data", "the directory", look)
            self._problems["data"], before = before and problem, problem
            # Only at the second look: the whole directory may be in the middle of its removal.
            if lacked_users and lacks_users and not problem and self._store.users is not None:
                log.warning("the file `users` was removed from the data directory: it is made anew")
                self._store.remember_users(self._store.users)
            lacked_users = lacks_users
            await asyncio.sleep(CHECK_S)

    async def _watch_options(self, read_next_start: ReadNextStart) -> None:
        while True:
            before = self._next_start.problem
            read = partial(read_next_start, self._store.identity)
            self._next_start = await self._run_check("options", "its files", read)
            # A file may be missing or half written while it is saved, so one failure is normal.
            self._problems["options"] = before and self._next_start.problem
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
    """A path may have bytes for which JSON has no room."""
    text = " ".join(problem.text.encode(errors="replace").decode().splitlines())
    return FileProblem(problem.kind, text, problem.peer)
