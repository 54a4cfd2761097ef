"""Imports a running Redis or Valkey: its snapshot, its changes, and the switch."""

import contextlib
import sqlite3
import tempfile
import time
from pathlib import Path
from typing import IO

from quorate.tools.importing.clocks import warn_if_clocks_differ
from quorate.tools.importing.follower import SourceFollower
from quorate.tools.importing.ledger import open_ledger, temporary_files_failed
from quorate.tools.importing.loader import check
from quorate.tools.importing.mirror import Mirror
from quorate.tools.importing.replica_link import ReplicaLink
from quorate.tools.importing.reports import Console, ImportFailedError, Omissions, counted
from quorate.tools.importing.source import Source
from quorate.tools.importing.spool import ChangeSpool
from quorate.tools.importing.switch import Switch, SwitchPlan
from quorate.tools.importing.target import ClusterLostError, Target
from quorate.tools.importing.unsent import UnsentChanges
from quorate.tools.importing.watch import SourceWatch
from quorate.transfer.rdb import read_records
from quorate.transfer.replication import ChangeParser


class LiveImport:
    """One import from a connected source.

    Args:
        source: the Redis server.
        target: the cluster.
        plan: how the switch is made.
        omissions: handles data that the cluster does not support.
        console: the operator's terminal or log.
        directory: the folder for temporary files.
        spool_limit: the most bytes of the snapshot, and of changes that wait.
        replaces: whether keys and libraries of the cluster may be replaced.

    Attributes:
        holds_deadlines: whether the cluster has keys that do not expire in time; read-only.
    """

    def __init__(
        self,
        source: Source,
        target: Target,
        plan: SwitchPlan,
        omissions: Omissions,
        console: Console,
        *,
        directory: Path,
        spool_limit: int,
        replaces: bool,
    ) -> None:
        self._source = source
        self._target = target
        self._plan = plan
        self._omissions = omissions
        self._console = console
        self._directory = directory
        self._spool_limit = spool_limit
        self._replaces = replaces
        self.holds_deadlines = False

    def run(self) -> None:
        """Returns after the switch. Raises `ImportFailedError` or `SourceError`."""
        self._check_source()
        try:
            with (
                tempfile.TemporaryFile(dir=self._directory) as snapshot,
                contextlib.ExitStack() as stack,
            ):
                self._move(snapshot, stack)
        except (OSError, sqlite3.OperationalError) as error:
            raise temporary_files_failed(self._directory, error) from None

    def _check_source(self) -> None:
        source = self._source
        if self._plan.pause_s is not None:
            if source.is_replica:
                raise ImportFailedError(
                    "the source is a replica, and a pause of it does not stop the writers of its "
                    "master: import from the master, or leave out --pause-source"
                )
            if source.has_sentinels():
                # The pause holds back their `PUBLISH`, and so the `PING` behind it.
                raise ImportFailedError(
                    "Sentinel watches the source, and would answer a pause with a failover, after "
                    "which the writers go on: stop the Sentinels, or leave out --pause-source"
                )
            source.pause_writes(0)  # a refusal should not wait for the switch
        warn_if_clocks_differ(source, self._target, self._console)
        if "min_slaves_good_slaves" in source.info(b"replication") and not source.is_replica:
            self._console.warn(
                "the source counts the import as a replica for its min-replicas-to-write: raise "
                "that by one until the import ends"
            )
        role = ", a replica," if source.is_replica else ""
        self._console.say(f"importing {source.name}{role} from {source.address}")

    def _move(self, snapshot: IO[bytes], stack: contextlib.ExitStack) -> None:
        source, target, console = self._source, self._target, self._console
        ledger = stack.enter_context(contextlib.closing(open_ledger(self._directory)))
        spool = stack.enter_context(
            contextlib.closing(ChangeSpool(self._directory, self._spool_limit))
        )
        watch = stack.enter_context(contextlib.closing(SourceWatch(source.address, source.access)))
        watch.start(source)
        unsent = UnsentChanges(source, target, console)
        link = ReplicaLink(source.address, source.access, spool, watch, source.position().offset)
        stack.callback(link.close)

        begun = time.monotonic()
        offset = link.synchronize(snapshot, self._spool_limit, console)
        keys, database = self._check_snapshot(snapshot)
        console.say(
            f"received a snapshot of {counted(keys, 'key')} in {time.monotonic() - begun:.1f} s"
        )

        mirror = Mirror(source, target, ledger, self._omissions, console)
        parser = ChangeParser(offset, database)
        follower = SourceFollower(
            source,
            link,
            spool,
            parser,
            target,
            mirror,
            self._omissions,
            console,
            replaces=self._replaces,
        )
        switch = Switch(source, target, follower, mirror, watch, unsent, self._plan, console)
        self.holds_deadlines = True
        try:
            begun = time.monotonic()
            follower.load(read_records(snapshot), keys)
            snapshot.close()
            console.say(f"loaded the snapshot in {time.monotonic() - begun:.1f} s")
            switch.run()
        except BaseException as error:
            link.close()
            with contextlib.suppress(ImportFailedError):
                switch.unpause()
            if not isinstance(error, ClusterLostError):
                self._release(mirror)
            raise
        self.holds_deadlines = False

    def _check_snapshot(self, snapshot: IO[bytes]) -> tuple[int, int]:
        """Returns the number of keys, and the database in which the changes begin."""
        auxiliary: dict[bytes, bytes] = {}
        snapshot.seek(0)
        keys = check(
            read_records(snapshot, auxiliary), self._target, self._omissions, self._console
        )
        snapshot.seek(0)
        return keys, max(0, int(auxiliary.get(b"repl-stream-db", 0)))

    def _release(self, mirror: Mirror) -> None:
        """Restores the true deadlines, unless the cluster fails or the operator interrupts."""
        with contextlib.suppress(ImportFailedError, KeyboardInterrupt):
            self._target.abandon()
            mirror.deadlines.release()
            self.holds_deadlines = False
