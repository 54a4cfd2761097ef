"""Follows a source until the operator asks for the switch, and makes both sides equal then."""

import time
from dataclasses import dataclass
from itertools import islice

from quorate.tools.importing.clocks import check_date, warn_if_clocks_differ
from quorate.tools.importing.comparison import Comparison
from quorate.tools.importing.follower import SourceFollower
from quorate.tools.importing.mirror import Mirror
from quorate.tools.importing.reports import Console, ImportFailedError, counted, named
from quorate.tools.importing.source import SILENCE_S, Source, SourcePosition
from quorate.tools.importing.target import Target
from quorate.tools.importing.unsent import UnsentChanges
from quorate.tools.importing.watch import SourceWatch

CAUGHT_UP_S = 1.0
"""The import has caught up when it reaches the source's current position within this time."""
QUIET_S = 1.0
"""A source that is not paused must have no write for this time."""
MIN_REFRESH_INTERVAL_S = 1.0
MAX_NAMED_DIFFERENCES = 100
_ROUND_PAUSE_S = 0.05
_REFRESH_SHARE = 4
"""`DUMP` of a large value blocks the source, so fetching takes at most a quarter of the time."""


@dataclass(frozen=True)
class SwitchPlan:
    """What the operator has chosen.

    Attributes:
        is_automatic: whether the switch begins without a request, and is tried until it succeeds.
        pause_s: for how long the source's writes are paused; None for no pause.
        compares: whether all keys are compared.
        how_to_ask: how the operator asks for the switch, such as `press Enter`.
    """

    is_automatic: bool
    pause_s: float | None
    compares: bool
    how_to_ask: str


