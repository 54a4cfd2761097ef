"""The calls on one collection, and the check that their replies are consistent.

Members are numbers, and each is added once. A call without a reply may take effect at any later
time, or never.
"""

from collections.abc import Iterator
from typing import Literal

import msgspec

from quorate.testing.simulator.errors import HistoryError

_NEVER = 2**63

Action = Literal["add", "pop", "expire", "read"]


class CollectionCall(msgspec.Struct):
    """One call.

    Attributes:
        action: a read returns all members.
        begun: when it was sent.
        members: the members that it names; for a pop or a read, the members in its reply.
        count: the most members that a pop takes.
        ended: when it was acknowledged.
        is_refused: whether it is known to have no effect.
    """

    action: Action
    begun: int
    members: list[int] = []
    count: int = 0
    ended: int = _NEVER
    is_refused: bool = False


class CollectionHistory:
    """The calls on one key, in the order in which they began."""

    def __init__(self, key: str) -> None:
        self.key = key
        self.calls: list[CollectionCall] = []

    def _calls(self, action: Action) -> Iterator[CollectionCall]:
        return (call for call in self.calls if call.action == action and not call.is_refused)

    def check(self, *, is_queue: bool) -> None:
        """Raises `HistoryError` if a member is invented, lost, popped twice, or back again."""
        adds = {member: call for call in self._calls("add") for member in call.members}
        pops: dict[int, CollectionCall] = {}
        for call in (*self._calls("pop"), *self._calls("read")):
            self._require(len({*call.members}) == len(call.members), "a member is repeated", call)
            for member in call.members:
                is_added = member in adds and adds[member].begun < call.ended
                self._require(is_added, f"{member} was never added", call)
                if call.action == "pop":
                    is_first = pops.setdefault(member, call) is call
                    self._require(is_first, f"{member} was popped twice", call)
            if is_queue:
                self._check_order(call, adds)
        gone_at = {member: call.ended for member, call in pops.items()}
        for read in self._calls("read"):
            if read.ended == _NEVER:
                continue
            for member in read.members:
                self._require(read.begun < gone_at.get(member, _NEVER), f"{member} is back", read)
            added = {member for member, call in adds.items() if call.ended <= read.begun}
            missing = added.difference(read.members)
            self._check_missing(read, missing)
            for member in missing:
                gone_at[member] = min(read.ended, gone_at.get(member, _NEVER))

    def _check_missing(self, read: CollectionCall, missing: set[int]) -> None:
        removals = [*self._calls("pop"), *self._calls("expire")]
        removals = [call for call in removals if call.begun < read.ended]
        lost = missing.difference(*(call.members for call in removals))
        unanswered = sum(call.count for call in removals if call.ended == _NEVER)
        self._require(len(lost) <= unanswered, f"members are lost among {sorted(lost)}", read)

    def _check_order(self, call: CollectionCall, adds: dict[int, CollectionCall]) -> None:
        latest, before = 0, None
        for member in call.members:
            add = adds[member]
            follows = before is None or adds[before] is not add or member == before + 1
            self._require(follows and add.ended > latest, f"{member} was overtaken", call)
            latest, before = max(latest, add.begun), member

    def _require(self, holds: object, problem: str, call: CollectionCall) -> None:
        if not holds:
            raise HistoryError(f"{self.key}: {problem}, by the {call.action} at {call.begun} us")
