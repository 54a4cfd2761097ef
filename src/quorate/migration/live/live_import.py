"""Coordinates a live import from Redis or Valkey: snapshot, replication and the final switch.

The import follows the source until the operator requests the *switch* (cutover). In the switch, the
cluster catches up and receives the keys' real deadlines, which the import had held back
(`migration/deadlines.py`). The switch succeeds only if the source executes no write meanwhile. Both
sides then contain the same data.

If the import fails, it lifts its pause on the source and tries to write the real deadlines.
"""

import contextlib
import sqlite3
import time
from dataclasses import dataclass
from itertools import chain, islice

from quorate.migration.comparison import Comparison, UnsentChanges
from quorate.migration.deadlines import check_date, warn_if_clocks_differ
from quorate.migration.ledger import open_ledger, temporary_files_failed
from quorate.migration.live.feed import SourceFeed
from quorate.migration.live.follower import Positions, SourceFollower
from quorate.migration.live.mirror import SourceMirror
from quorate.migration.loader import ImportContext
from quorate.migration.reports import ImportFailedError, counted, named
from quorate.migration.settings.carrier import SettingsCarrier
from quorate.migration.source import SILENCE_S, Shards, Source
from quorate.migration.target import ClusterLostError
from quorate.transfer.translation import Key

CAUGHT_UP_S = 1.0
"""The import has caught up when it reaches the source's current position within this time."""
QUIET_S = 1.0
"""How long a source that is not paused must go without writes for the switch to succeed."""
MIN_REFRESH_INTERVAL_S = 1.0
SLOT_CHECK_INTERVAL_S = 1.0
MAX_NAMED_DIFFERENCES = 100
_ROUND_PAUSE_S = 0.05
_REFRESH_SHARE = 4
"""`DUMP` of a large value blocks the source, so fetching takes at most a quarter of the time."""


@dataclass(frozen=True)
class SwitchPlan:
    """The operator's options for the switch."""

    is_automatic: bool
    """Whether the switch starts without a request, and is retried until it succeeds."""
    pause_s: float | None
    """How long to pause writes on the source, or None for no pause."""
    compares: bool
    """Whether all keys are compared."""
    settings: SettingsCarrier
    """Names or copies the settings and users."""
    how_to_ask: str
    """How the operator asks for the switch, such as `press Enter`."""


class LiveImport:
    """One import from a connected source."""

    def __init__(self, context: ImportContext, shards: Shards, plan: SwitchPlan) -> None:
        self._context = context
        self._target = context.target
        self._console = context.console
        self._directory = context.temporary_directory()
        self._shards = shards
        self._plan = plan
        self.holds_deadlines = False
        """Whether the cluster still has keys whose expiry is being held back. Read-only."""

    def run(self) -> None:
        """Runs the import through the switch. May raise `ImportFailedError` or `SourceError`."""
        for source in self._shards:
            self._check_source(source)
        warn_if_clocks_differ(self._shards, self._target, self._console)
        first, count = self._shards.first, len(self._shards)
        role = ", a replica," if first.is_replica else f", {count} shards," if count > 1 else ""
        addresses = ", ".join(source.address for source in self._shards)
        self._console.say(f"importing {first.name}{role} from {addresses}")
        self._plan.settings.prepare()
        try:
            with contextlib.ExitStack() as stack:
                self._move(stack)
        except (OSError, sqlite3.OperationalError) as error:
            raise temporary_files_failed(self._directory, error) from None

    def _check_source(self, source: Source) -> None:
        if self._plan.pause_s is not None:
            if source.is_replica:
                raise ImportFailedError(
                    "the source is a replica, and pausing it does not stop the writers of its "
                    "master: import from the master, or leave out --pause-source"
                )
            if source.has_sentinels():
                # A pause blocks the Sentinels' `PUBLISH`, and thus the `PING` queued behind it.
                raise ImportFailedError(
                    "Sentinel watches the source, and would answer a pause with a failover, after "
                    "which the writers would continue: stop the Sentinels, or leave out "
                    "--pause-source"
                )
            source.pause_writes(0)  # if pausing is not allowed, fail now and not at the switch
        if "min_slaves_good_slaves" in source.info(b"replication") and not source.is_replica:
            self._console.warn(
                "the source counts the import as a replica for its min-replicas-to-write: raise "
                "that by one until the import ends"
            )

    def _move(self, stack: contextlib.ExitStack) -> None:
        context, shards, console = self._context, self._shards, self._console
        ledger = stack.enter_context(contextlib.closing(open_ledger(self._directory)))
        unsent = UnsentChanges(shards, context.target, console)

        begun, feeds = time.monotonic(), []
        for source in shards:
            feed = SourceFeed(source, context, self._directory)
            feeds.append(stack.enter_context(contextlib.closing(feed)))
            feed.synchronize()
        records = chain.from_iterable(feed.snapshot() for feed in feeds)
        keys = context.check(records)
        context.warn_of_skipped({name for feed in feeds for name in feed.auxiliary})
        shards.check_slots()
        context.check_is_empty()
        console.say(
            f"received a snapshot of {counted(keys, 'key')} in {time.monotonic() - begun:.1f} s"
        )

        stack.enter_context(self._plan.settings.loading())
        mirror = SourceMirror(context, ledger)
        follower = SourceFollower(context, feeds, mirror)
        switch = _Switch(context, shards, follower, mirror, unsent, self._plan)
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
        """Restores the real deadlines, unless the cluster fails or the operator interrupts."""
        with contextlib.suppress(ImportFailedError, KeyboardInterrupt):
            self._target.abandon()
            mirror.deadlines.release()
            self.holds_deadlines = False


