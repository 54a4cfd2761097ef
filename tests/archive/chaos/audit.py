"""Checks an archive against what was noted while it was written."""

import re
import shutil

from tests.archive.chaos.writers import STORY
from tests.support.eventually import HANG_S
from tests.support.machines import Machine, Machines

from quorate.archive.archive import find_archive
from quorate.archive.names import format_date
from quorate.client.clerk.blocking import Clerk
from quorate.kv.data.tokens import MAX_LEAST_TOKEN
from quorate.restore.points_in_time import PointInTime, replay_to_point_in_time, verify_archive
from quorate.restore.replay import ArchiveReader, Replay
from quorate.runtime.files.local_file import LocalFile
from quorate.runtime.stores.location import open_store

MAX_TIME_ERROR_MS = 1000
"""How far a moment that is restored by its time may be off."""


class Audit:
    """Prints what it finds.

    Args:
        location: of the archive.
        directory: for restored nodes.

    Attributes:
        problems: a line for each failure.
    """

    def __init__(self, location, directory):
        self.problems = []
        self._location = location
        self._directory = directory
        self._reader = ArchiveReader(find_archive(open_store(location)))
        self._findings = verify_archive(self._reader)

    def verify(self, *, first, last):
        """Runs `quorate verify`, which must find neither a gap nor damage.

        Args:
            first: the archive has to begin no later than at this index.
            last: it has to reach this index.
        """
        ended = Machines.quorate("verify", self._location)
        print(ended.stdout, end="")
        spans = self._findings.spans
        if ended.returncode != 0:
            self.problems.append(f"verify has ended with status {ended.returncode}: {ended.stderr}")
        if not spans or spans[0].first.index > first or spans[-1].last.index < last:
            self.problems.append(f"the archive does not reach from index {first} to {last}")

    def restorable(self, notes):
        """Returns a note of each index that is in no gap, after it has compared equal indices."""
        by_index = {}
        for note in notes:
            if by_index.setdefault(note.last, note).digest != note.digest:
                self.problems.append(f"nodes had different data at index {note.last}")
        spans = self._findings.spans
        return [n for n in by_index.values() if any(a.index <= n.last <= b.index for a, b in spans)]

    def has_date(self, date_ms):
        return any(a.date_ms <= date_ms <= b.date_ms for a, b in self._findings.spans)

    def restore_indices(self, notes, story):
        """Restores noted moments; `story` is the last value of `STORY`."""
        equal = 0
        for note in sorted(notes):
            if (restored := self._restore(str(note.last))) is None:
                continue
            digest, its_story = restored
            if digest != note.digest:
                self.problems.append(
                    f"index {note.last} has the digest {digest}, not {note.digest}"
                )
            elif not story.startswith(its_story):
                self.problems.append(f"the node of index {note.last} tells another story")
            else:
                equal += 1
        indices = ", ".join(str(note.last) for note in sorted(notes))
        print(f"restored by index: {equal} of {len(notes)} have the noted digest ({indices})")

    def restore_dates(self, dates_ms, story, appends):
        """Restores dates: each has the appends that were answered before, and none sent after."""
        errors_ms = []
        for date_ms in sorted(dates_ms):
            date = format_date(date_ms)
            if (restored := self._restore(date)) is None:
                continue
            _, its_story = restored
            count = its_story.count(b";")
            too_new_ms = max([0, *(append.sent_ms - date_ms for append in appends[:count])])
            too_old_ms = max([0, *(date_ms - append.answered_ms for append in appends[count:])])
            errors_ms.append(max(too_new_ms, too_old_ms))
            if errors_ms[-1] > MAX_TIME_ERROR_MS or not story.startswith(its_story):
                self.problems.append(f"{date} has {count} appends: off by {errors_ms[-1]} ms")
        errors = ", ".join(map(str, errors_ms))
        print(f"restored by time: {len(errors_ms)} moments, off by {errors} ms")

    def _restore(self, moment):
        """Returns the restored state's digest, and the story that a node on it tells."""
        machine = Machine(1, self._directory / moment)
        ended = Machines.quorate(
            *("restore", self._location, f"--at={moment}", f"--data-dir={machine.data_dir}"),
            *("--cluster-id=restored", f"--client={machine.client}", f"--peer={machine.peer}"),
        )
        if ended.returncode != 0:
            self.problems.append(f"{moment} was not restored: {ended.stderr.strip()}")
            return None
        (path,) = machine.data_dir.glob("*.snapshot")
        with path.open("rb") as file:
            replay = Replay.of_snapshot(LocalFile(file.fileno()), str(path))
        index = int(re.search(r"restored index (\d+)", ended.stdout)[1])
        archived = replay_to_point_in_time(self._reader, PointInTime(index=index))
        digest = archived.machine.digest().hex()
        if f"digest: {digest}\n" not in ended.stdout:
            self.problems.append(f"the state of {moment} does not have the printed digest")
        if _digest_without_tokens(replay) != _digest_without_tokens(archived):
            self.problems.append(f"the snapshot of {moment} does not have the archived state")
        machine.start()
        try:
            with Clerk(machine.client) as clerk:
                clerk.put("restored", "and written to", timeout=HANG_S)
                story = clerk.get(STORY, timeout=HANG_S)
        finally:
            machine.kill()
        shutil.rmtree(machine.directory)
        return digest, story


def _digest_without_tokens(replay):
    """Moves the last fencing token to its limit first, because a restore skips tokens."""
    replay.machine.begin_history(date_ms=0, least_token=MAX_LEAST_TOKEN)
    return replay.machine.digest()
