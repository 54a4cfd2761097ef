"""Tracks the cluster's feature level, and raises it.

The feature level defines the meaning of every log entry (`wire.announcement`). Nodes that do not
support the current level are rejected, so the level is raised only by an operator, or after a grace
period (`admin.automatic_raise`). A cluster that was never written to raises its level at once, if
this does not lock out a node that has already served.

Draft (unreleased) levels are for new clusters: a released level is never raised to a draft.
"""

from collections.abc import Iterable, Sequence

from quorate.cluster.admin_requests import not_leader_error
from quorate.cluster.wall_clocks import CLOCKS_DIFFER, WallClocks
from quorate.codec.batch import Submission, decode_batch
from quorate.kv.errors import RefusedError
from quorate.kv.reads import Query
from quorate.protocol.replies import Reply
from quorate.raft.configuration import NodeId
from quorate.raft.entry import Entry, EntryKind
from quorate.raft.server_state import ServerState
from quorate.replica.records import LevelChange
from quorate.replica.replica import Replica
from quorate.replica.replicated_state import check_level, decode_level
from quorate.wire.announcement import Levels


def was_written_to(raft: ServerState) -> bool:
    """Whether clients may have written: the log holds a command, or has been compacted."""
    log = map(raft.entry_at, range(1, raft.last_index + 1))
    return raft.log_start.index > 0 or any(map(has_writes, log))


def has_writes(entry: Entry) -> bool:
    """Whether an entry contains commands. Nodes also write entries just to open sessions."""
    return entry.kind is EntryKind.DATA and any(
        isinstance(operation, Submission) and operation.commands
        for operation in decode_batch(entry.data)
    )


class ClusterLevel:
    """Raises the level of a cluster.

    Args:
        log: the entries in the log at startup.
        date_ms: this machine's Unix time at `now`.

    Raises:
        UnknownLevelError: the log sets another draft of a level that this node knows.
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
        """The feature levels that this node knows."""
        self.is_latest = False
        """Whether the latest of `levels` is in force, so that nothing changes any more."""
        self.started_at = now
        self.dates = WallClocks(replica)
        self.dates.read(replica.raft.me, date_ms, now)
        self._announced: dict[NodeId, Levels] = {replica.raft.me: levels}
        self._was_written_to = False
        self._last_change = (0, 1)  # index and level of the last entry that sets the level
        self._last_seen = replica.raft.last_index
        self._note_changes(log)
        # Check now: the other nodes reject this one, so the entry may never be applied.
        for change in [decode_level(entry.data) for entry in log if entry.kind is EntryKind.LEVEL]:
            if change.level <= levels.highest:
                check_level(change.level, change.draft, latest=levels.highest)

    @property
    def present(self) -> int:
        """The level in force."""
        return self._replica.state.level

    @property
    def offered(self) -> int:
        """The latest level that this node offers; see `latest_of`."""
        return self._offered_with(self.levels)

    @property
    def for_clients(self) -> int:
        """The feature level used to parse client commands.

        A node that has just started has not applied its log yet, but must not reject commands that
        the cluster supports. Like all commands, they wait until the node has caught up. A new
        cluster has no level until its first leader sets one in the second log entry.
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
        """Returns the Unix time on which a majority agrees, or else this node's own."""
        majority_date = self.dates.majority_date(now)
        return self.dates.own_clock_ms(now) if majority_date is None else majority_date

    def announced(self, node: NodeId, levels: Levels) -> None:
        """Records the levels that another node knows."""
        self._announced[node] = levels

    def latest_of(self, node: NodeId) -> int | None:
        """Returns the latest level that a member offers; None if it has not announced any.

        A draft level counts only if the cluster already uses it.
        """
        levels = self._announced.get(node)
        return None if levels is None else self._offered_with(levels)

    def _offered_with(self, levels: Levels) -> int:
        return levels.highest if levels.highest <= self._coming else levels.offered

    def begin_turn(self, now: int) -> None:
        """Raises the level of a cluster that was never written to, and scans new entries."""
        if self.is_latest:
            return
        self.is_latest = self.present == self.levels.highest
        raft = self._raft
        if (
            raft.is_leader
            and not self._was_written_to
            and self._coming < self._target_level(self.levels)
        ):
            self._raise_if_unused(now)
        first_new = max(self._last_seen, raft.log_start.index) + 1
        self._note_changes(map(raft.entry_at, range(first_new, raft.last_index + 1)))
        self._last_seen = raft.last_index

    def _note_changes(self, entries: Iterable[Entry]) -> None:
        for entry in entries:
            if entry.kind is EntryKind.LEVEL:
                self._last_change = (entry.index, decode_level(entry.data).level)

    def _target_level(self, levels: Levels) -> int:
        """Returns the latest level that an unused cluster may take, given one member's levels."""
        shared = self.levels.latest_shared(levels)
        return shared if self._coming == 1 else min(shared, levels.offered)

    def _raise_if_unused(self, now: int) -> None:
        level = self._automatic_level()
        if level <= self._coming:
            return
        self._was_written_to = was_written_to(self._raft)
        if not self._was_written_to:
            # Any clock will do, because no key has a time to live yet.
            self._replica.set_level(LevelChange(level, self.date_ms(now)), now)

    def _automatic_level(self) -> int:
        """Returns the latest level that does not lock out any node that has served.

        When a cluster's first leader takes office, no node has served yet, so nodes that have not
        connected are ignored. Later, a node that does not answer may be running an earlier release,
        whatever it announced before.
        """
        raft = self._raft
        begins = raft.commit_index == 0 and raft.entry_at(1).term == raft.current_term
        if not begins and not all(
            follower.is_in_touch and follower.match_index > 0
            for follower in raft.followers.values()
        ):
            return 1
        known = [self._announced.get(member.id) for member in raft.configuration.members]
        return min(self._target_level(levels) for levels in known if levels is not None)

    def raise_to_latest(self, now: int, *, leader_address: str | None) -> bool:
        """Raises the level to the latest one that a member offers; False if that is in force.

        Raises:
            RefusedError: this node does not lead, a member does not offer that level or has not
                announced its levels, or the members' clocks differ.
        """
        if not self._raft.is_leader:
            raise not_leader_error(leader_address)
        known = {
            member.id: self.latest_of(member.id) or 0 for member in self._raft.configuration.members
        }
        latest = max(known.values())
        if latest <= self.present:
            return False
        if behind := ", ".join(str(node) for node, level in known.items() if level < latest):
            raise RefusedError(
                f"member {behind} does not know level {latest} yet, or was not heard since this "
                "node started: install the latest release there first"
            )
        date_ms = self.dates.majority_date(now)
        if date_ms is None:
            raise RefusedError(CLOCKS_DIFFER)
        self._replica.set_level(LevelChange(latest, date_ms), now)
        return True
