"""The download of a backup: a fresh snapshot, read by a thread as fast as the client takes it."""

import asyncio
import logging
import re
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from typing import TypeVar

from quorate.kv.users import USERS_LEVEL
from quorate.node.requests import printable
from quorate.runtime.clock import wall_clock_ms
from quorate.runtime.web.messages import Download, HttpError, HttpResponse
from quorate.runtime.web.operations import take_snapshot
from quorate.runtime.web.visit import Visit
from quorate.storage.backup import Backup
from quorate.storage.errors import StorageError

ResultT = TypeVar("ResultT")

log = logging.getLogger("quorate")


class Backups:
    """Sends the backups of one node, one at a time: each keeps a snapshot on the disk."""

    def __init__(self) -> None:
        self._is_busy = False
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="backup")

    async def download(self, visit: Visit) -> HttpResponse:
        """Answers an archive with every write that was acknowledged before the request."""
        await visit.check_admitted()
        await visit.client.confirm_read()
        await _check_is_administrator(visit)
        if self._is_busy:
            raise HttpError(HTTPStatus.CONFLICT, "another backup is being sent: wait for its end")
        self._is_busy = True
        visit.resources.callback(self._release)
        await take_snapshot(visit)
        backup = Backup(visit.store, date_s=wall_clock_ms() // 1000)
        visit.resources.callback(self._thread.submit, backup.close)
        await self._in_thread(backup.open)
        while await self._in_thread(backup.check_more):
            pass
        identity = visit.store.identity
        user, address = printable(visit.user), visit.request.addresses[0]
        log.info("user %r at %s downloads a backup up to index %d", user, address, backup.index)
        cluster = re.sub(r"[^\w.-]", "_", identity.cluster_id, flags=re.ASCII)
        name = f"{cluster}-node-{identity.node}-index-{backup.index}.tar"
        return HttpResponse(
            Download(backup.size, self._pieces(backup)),
            "application/x-tar",
            headers=(("Content-Disposition", f'attachment; filename="{name}"'),),
        )

    def _release(self) -> None:
        self._is_busy = False

    async def _pieces(self, backup: Backup) -> AsyncIterator[bytes]:
        while piece := await self._in_thread(backup.read_more):
            yield piece

    async def _in_thread(self, work: Callable[[], ResultT]) -> ResultT:
        try:
            return await asyncio.get_running_loop().run_in_executor(self._thread, work)
        except StorageError as error:
            log.warning("a backup has failed: %s", error)
            text = "the snapshot cannot be read, see the node's log: try again, or use another node"
            raise HttpError(HTTPStatus.INTERNAL_SERVER_ERROR, text) from error


async def _check_is_administrator(visit: Visit) -> None:
    """A backup has all keys and all users, so it is for users that could allow themselves all."""
    if visit.node.status().level < USERS_LEVEL:
        return  # `default` is the only user
    user = visit.user
    if await visit.client.call("ACL", "DRYRUN", user, "ACL", "SETUSER", user) != b"OK":
        raise HttpError(HTTPStatus.FORBIDDEN, "a backup needs a user that may run ACL SETUSER")
