"""What the contenders and observers of one lock have seen, and the checks of it.

All times are virtual times, not those of a client's clock. The checks know nothing of the lock's
keys. A semaphore is a lock with more places.
"""

from collections import Counter
from collections.abc import Callable
from itertools import permutations

import msgspec

from quorate.testing.simulator.checks.numbered_write import NEVER, NumberedWrite
from quorate.testing.simulator.errors import HistoryError


class RecordedClaim(msgspec.Struct, eq=False):
    """One attempt to acquire the lock, up to its release.

    Attributes:
        name: unique; in an election, the value of the leader.
        begun: when the attempt began.
        queued: when the contender learnt of its last arrival in the queue.
        granted: when it learnt that it holds the lock.
        token: the token that it got then.
        released: when its release was acknowledged.
    """

    name: str
    begun: int
    queued: int = NEVER
    granted: int = NEVER
    token: int = 0
    released: int = NEVER


class LockHistory:
    """The claims on one lock, and the writes that required it.

    Args:
        name: names the lock in errors.
        places: how many may hold it at a time.
    """

    def __init__(self, name: str, places: int) -> None:
        self.name = name
        self.places = places
        self._granted: list[RecordedClaim] = []
        self._believers: dict[RecordedClaim, Callable[[], bool]] = {}
        self._writes: dict[int, tuple[NumberedWrite, RecordedClaim]] = {}
        self._leaders: dict[int, str] = {}

    @property
    def tokens(self) -> list[int]:
        return [claim.token for claim in self._granted]

    def grant(self, claim: RecordedClaim, is_held: Callable[[], bool]) -> None:
        """Records a claim with its token. `is_held` asks its holder, even a paused or dead one."""
        self._granted.append(claim)
        self._believers[claim] = is_held
        self.observe(claim.name, claim.token)

    def observe(self, name: str, token: int) -> None:
        """Records that a holder or an observer was told that a claim has a token."""
        if (other := self._leaders.setdefault(token, name)) != name:
            raise HistoryError(f"{self.name}: {other} and {name} have one token, {token}")

    def add_write(self, write: NumberedWrite, claim: RecordedClaim) -> None:
        self._writes[write.number] = write, claim

    def believers(self) -> list[str]:
        """Returns the claims that their contenders consider held at this instant."""
        return [claim.name for claim, is_held in self._believers.items() if is_held()]

    def check(self, journal: list[int]) -> None:
        """Checks tokens, order and writes, or raises `HistoryError`.

        Args:
            journal: the numbers of the writes that have committed, in their order.
        """
        for first, second in permutations(self._granted, 2):
            if first.granted <= second.begun and first.token >= second.token:
                raise HistoryError(f"{self.name}: the token does not grow from {first} to {second}")
            if first.queued <= second.begun and first.token >= second.token:
                raise HistoryError(f"{self.name}: {first} was overtaken by {second}")
        times = Counter(journal)
        for number, (write, claim) in self._writes.items():
            if not int(write.ended < NEVER) <= times[number] <= int(not write.is_refused):
                raise HistoryError(f"{self.name}: {write} has committed {times[number]} times")
            if times[number] and self._lost_at(claim) <= write.begun:
                raise HistoryError(f"{self.name}: {write} has committed with a lost lock: {claim}")
        self._check_overlap([self._writes[number][1] for number in journal])

    def _lost_at(self, claim: RecordedClaim) -> int:
        """Returns a time at which a claim had certainly lost the lock."""
        later = [each.granted for each in self._granted if each.token > claim.token]
        return min([claim.released, *later]) if self.places == 1 else claim.released

    def _check_overlap(self, writers: list[RecordedClaim]) -> None:
        """A claim has held the lock from its first committed write to its last."""
        last_write = {claim: place for place, claim in enumerate(writers)}
        holders: list[RecordedClaim] = []
        for place, claim in enumerate(writers):
            holders = [each for each in holders if each is not claim and last_write[each] > place]
            holders.append(claim)
            if len(holders) > self.places:
                raise HistoryError(f"{self.name}: one of {holders} has written with a lost lock")
