"""Checks that the files of a running node are still in its data directory.

The node holds them open, so it goes on writing to a file that was removed or replaced. Contents are
not checked here, except those of the identity.
"""

import os
from pathlib import Path

from quorate.raft.snapshot import LogStart
from quorate.runtime.files.system_errors import cause_of
from quorate.storage import users_file
from quorate.storage.errors import StorageError
from quorate.storage.identity import FILE_NAME, Identity, decode_identity
from quorate.storage.segments import segment_name
from quorate.storage.snapshots import snapshot_name
from quorate.storage.store import Store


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


class DataDirectoryCheck:
    """Compares the directory with what the store has written. For one thread at a time."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._directory = Path(store.disk.location(""))
        self._segments: dict[str, os.stat_result] = {}

    def find_problem(self) -> str:
        """Returns the first problem; empty if there is none."""
        if problem := why_not_own(self._directory, self._store.identity):
            return problem
        if not os.access(self._directory, os.R_OK | os.W_OK | os.X_OK):
            return f"{self._directory} may no longer be read and written"
        needed = self._needed_files()
        problems = {name: self._check(name, min_size) for name, min_size in needed.items()}
        self._segments = {name: seen for name, seen in self._segments.items() if name in needed}
        # The node itself removes a file only when it no longer needs the file.
        return next(filter(None, map(problems.get, self._needed_files())), "")

    def lacks_users(self) -> bool:
        """Whether the copy of the users has disappeared."""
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
            return f"{path} was cut off"
        return "" if os.access(path, os.R_OK | os.W_OK) else f"{path} may no longer be opened"
