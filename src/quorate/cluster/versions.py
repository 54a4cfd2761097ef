"""Sets the version of a user's replicated class, and raises it once all members are upgraded.

The leader sets a version by writing the class's *declaration* to the log: a description of its
attributes, commands and types. Each node checks its own class against the declaration
(`replica.state_machine`). No node submits a command before it has applied the first declaration, so
this check precedes every command.

A new cluster starts at the lowest version among the members that answer. Only a node that runs that
version knows the exact declaration, so a leader with a later version transfers leadership.

A later version is declared when every member announces exactly that version and answers the leader.
Until then, any node can go back to the earlier release of its application. The leader also waits
while the state contains a value that cannot be stored, because new fields could not be reset.
"""

from collections.abc import Sequence
from typing import Any, cast

from quorate.cluster.levels import has_writes
from quorate.protocol.status import MachineStatus
from quorate.raft.configuration import NodeId
from quorate.raft.entry import Entry, EntryKind
from quorate.replica.replica import Replica
from quorate.replica.state_machine import IncompatibleClassError, OwnVersion, VersionedMachine
from quorate.wire.announcement import MachineVersion

REJOIN_WAIT_US = 30_000_000
"""How long a member's removal delays a new version: rejoining is a removal, then an addition."""
RECHECK_US = 1_000_000
"""The minimum pause between two checks of a state that cannot be stored."""
_RECHECK_FACTOR = 20
"""A check blocks commands, so the pause is also at least this multiple of the check's duration."""


class ClusterVersion:
    """Tracks the versions of the members, and declares a version while this node leads.

    Raises:
        IncompatibleClassError: this node's class does not fit the entries in `log` at startup.
    """

    def __init__(
        self, replica: Replica[Any, Any], own: OwnVersion, *, log: Sequence[Entry]
    ) -> None:
        self._replica = replica
        self._raft = replica.raft
        self._own = own
        self._announced: dict[NodeId, MachineVersion | None] = {self._raft.me: own.announced}
        self._declared_at = (0, 0)  # term and index
        self._obstacle = ""
        self._checked_index = 0
        self._check_began_at: int | None = None  # until the end of the check is noted
        self._next_check_at = 0
        self._configuration = self._raft.configuration
        self._removed_at: dict[NodeId, int] = {}  # only members that have not come back
        # Check now: without a majority, the entries would not be applied for a long time.
        is_declared = self._raft.snapshot.index > 0
        for entry in log:
            if entry.kind is EntryKind.VERSION:
                own.check(entry.data)
                is_declared = True
            elif not is_declared and has_writes(entry):
                raise IncompatibleClassError(
                    "the data belongs to a key/value server or a `ReplicatedMachine`, not to the "
                    f"class {own.announced.name}: give this node a directory of its own"
                )

    @property
    def present(self) -> int:
        """The version in force; 0 until this node has applied the first declaration."""
        return cast("VersionedMachine", self._replica.state.machine).declared_version

    def announced(self, node: NodeId, machine: MachineVersion | None) -> None:
        """Records the version of another node's class."""
        self._announced[node] = machine

    def advance(self, now: int) -> None:
        """Declares this node's version if it leads, and the cluster is ready for that version."""
        raft, present = self._raft, self.present
        if present >= self._own.announced.version:
            return
        if self._check_began_at is not None and not self._replica.tasks.is_busy:
            pause_us = max(RECHECK_US, _RECHECK_FACTOR * (now - self._check_began_at))
            self._check_began_at, self._next_check_at = None, now + pause_us
        if raft.configuration is not self._configuration:
            self._note_configuration(now)  # followers too: one may lead before the member is back
        if not raft.is_leader:
            return
        term, state = raft.current_term, self._replica.state
        if (state.last_applied_term, state.last_applied) < max((term, 0), self._declared_at):
            return  # the log may hold a declaration
        if present == 0 and (older := self._older_follower()) is not None:
            self._replica.transfer_leadership(older, now)
            return
        is_ready = present == 0 or (
            not self._awaits_rejoin(now) and self._do_all_members_agree() and self._check_state(now)
        )
        if is_ready and self._replica.declare(self._own.declaration, now):
            self._declared_at = term, raft.last_index

    def _check_state(self, now: int) -> bool:
        """Starts a check if one is due; returns whether the current state allows a new version."""
        tasks, state = self._replica.tasks, self._replica.state
        if (
            self._checked_index != state.last_applied
            and now >= self._next_check_at
            and tasks.may_read
        ):
            tasks.read(self._find_obstacle, now)
            self._next_check_at = now + RECHECK_US
            self._check_began_at = now if tasks.is_busy else None
        return self._checked_index == state.last_applied and not self._obstacle

    def _find_obstacle(self) -> None:
        state = self._replica.state
        self._obstacle = cast("VersionedMachine", state.machine).find_obstacle()
        self._checked_index = state.last_applied

    def _note_configuration(self, now: int) -> None:
        for member in self._configuration.members:
            self._removed_at[member.id] = now
        self._configuration = self._raft.configuration
        for member in self._configuration.members:
            self._removed_at.pop(member.id, None)

    def _awaits_rejoin(self, now: int) -> bool:
        return any(now < at + REJOIN_WAIT_US for at in self._removed_at.values())

    def _older_follower(self) -> NodeId | None:
        """Returns a voter that is in touch and has an earlier version than this node, if any."""
        raft, own = self._raft, self._own.announced.version
        for node, follower in raft.followers.items():
            is_older = (self.latest_of(node) or own) < own
            if is_older and follower.is_in_touch and raft.configuration.is_voter(node):
                return node
        return None

    def _do_all_members_agree(self) -> bool:
        # A member that does not answer may have been downgraded since it announced its version. A
        # new leader initially treats every follower as in touch, so `is_in_touch` is not enough.
        followers = self._raft.followers.values()
        return all(each.is_in_touch and each.match_index > 0 for each in followers) and all(
            self._announced.get(member.id) == self._own.announced
            for member in self._raft.configuration.members
        )

    def latest_of(self, node: NodeId) -> int | None:
        """Returns the version of a member's class; None if it has not announced any."""
        machine = self._announced.get(node)
        return None if machine is None else machine.version

    def status(self) -> MachineStatus:
        """Describes the class and its versions."""
        own = self._own.announced
        others = (self._announced.get(member.id) for member in self._raft.configuration.members)
        guard = self._replica.guard
        failed_at = None if guard is None else guard.undecided
        return MachineStatus(
            name=own.name,
            version=self.present,
            latest_version=own.version,
            is_ambiguous=any(
                each and each.version == own.version and each != own for each in others
            ),
            obstacle=self._obstacle if self._raft.is_leader and self.present < own.version else "",
            failed_at=str(failed_at or ""),
        )
