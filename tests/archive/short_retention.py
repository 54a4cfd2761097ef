"""`quorate`, with an archive that keeps one second. A file `locked` in it makes removals fail."""

import runpy
from pathlib import Path

from quorate.archive.object_store import ArchiveError
from quorate.cli.serve import options as serve_options
from quorate.runtime.stores.directory import DirectoryStore
from quorate.server.config import ArchiveSettings


class LockableStore(DirectoryStore):
    def remove(self, names):
        if Path(self.location("locked")).exists():
            raise ArchiveError("the objects are locked")
        super().remove(names)


def short_settings(*, store, hold_bytes, **_):
    folder = LockableStore(Path(store.location("")))
    return ArchiveSettings(store=folder, hold_bytes=hold_bytes, keep_ms=1000)


if __name__ == "__main__":
    serve_options.ArchiveSettings = short_settings
    runpy.run_module("quorate.cli", run_name="__main__")
