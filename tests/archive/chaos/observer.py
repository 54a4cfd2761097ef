"""Notes states of the nodes at random times, and which entries the archiving nodes have had."""

import asyncio
import contextlib
import math
import random
from collections import defaultdict
from typing import NamedTuple

from tests.integration.eventually import eventually
from tests.integration.load import Workers

from quorate.archive.archive import find_archive
from quorate.archive.runs import Runs
from quorate.runtime.ask import NoAnswerError, ask, ask_statuses
from quorate.runtime.clock import wall_clock_ms
from quorate.runtime.stores.location import open_store

POLL_S = 0.25
NOTES_PER_POLL = 0.5
_TIMEOUT_S = 2.0


class Note(NamedTuple):
    """A node's answer to `DEBUG STATE`, and when it came."""

    last: int
    digest: str
    date_ms: int


class Disk:
    """The data directory of an archiving node.

    Attributes:
        spans: the first and the last index of each run of committed entries that its log has
            surely had while the node archived.
        status: the latest one.
        lost_after: later entries were destroyed with it before they could be archived.
    """

    def __init__(self, status):
        self.spans = [[status.snapshot_index + 1, status.commit_index]]
        self.status = status
        self.lost_after = math.inf

    def update(self, status, snapshots_of_others):
        """Takes in a status. A snapshot from the leader begins a new span."""
        is_beyond_log = status.snapshot_index > max(self.spans[-1][1], self.status.snapshot_index)
        was_away = status.pid != self.status.pid or self.status.leader is None
        if is_beyond_log and (was_away or status.snapshot_index in snapshots_of_others):
            self.spans.append([status.snapshot_index + 1, status.commit_index])
        self.spans[-1][1] = max(self.spans[-1][1], status.commit_index)
        self.status = status


class Observer(Workers):
    """Asks the nodes until the context is left.

    Attributes:
        notes: in the order of their dates.
        troubles: the failures of the store that nodes have reported.
    """

    def __init__(self, servers, location, seed):
        self.notes = []
        self.troubles = set()
        self._servers = servers
        self._location = location
        self._rng = random.Random(seed)
        self._disks = {}
        self._snapshots = defaultdict(set)  # the data ids of the nodes that have had each
        super().__init__([self._run])

    @property
    def entries_had(self):
        """The indices of the entries that archiving nodes have had."""
        return {
            index
            for disk in self._disks.values()
            for first, last in disk.spans
            for index in range(first, min(last, disk.lost_after) + 1)
        }

    def before_destruction(self, data_id):
        """Waits until the archive has the entries of a disk, so that its loss excuses no gap."""
        disk = self._disks.get(data_id)
        if disk is None:
            return
        goal = disk.lost_after = disk.spans[-1][1]
        archive = find_archive(open_store(self._location))

        def is_archived():
            first, runs = disk.spans[-1][0], Runs()
            for piece in archive.pieces(ending_from=first):
                runs.add(piece.first, piece.last)
            return runs.reach(first - 1) >= goal

        eventually(is_archived, f"the archive has what node {disk.status.id} had up to {goal}")

    def _run(self, _number):
        while not self.stopping.wait(POLL_S * self._rng.uniform(0.5, 1.5)):
            asyncio.run(self._poll())

    async def _poll(self):
        statuses = list(filter(None, await ask_statuses(self._servers, timeout_s=_TIMEOUT_S)))
        for status in statuses:
            self._snapshots[status.snapshot_index].add(status.data_id)
        archiving = [status for status in statuses if status.archive is not None]
        for status in archiving:
            others = {index for index, had in self._snapshots.items() if had - {status.data_id}}
            self._disks.setdefault(status.data_id, Disk(status)).update(status, others)
            self.troubles |= {status.archive.trouble} - {""}
        if archiving and self._rng.random() < NOTES_PER_POLL:
            await self._note(self._rng.choice(archiving).client_address)

    async def _note(self, server):
        with contextlib.suppress(NoAnswerError):
            last, digest = await ask(server, b"DEBUG", b"STATE", timeout_s=_TIMEOUT_S)
            self.notes.append(Note(last, digest.decode(), wall_clock_ms()))
