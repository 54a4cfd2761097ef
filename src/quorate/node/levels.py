"""Which level the cluster has, and when it gets a later one.

A level stands for everything that an entry of the log can mean (`wire.announcement`). Nodes that do
not know the level in force are refused. So the operator raises the level of a cluster. A cluster
that was never written to takes a later one by itself, if that keeps out no node that has served.
"""

from collections.abc import Iterable, Sequence

from quorate.codec.batch import Submission, decode_batch
from quorate.kv.errors import CommandError
from quorate.kv.query import Query
from quorate.kv.replies import Reply
from quorate.node.dates import Dates
from quorate.raft.configuration import NodeId
from quorate.raft.entry import Entry, EntryKind
from quorate.replica.records import LevelChange
from quorate.replica.replica import Replica
from quorate.replica.replicated_state import decode_level
from quorate.wire.announcement import Levels


def _has_writes(entry: Entry) -> bool:
    """Whether an entry holds commands. Nodes open sessions before they have any."""
    return entry.kind is EntryKind.DATA and any(
        isinstance(operation, Submission) and operation.commands
        for operation in decode_batch(entry.data)
    )


class ClusterLevel:
    """Raises the level of a cluster.

    Args:
        replica: of this node.
        levels: that this node knows.
        log: with which it starts.
        date_ms: what this machine's clock shows at `now`, in milliseconds since 1970.
        now: microseconds of the monotonic clock.

    Attributes:
        levels: see above.
        dates: the clocks of the members.
        is_latest: whether the latest of `levels` is in force, so that nothing changes any more.
    """

    def __init__(
        self,
        replica: Replica[Query, Reply],
        levels: Levels,
        *,
        log: Sequence[Entry] = (),
        date_ms: int,
        now: int,
    ) -> None:
        self._replica = replica
        self._raft = replica.raft
        self.levels = levels
        self.is_latest = False
        self.dates = Dates()
        self.dates.read(replica.raft.me, date_ms, now)
        self._announced: dict[NodeId, Levels] = {replica.raft.me: levels}
        self._was_written_to = False
        self._last_change = (0, 1)  # index and level of the last entry that sets the level
        self._last_seen = replica.raft.last_index
        self._note_changes(log)

    @property
    def present(self) -> int:
        """The level in force."""
        return self._replica.state.level

    @property
    def for_clients(self) -> int:
        """The level by which commands are parsed.

        A node that has just started has not applied its log yet, and must not refuse commands that
        the cluster has. They wait, as all do, until it has caught up. A new cluster has no level
        before its first leader has set it, with the second entry.
        """
        if self.is_latest:
            return self.levels.highest
        raft, replica = self._raft, self._replica
        is_snapshot_unread = (
            replica.state.last_applied == 0 < raft.snapshot.index and not replica.restored_bytes
        )
        is_new = raft.last_index <= 1 and not raft.is_leader
        return self.levels.highest if is_new or is_snapshot_unread else self._coming

    @property
    def _coming(self) -> int:
        """The level that is in force when this node has applied its log."""
        replica, (index, level) = self._replica, self._last_change
        return max(replica.coming_level, level if replica.state.last_applied < index else 1)

    def date_ms(self, now: int) -> int:
        """Returns the date by most clocks, or by that of this node if they do not agree."""
        majority_date = self.dates.majority_date(self._raft.configuration, now)
        return self.own_date_ms(now) if majority_date is None else majority_date

    def own_date_ms(self, now: int) -> int:
        """Returns the date by the clock of this node."""
        return self.dates.date_of(self._raft.me, now)

    def announced(self, node: NodeId, levels: Levels) -> None:
        """Notes the levels that another server knows."""
        self._announced[node] = levels

    def latest_of(self, node: NodeId) -> int | None:
        """Returns the latest level that a member knows; None if it was not heard yet."""
        levels = self._announced.get(node)
        return None if levels is None else levels.highest

    def begin_turn(self, now: int) -> None:
        """Raises the level of a cluster that was never written to, and takes in new entries."""
        if self.is_latest:
            return
        self.is_latest = self.present == self.levels.highest
        raft = self._raft
        if raft.is_leader and not self._was_written_to and self._coming < self.levels.highest:
            self._raise_if_unused(now)
        first_new = max(self._last_seen, raft.log_start.index) + 1
        self._note_changes(map(raft.entry_at, range(first_new, raft.last_index + 1)))
        self._last_seen = raft.last_index

    def _note_changes(self, entries: Iterable[Entry]) -> None:
        for entry in entries:
            if entry.kind is EntryKind.LEVEL:
                self._last_change = (entry.index, decode_level(entry.data).level)

    def _raise_if_unused(self, now: int) -> None:
        raft = self._raft
        level = self._level_without_consent()
        if level <= self._coming:
            return
        log = map(raft.entry_at, range(raft.log_start.index + 1, raft.last_index + 1))
        self._was_written_to = raft.log_start.index > 0 or any(map(_has_writes, log))
        if not self._was_written_to:
            date_ms = self.dates.majority_date(raft.configuration, now)
            if date_ms is None:  # no key has a time to live yet
                date_ms = self.dates.date_of(raft.me, now)
            self._replica.set_level(LevelChange(level, date_ms), now)

    def _level_without_consent(self) -> int:
        """Returns the latest level that keeps out no node that has served.

        When the first leader of a cluster begins, no node has served yet, and those that have not
        connected by then do not count. Later, one that does not answer may be of an earlier
        release, whatever it announced before.
        """
        raft = self._raft
        begins = raft.commit_index == 0 and raft.entry_at(1).term == raft.current_term
        if not begins and not all(
            follower.is_in_touch and follower.match_index > 0
            for follower in raft.followers.values()
        ):
            return 1
        known = [self.latest_of(member.id) for member in raft.configuration.members]
        return min(level for level in known if level is not None)

    def raise_to_latest(self, now: int, *, leader_address: str | None) -> bool:
        """Raises the level of the cluster to the latest one that a member knows.

        Args:
            now: the present time.
            leader_address: where clients reach the leader, if it is known.

        Returns:
            Whether there was anything to raise.

        Raises:
            CommandError: this node does not lead, a member does not know that level or was not
                heard, or the members' clocks differ.
        """
        if not self._raft.is_leader:
            raise CommandError(leader_address or "no leader is known", code="NOTLEADER")
        known = {
            member.id: self.latest_of(member.id) or 0 for member in self._raft.configuration.members
        }
        latest = max(known.values())
        if latest <= self.present:
            return False
        behind = [node for node, level in known.items() if level < latest]
        if behind:
            raise CommandError(
                f"member {', '.join(map(str, behind))} does not know level {latest} yet, or was "
                "not heard since this node started: install the latest release there first"
            )
        date_ms = self.dates.majority_date(self._raft.configuration, now)
        if date_ms is None:
            raise CommandError(
                "the clocks of the members differ by more than 2 s: set them first, and restart "
                "the nodes that had a wrong one"
            )
        self._replica.set_level(LevelChange(latest, date_ms), now)
        return True
