"""All that an import receives from one server: its snapshot, and then its changes."""

import contextlib
import tempfile
from collections.abc import Iterator
from pathlib import Path

from quorate.tools.importing.following.replica_link import ReplicaLink
from quorate.tools.importing.following.spool import ChangeSpool
from quorate.tools.importing.following.watch import SourceWatch
from quorate.tools.importing.reports import Console, ImportFailedError
from quorate.tools.importing.source import Source, SourcePosition
from quorate.transfer.rdb import read_records
from quorate.transfer.records import KeyRecord, Record
from quorate.transfer.replication import ChangeParser, Step

READ_BYTES = 64 * 1024
"""The most bytes of changes that are applied at a time."""
_WAIT_S = 0.1


class SourceFeed:
    """Call `synchronize`, then read `snapshot`, then the changes.

    Args:
        source: the server.
        directory: the folder for temporary files.
        limit: the most bytes of the snapshot, and of changes that wait.
        console: shows progress.

    Attributes:
        watch: notices a failover or shutdown of the server.
    """

    def __init__(self, source: Source, directory: Path, limit: int, console: Console) -> None:
        self.source = source
        self.watch = SourceWatch(source.address, source.access)
        self._limit = limit
        self._console = console
        self._spool = ChangeSpool(directory, limit)
        offset = source.position().offset
        self._link = ReplicaLink(source.address, source.access, self._spool, self.watch, offset)
        self._snapshot = tempfile.TemporaryFile(dir=directory)  # noqa: SIM115 - until `close`
        self._auxiliary: dict[bytes, bytes] = {}
        self._parser: ChangeParser | None = None
        self._read = 0
        self._postponed: list[Step] = []

    def close(self) -> None:
        self.disconnect()
        self.watch.close()
        self._spool.close()
        with contextlib.suppress(OSError):  # it would flush again to a disk that is full
            self._snapshot.close()

    def disconnect(self) -> None:
        """Stops being a replica of the server."""
        self._link.close()

    def check(self) -> None:
        """Raises the error that has ended the stream of changes."""
        self._link.check()

    def synchronize(self) -> None:
        """Receives the snapshot. From then on, the changes wait in a spool."""
        self.watch.start(self.source)
        self._read = self._link.synchronize(self._snapshot, self._limit, self._console)

    def snapshot(self) -> Iterator[Record]:
        """Yields the records of the snapshot; may be repeated until `begin_changes`."""
        self._snapshot.seek(0)
        for record in read_records(self._snapshot, self._auxiliary):
            if isinstance(record, KeyRecord) and record.is_first:
                self.source.check_owned((record.database, record.key))
            yield record

    def begin_changes(self) -> None:
        """Frees the snapshot, which has been read."""
        self._snapshot.close()
        database = max(0, int(self._auxiliary.get(b"repl-stream-db", 0)))
        self._parser = ChangeParser(self._read, database)

    def steps_before(self, position: SourcePosition) -> Iterator[list[Step]]:
        """Yields the changes up to a position, and none after it."""
        assert self._parser is not None
        self._link.check()
        if self._link.history not in position.histories or position.offset < self._read:
            raise ImportFailedError(
                f"the source {self.source.address} was restarted, or another server answers "
                "there now, as behind a load balancer"
            )
        steps, self._postponed = self._postponed, []
        yield steps
        while (behind := position.offset - self._read) > 0:
            self._link.check()
            self._console.show_progress(f"following: {behind:,} bytes behind")
            data = self._spool.read(min(behind, READ_BYTES), _WAIT_S)
            self._read += len(data)
            yield self._parser.receive(data)

    def postpone(self, steps: list[Step]) -> None:
        """Makes the next `steps_before` begin with the steps that it has yielded last."""
        self._postponed = steps

    def acknowledge(self) -> None:
        """Tells the server that the cluster has all changes that were yielded."""
        assert self._parser is not None
        if not self._postponed:
            self._link.acknowledged = self._parser.offset