class _Switch:
    """Runs the import after the snapshot is loaded: follows the source, then switches."""

    def __init__(
        self,
        context: ImportContext,
        shards: Shards,
        follower: SourceFollower,
        mirror: SourceMirror,
        unsent: UnsentChanges,
        plan: SwitchPlan,
    ) -> None:
        self._shards = shards
        self._target = context.target
        self._follower = follower
        self._mirror = mirror
        self._feeds = follower.feeds
        self._unsent = unsent
        self._plan = plan
        self._console = context.console
        self._refresh_at = self._check_slots_at = 0.0
        self._paused_until: float | None = None
        self._last_refusal = ""
        self._is_master_silent = self._has_reported_abort = False

    def run(self) -> None:
        """Follows the source until a switch succeeds and both sides are equal."""
        plan, console = self._plan, self._console
        begun = time.monotonic()
        while self._follow() > CAUGHT_UP_S:
            pass
        console.say(f"caught up in {time.monotonic() - begun:.1f} s")
        if not plan.is_automatic:
            first = "" if plan.pause_s else "stop the writers of the source, then "
            console.say(f"to switch, {first}{plan.how_to_ask}")
        is_asked = False
        while True:
            is_asked |= console.await_switch(_ROUND_PAUSE_S) or plan.is_automatic
            lag_s = self._follow()
            self._unsent.announce_once(self._mirror.bitfields)
            writes = counted(self._mirror.writes, "change")
            console.show_progress(f"following: {lag_s:.2f} s behind, {writes} so far")
            if is_asked and lag_s <= CAUGHT_UP_S:
                if self._attempt():
                    return
                is_asked = False

    def unpause(self) -> None:
        """Lifts the pause on the source, if this import paused it."""
        if self._paused_until is not None:
            self._paused_until = None
            failures = []
            for source in self._shards:  # a failed shard must not leave the others paused
                try:
                    source.unpause()
                except ImportFailedError as error:
                    failures.append(error)
            if failures:
                raise failures[0]

    def _follow(self) -> float:
        """Catches up with the source's current position, and returns the seconds that took."""
        if time.monotonic() >= self._check_slots_at:
            self._shards.check_slots()
            self._check_slots_at = time.monotonic() + SLOT_CHECK_INTERVAL_S
        has_aborted = any(feed.watch.has_aborted_failover for feed in self._feeds)
        if has_aborted and not self._has_reported_abort:
            self._has_reported_abort = True
            self._console.warn("aborted a FAILOVER of the source: its only replica is the import")
        if self._follower.has_stale and (begun := time.monotonic()) >= self._refresh_at:
            self._follower.refresh()
            now = time.monotonic()
            self._refresh_at = now + max(
                MIN_REFRESH_INTERVAL_S, (now - begun) * (_REFRESH_SHARE - 1)
            )
        begun = time.monotonic()
        self._catch_up()
        return time.monotonic() - begun

    def _catch_up(self) -> None:
        self._follower.reach(self._follower.positions())

    def _attempt(self) -> bool:
        check_date(self._target, self._console)  # the time may have jumped during an outage
        self._follower.refresh()  # work done now does not prolong the pause
        begun = time.monotonic()
        if self._plan.pause_s is not None:
            self._paused_until = begun + self._plan.pause_s
            for source in self._shards:
                source.pause_writes(self._plan.pause_s)
        self._catch_up()
        self._follower.refresh()
        self._catch_up()  # a fetch makes the source expire keys
        writes, quiet_until = self._mirror.writes, time.monotonic() + QUIET_S
        while self._paused_until is None and time.monotonic() < quiet_until:
            self._console.await_switch(_ROUND_PAUSE_S)
        if self._shards.first.is_replica:
            self._is_master_silent = not self._await_master(writes)
        if self._positions_if_quiet(writes) is None:
            return False
        if self._unsent.are_possible(self._mirror.bitfields):
            self._fetch_unsent()
            if self._positions_if_quiet(writes) is None:
                return False
        self._mirror.deadlines.release()
        equal_at = time.monotonic()
        compared, differences = self._compare() if self._plan.compares else (None, [])
        if (positions := self._positions_if_quiet(writes, is_released=True)) is None:
            return False
        warn_if_clocks_differ(self._shards, self._target, self._console)
        if departed := [name for feed in self._feeds for name in feed.watch.departed_replicas()]:
            self._console.warn(
                f"replicas have left the source during the import: {', '.join(departed)}. If the "
                "writers have moved to one of them, the cluster lacks their writes since then"
            )
        if differences:
            self._report(differences)
        if compared is not None:
            duration_s = time.monotonic() - equal_at
            self._console.say(
                f"compared {counted(compared, 'key')} in {duration_s:.1f} s: all equal"
            )
        self._plan.settings.finish()
        offsets = ", ".join(str(position.offset) for position in positions)
        where = f"its offset {offsets}" if len(positions) == 1 else f"its shards' offsets {offsets}"
        self._console.say(
            f"the cluster equals the source at {where}; the switch took "
            f"{time.monotonic() - begun:.2f} s. Stop the source, after any Sentinels. Then start "
            "your applications with the address of their `quorate proxy`"
        )
        self._report_pause()
        return True

    def _await_master(self, writes: int) -> bool:
        """Returns whether a source that is a replica still hears from its master.

        The master sends a `PING` every 10 s. The replica's own link status is not enough, because
        it treats a silent link as working for a minute.
        """
        (replica,) = self._shards
        first, deadline = replica.position(), time.monotonic() + SILENCE_S
        self._follower.reach([first])
        if self._mirror.writes != writes:
            return True
        while (position := replica.position()).offset == first.offset:
            if not position.is_current or time.monotonic() > deadline:
                return False
            self._console.show_progress("waiting until the source hears from its master")
            self._console.await_switch(_ROUND_PAUSE_S)
        return True

    def _fetch_unsent(self) -> None:
        for key in self._unsent.differing_keys():
            if key not in self._mirror.skipped:
                self._mirror.stale.add(key)
        self._follower.refresh()

    def _positions_if_quiet(self, writes: int, *, is_released: bool = False) -> Positions | None:
        """Returns the source's positions if the write count is still `writes`, or else None.

        In that case each shard had no writes between its earlier position and its current one. All
        earlier positions were read before all current ones, so there was an instant when all shards
        were quiet.
        """
        # Check this first: a failover that finishes after the check is visible in the position.
        doubts = [feed.watch.doubt() for feed in self._feeds]
        doubt = next(filter(None, doubts), None)
        mirror, positions = self._mirror, self._follower.positions()
        # Check this last: a slot migration that started before the positions were read is visible
        # in the slots.
        self._shards.check_slots()
        if self._is_master_silent or not all(position.is_current for position in positions):
            doubt = "the source is a replica that has lost contact with its master"
        if is_released:
            # The cluster expires keys by itself now, so a write has to wait for `hold_again`.
            is_quiet = self._follower.reach_without_writes(positions)
            if doubt or not is_quiet:
                mirror.deadlines.hold_again()
        else:
            self._follower.reach(positions)
            is_quiet = mirror.writes == writes and not self._follower.has_stale
        if is_quiet and not doubt:
            return positions
        if doubt:
            refusal = doubt
        elif self._paused_until is not None:
            refusal = "writes still arrive, because the pause was too short: raise --pause-source"
        else:
            refusal = "writes still arrive at the source: stop its writers"
        if self._plan.is_automatic and self._paused_until is not None:
            raise ImportFailedError(refusal)  # retrying would pause the source repeatedly
        self.unpause()
        if not self._plan.is_automatic:
            self._console.warn(f"no switch: {refusal}. To try again, {self._plan.how_to_ask}")
        elif refusal != self._last_refusal:
            self._console.warn(f"no switch yet: {refusal}")
        self._last_refusal = refusal
        return None

    def _compare(self) -> tuple[int, list[str]]:
        mirror = self._mirror

        def is_left_out(key: Key) -> bool:
            return key in mirror.skipped or key in mirror.foreign

        comparisons = [
            Comparison(source, self._target, is_left_out, self._console) for source in self._shards
        ]
        found = chain.from_iterable(comparison.differences() for comparison in comparisons)
        differences = [
            f"{named(key)} differs: {difference}"
            for key, difference in islice(found, MAX_NAMED_DIFFERENCES)
        ]
        return sum(comparison.keys for comparison in comparisons), differences

    def _report(self, differences: list[str]) -> None:
        for line in differences:
            self._console.warn(line)
        least = "at least " if len(differences) == MAX_NAMED_DIFFERENCES else ""
        raise ImportFailedError(
            f"the cluster differs from the source in {least}{counted(len(differences), 'key')}: "
            "let no other application write to the cluster during an import, and keep the clocks "
            "synchronized"
        )

    def _report_pause(self) -> None:
        if self._paused_until is None:
            return
        left_s = self._paused_until - time.monotonic()
        self._console.say(
            f"the source holds writes back for another {left_s:.0f} s: stop its clients before then"
            if left_s > 0
            else "the source is no longer paused: its new writes do not reach the cluster"
        )