class Switch:
    """Runs the import from the loaded snapshot to the end."""

    def __init__(
        self,
        source: Source,
        target: Target,
        follower: SourceFollower,
        mirror: Mirror,
        watch: SourceWatch,
        unsent: UnsentChanges,
        plan: SwitchPlan,
        console: Console,
    ) -> None:
        self._source = source
        self._target = target
        self._follower = follower
        self._mirror = mirror
        self._watch = watch
        self._unsent = unsent
        self._plan = plan
        self._console = console
        self._refresh_at = 0.0
        self._paused_until: float | None = None
        self._last_refusal = ""
        self._is_master_silent = self._has_reported_abort = False

    def run(self) -> None:
        """Returns when both sides are equal."""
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
        """Ends a pause that this import has begun."""
        if self._paused_until is not None:
            self._paused_until = None
            self._source.unpause()

    def _follow(self) -> float:
        """Reaches the source's current position, and returns how long that has taken."""
        if self._watch.has_aborted_failover and not self._has_reported_abort:
            self._has_reported_abort = True
            self._console.warn("aborted a FAILOVER of the source: its only replica is the import")
        if self._follower.has_stale and (begun := time.monotonic()) >= self._refresh_at:
            self._follower.refresh()
            now = time.monotonic()
            self._refresh_at = now + max(
                MIN_REFRESH_INTERVAL_S, (now - begun) * (_REFRESH_SHARE - 1)
            )
        begun = time.monotonic()
        self._follower.reach(self._source.position())
        return time.monotonic() - begun

    def _attempt(self) -> bool:
        check_date(self._target, self._console)  # it may have jumped in an outage
        self._follower.refresh()  # work done now does not prolong the pause
        begun = time.monotonic()
        if self._plan.pause_s is not None:
            self._paused_until = begun + self._plan.pause_s
            self._source.pause_writes(self._plan.pause_s)
        self._follower.reach(self._source.position())
        self._follower.refresh()
        self._follower.reach(self._source.position())  # a fetch makes the source expire keys
        writes, quiet_until = self._mirror.writes, time.monotonic() + QUIET_S
        while self._paused_until is None and time.monotonic() < quiet_until:
            self._console.await_switch(_ROUND_PAUSE_S)
        if self._source.is_replica:
            self._is_master_silent = not self._await_master(writes)
        if self._position_if_quiet(writes) is None:
            return False
        self._source.refuse_shard()
        if self._unsent.are_possible(self._mirror.bitfields):
            self._fetch_unsent()
            if self._position_if_quiet(writes) is None:
                return False
        self._mirror.deadlines.release()
        equal_s = time.monotonic() - begun
        compared, differences = self._compare() if self._plan.compares else (None, [])
        if (position := self._position_if_quiet(writes, is_released=True)) is None:
            return False
        warn_if_clocks_differ(self._source, self._target, self._console)
        if departed := self._watch.departed_replicas():
            self._console.warn(
                f"replicas have left the source during the import: {', '.join(departed)}. If the "
                "writers have moved to one of them, the cluster lacks their writes since then"
            )
        if differences:
            self._report(differences)
        if compared is not None:
            duration_s = time.monotonic() - begun - equal_s
            self._console.say(
                f"compared {counted(compared, 'key')} in {duration_s:.1f} s: all equal"
            )
        self._console.say(
            f"the cluster equals the source at its offset {position.offset}; the switch took "
            f"{equal_s:.2f} s. Start the programs with the addresses of the cluster"
        )
        self._report_pause()
        return True

    def _await_master(self, writes: int) -> bool:
        """Returns whether a replica still hears from its master, which sends a `PING` every 10 s.

        A replica treats a silent link as working for a minute.
        """
        first, deadline = self._source.position(), time.monotonic() + SILENCE_S
        self._follower.reach(first)
        if self._mirror.writes != writes:
            return True
        while (position := self._source.position()).offset == first.offset:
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

    def _position_if_quiet(
        self, writes: int, *, is_released: bool = False
    ) -> SourcePosition | None:
        """Returns the position of the source if it still has this number of writes."""
        # Asked first: a failover that ends after this question shows in the position.
        doubt = self._watch.doubt(self._source)
        mirror, position = self._mirror, self._source.position()
        if self._is_master_silent or not position.is_current:
            doubt = "the source is a replica that is cut off from its master"
        if is_released:
            # The cluster expires keys by itself now, so a write has to wait for `hold_again`.
            is_quiet = self._follower.reach_without_writes(position)
            if doubt or not is_quiet:
                mirror.deadlines.hold_again()
        else:
            self._follower.reach(position)
            is_quiet = mirror.writes == writes and not self._follower.has_stale
        if is_quiet and not doubt:
            return position
        if doubt:
            refusal = doubt
        elif self._paused_until is not None:
            refusal = "writes still arrive, because the pause was too short: raise --pause-source"
        else:
            refusal = "writes still arrive at the source: stop its writers"
        if self._plan.is_automatic and self._paused_until is not None:
            raise ImportFailedError(refusal)  # else the source would be paused again and again
        self.unpause()
        if not self._plan.is_automatic:
            self._console.warn(f"no switch: {refusal}. To try again, {self._plan.how_to_ask}")
        elif refusal != self._last_refusal:
            self._console.warn(f"no switch yet: {refusal}")
        self._last_refusal = refusal
        return None

    def _compare(self) -> tuple[int, list[str]]:
        mirror = self._mirror
        comparison = Comparison(
            self._source,
            self._target,
            lambda key: key in mirror.skipped or key in mirror.foreign,
            self._console,
        )
        differences = [
            f"{named(key)} differs: {difference}"
            for key, difference in islice(comparison.differences(), MAX_NAMED_DIFFERENCES)
        ]
        return comparison.keys, differences

    def _report(self, differences: list[str]) -> None:
        for line in differences:
            self._console.warn(line)
        least = "at least " if len(differences) == MAX_NAMED_DIFFERENCES else ""
        raise ImportFailedError(
            f"the cluster differs from the source in {least}{counted(len(differences), 'key')}: "
            "let no other program write to the cluster during an import, and keep the clocks equal"
        )

    def _report_pause(self) -> None:
        if self._paused_until is None:
            return
        left_s = self._paused_until - time.monotonic()
        self._console.say(
            f"the source holds writes back for another {left_s:.0f} s: end its clients before that"
            if left_s > 0
            else "the pause of the source is over: its writes from now on do not reach the cluster"
        )
