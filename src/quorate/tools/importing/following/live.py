"""Imports a running Redis or Valkey: its snapshot, its changes, and the switch."""

import contextlib
import sqlite3
import time
from itertools import chain
from pathlib import Path

from quorate.tools.importing.clocks import warn_if_clocks_differ
from quorate.tools.importing.following.feed import SourceFeed
from quorate.tools.importing.following.follower import SourceFollower
from quorate.tools.importing.following.mirror import SourceMirror
from quorate.tools.importing.following.shards import Shards
from quorate.tools.importing.following.switch import Switch, SwitchPlan
from quorate.tools.importing.following.unsent import UnsentChanges
from quorate.tools.importing.ledger import open_ledger, temporary_files_failed
from quorate.tools.importing.loader import check
from quorate.tools.importing.reports import Console, ImportFailedError, Omissions, counted
from quorate.tools.importing.source import Source
from quorate.tools.importing.target import ClusterLostError, Target


class LiveImport:
    """One import from a connected source.

    Args:
        shards: the servers of the source.
        target: the cluster.
        plan: how the switch is made.
        omissions: handles data that the cluster does not support.
        console: the operator's terminal or log.
        directory: the folder for temporary files.
        spool_limit: the most bytes of each snapshot, and of each server's changes that wait.
        replaces: whether keys and libraries of the cluster may be replaced.

    Attributes:
        holds_deadlines: whether the cluster has keys that do not expire in time; read-only.
    """

    def __init__(
        self,
        shards: Shards,
        target: Target,
        plan: SwitchPlan,
        omissions: Omissions,
        console: Console,
        *,
        directory: Path,
        spool_limit: int,
        replaces: bool,
    ) -> None:
        self._shards = shards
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
        for source in self._shards:
            self._check_source(source)
        warn_if_clocks_differ(self._shards, self._target, self._console)
        first, count = self._shards.first, len(self._shards)
        role = ", a replica," if first.is_replica else f", {count} shards," if count > 1 else ""
        addresses = ", ".join(source.address for source in self._shards)
        self._console.say(f"importing {first.name}{role} from {addresses}")
        try:
            with contextlib.ExitStack() as stack:
                self._move(stack)
        except (OSError, sqlite3.OperationalError) as error:
            raise temporary_files_failed(self._directory, error) from None

    def _check_source(self, source: Source) -> None:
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
        if "min_slaves_good_slaves" in source.info(b"replication") and not source.is_replica:
            self._console.warn(
                "the source counts the import as a replica for its min-replicas-to-write: raise "
                "that by one until the import ends"
            )

    def _move(self, stack: contextlib.ExitStack) -> None:
        shards, target, console = self._shards, self._target, self._console
        ledger = stack.enter_context(contextlib.closing(open_ledger(self._directory)))
        unsent = UnsentChanges(shards, target, console)

        begun, feeds = time.monotonic(), []
        for source in shards:
            feed = SourceFeed(source, self._directory, self._spool_limit, console)
            feeds.append(stack.enter_context(contextlib.closing(feed)))
            feed.synchronize()
        records = chain.from_iterable(feed.snapshot() for feed in feeds)
        keys = check(records, target, self._omissions, console)
        shards.check_slots()
        console.say(
            f"received a snapshot of {counted(keys, 'key')} in {time.monotonic() - begun:.1f} s"
        )

        mirror = SourceMirror(target, ledger, self._omissions, console)
        follower = SourceFollower(
            feeds, target, mirror, self._omissions, console, replaces=self._replaces
        )
        switch = Switch(shards, target, follower, mirror, unsent, self._plan, console)
        self.holds_deadlines = True
        try:
            begun = time.monotonic()
            follower.load(keys)
            console.say(f"loaded the snapshot in {time.monotonic() - begun:.1f} s")
            switch.run()
        except BaseException as error:
            for feed in feeds:
                feed.disconnect()
            with contextlib.suppress(ImportFailedError):
                switch.unpause()
            if not isinstance(error, ClusterLostError):
                self._release(mirror)
            raise
        self.holds_deadlines = False

    def _release(self, mirror: SourceMirror) -> None:
        """Restores the true deadlines, unless the cluster fails or the operator interrupts."""
        with contextlib.suppress(ImportFailedError, KeyboardInterrupt):
            self._target.abandon()
            mirror.deadlines.release()
            self.holds_deadlines = False
