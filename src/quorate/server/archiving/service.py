"""All that a server does about an archive, also one without `--archive`."""

from quorate.node.node import Node
from quorate.server.archiving.archiver import Archiver
from quorate.server.archiving.memory_keeper import MemoryKeeper
from quorate.server.archiving.settings import ArchiveSettings
from quorate.storage.store import Store


class ArchiveService:
    """Keeps the node's memory of its archive, and the archive itself if there are settings."""

    def __init__(self, settings: ArchiveSettings | None, node: Node, store: Store) -> None:
        self._keeper = MemoryKeeper(store.disk, node.overview)
        self._archiver = None if settings is None else Archiver(settings, node, store, self._keeper)

    def start(self) -> None:
        self._keeper.start()
        if self._archiver is not None:
            self._archiver.start()

    async def stop(self, *, writes_rest: bool) -> None:
        """See `Archiver.stop`."""
        if self._archiver is not None:
            await self._archiver.stop(writes_rest=writes_rest)
        await self._keeper.stop()
