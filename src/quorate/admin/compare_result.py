"""Derives the result of `quorate compare` from the nodes' statuses.

In a comparison *round*, each member computes a digest of its data at the same log index. This
module tracks the round's progress, and reports which members differ from the majority. A class
may need two rounds, of which the second spares a member that was found equal (`replica.rounds`).
"""

from collections import Counter
from collections.abc import Sequence

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.protocol.status import ADOPTION_ADVICE, NodeStatus
from quorate.replica.rounds import RoundState

_SILENT, _BEHIND, _CUT_OFF, _SPARED = "silent", "behind", "cut off", "spared"
_TEXTS = {
    _SILENT: "it does not answer",
    _BEHIND: "it has not applied the round's entry yet",
    _CUT_OFF: "it has no leader",
    RoundState.COMPUTING: "it is still computing its digest",
    RoundState.SNAPSHOTTING: "it is taking a snapshot",
    RoundState.LEFT_OUT: "it was taking a snapshot, or serving as the leader",
    RoundState.MISSED: "it was restarted, or got a snapshot from the leader",
}
_PROGRESSING = {_BEHIND, RoundState.COMPUTING, RoundState.SNAPSHOTTING, RoundState.LEFT_OUT}
_SHOWN_DIGITS = 16


class RoundResult:
    """Tracks the latest comparison round that started after the given leader status."""

    def __init__(self, leader: NodeStatus) -> None:
        self.has_begun = False
        """Whether there is such a round, or the leader has proposed one."""
        self._after = leader.last_index
        self._members = leader.members
        self._index = 0
        self._statuses: dict[int, NodeStatus] = {}

    def update(self, statuses: Sequence[NodeStatus], leader: NodeStatus | None) -> None:
        if leader is not None:
            self._members = leader.members
        self._statuses = {
            status.id: status
            for status in statuses
            for member in self._members
            if member.id == status.id and member.data_id in {"", status.data_id}
        }
        known = [status.comparison for status in self._statuses.values()]
        rounds = [each.round_index for each in known if each.round_index > self._after]
        self._index = max([self._index, *rounds])
        self.has_begun = any(
            index > self._after for index in (self._index, *(each.proposed_index for each in known))
        )

    @property
    def is_progressing(self) -> bool:
        """Whether a node is still working towards its digest."""
        return any(self._state(member.id) in _PROGRESSING for member in self._members)

    @property
    def is_final(self) -> bool:
        """Whether all members have a digest, and all outvoted members are quarantined."""
        return self._compared == len(self._members) and self._quarantined.issuperset(self._outvoted)

    def lines(self) -> list[str]:
        """Returns a line for each member."""
        return [f"node {member.id}: {self._describe(member.id)}" for member in self._members]

    def conclusion(self) -> str:
        """Returns the final line of output if all members hold the same data.

        Raises:
            CommandFailure: the members differ, or some were not compared.
        """
        digests = self._digests
        if any(
            each.quarantine and each.quarantine.awaits_adoption for each in self._statuses.values()
        ):
            raise CommandFailure(f"replicas differ: {ADOPTION_ADVICE}")
        if wrong := sorted({*self._outvoted, *self._quarantined}):
            commands = " and ".join(f"`quorate member heal {node}`" for node in wrong)
            raise CommandFailure(f"replicas differ: find out why, then run {commands}")
        if len(set(digests.values())) > 1:
            raise CommandFailure(
                "replicas differ, and no majority tells which side is right: see `quorate explain`"
            )
        if self._compared < len(self._members):
            raise CommandFailure(
                f"only {self._compared} of {len(self._members)} members have a digest: see "
                "`quorate explain`, then run the command again, if need be with a longer --timeout",
                ExitStatus.UNAVAILABLE,
            )
        return f"all {self._compared} members have equal contents at index {self._index}"

    @property
    def _compared(self) -> int:
        return sum(self._state(each.id) in {RoundState.DONE, _SPARED} for each in self._members)

    @property
    def _digests(self) -> dict[int, str]:
        return {
            node: status.comparison.digest
            for node, status in self._statuses.items()
            if status.comparison.round_index == self._index > 0 and status.comparison.digest
        }

    @property
    def _quarantined(self) -> set[int]:
        return {node for node, status in self._statuses.items() if status.quarantine}

    @property
    def _outvoted(self) -> list[int]:
        digests = self._digests
        voters = [member.id for member in self._members if member.votes]
        serving = {digests[node] for node in voters if node in digests.keys() - self._quarantined}
        for digest, votes in Counter(digests[node] for node in voters if node in digests).items():
            if 2 * votes > len(voters) and digest in serving:  # the nodes use this rule too
                return [node for node in digests if digests[node] != digest]
        return []

    def _state(self, node: int) -> str:
        status = self._statuses.get(node)
        if status is None:
            return _SILENT
        if self._index and status.comparison.round_index == self._index:
            return status.comparison.round_state
        if self._index and status.last_applied >= self._index:
            if status.comparison.round_index <= self._after or not status.comparison.digest:
                return RoundState.MISSED
            digests = [*self._digests.values()]  # alone, a digest proves nothing
            return _SPARED if len(digests) > 1 and len(set(digests)) == 1 else _BEHIND
        return _CUT_OFF if status.leader is None else _BEHIND

    def _describe(self, node: int) -> str:
        digest = self._digests.get(node)
        if (state := self._state(node)) == _SPARED:
            text = f"found equal at index {self._statuses[node].comparison.round_index}"
        elif digest is None:
            text = f"not compared: {_TEXTS.get(state, state)}"
        else:
            text = f"digest {digest[:_SHOWN_DIGITS]}"
            text += ", differs from the majority" * (node in self._outvoted)
        return f"{text}, quarantined" if node in self._quarantined else text
