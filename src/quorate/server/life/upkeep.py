"""The background work of a node: it checks its files and writes the archive."""

from quorate.protocol.status import ArchiveStatus, FileProblem
from quorate.server.archiving.archiver import Archiver
from quorate.server.archiving.memory_keeper import MemoryKeeper
from quorate.server.file_checks.watch import FileWatch
from quorate.server.running_node import RunningNode


class Upkeep:
    """The file checks and the archive of one node, and the `ServerFacts` of its status.

    A node without an archive still remembers one that it wrote before.

    Attributes:
        files: checks the files that the next start needs.
    """

    def __init__(self, running: RunningNode) -> None:
        config, node, store = running.config, running.node, running.store
        self.files = FileWatch(node, store, running.tls, config.next_start, running.connect_address)
        self._keeper = MemoryKeeper(store.disk)
        self._is_archiving = False
        self._archiver = None
        if config.archive is not None:
            self._archiver = Archiver(config.archive, node, store, self._keeper)

    def start_archiving(self) -> None:
        self._is_archiving = True
        self._keeper.start()
        if self._archiver is not None:
            self._archiver.start()

    async def stop_archiving(self, *, writes_rest: bool) -> None:
        """Stops archiving; with `writes_rest`, after a short attempt to write the last entries."""
        if not self._is_archiving:
            return
        if self._archiver is not None:
            await self._archiver.stop(writes_rest=writes_rest)
        await self._keeper.stop()

    # ------------------------------------------------------------------ as `ServerFacts`

    def list_file_problems(self) -> tuple[FileProblem, ...]:
        return self.files.list_problems()

    def describe_archive(self) -> ArchiveStatus | None:
        return None if self._archiver is None else self._archiver.status()

    def former_archive(self) -> str:
        return self._keeper.former_location

    def acknowledge(self, finding: str) -> bool:
        return self._keeper.acknowledge(finding)
