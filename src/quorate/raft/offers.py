"""The rule by which a follower commits an entry before its leader does.

With three voters, the leader and one follower are a majority. Once the leader's own copy of an
entry is durable, it sends that follower a `CommitOffer`. The follower commits the entry when its
own copy is durable too, which is one round trip before the leader's commit index could reach it.

This is safe, because the follower only applies the rule in `commitment` earlier, to the same two
durable copies. No clock is involved.

1. The follower commits only at an entry of the offer's term, and only during that term. So the two
   logs match up to that entry (§5.3), and no entry of an earlier term is counted (§5.4.2).
2. The leader offers only while its configuration is committed. A later configuration follows the
   offered entries in the log, so a server that is elected under it has those entries.
3. The leader cannot know whether an offer was used. So no read index is lower than its highest
   offer. A later leader reads only after its first commit, which covers all used offers.

By the third rule, a read may wait for an entry that is not committed yet. So the leader offers only
what is about to be committed anyway: nothing large, and nothing to a follower that lags. If the
leader is replaced, the new log may never reach such a read index, and the read needs another one.
The caller must request it (`replica.reads`), so there are no offers before `Raft.allow_offers`.
"""

from typing import Final

from quorate.raft.configuration import NodeId
from quorate.raft.persistence import Persistence

MAX_OFFERED_BYTES: Final = 256 * 1024
"""A follower gets no offer if it has yet to acknowledge more than this."""
MAX_OFFERED_AGE_MS: Final = 100
"""A follower gets no offer if it has yet to acknowledge an entry that is older than this."""
SLOW_WRITE_US: Final = 10_000
"""A disk is slow if its log writes take longer than this on average."""
_LONGEST_WRITE_US: Final = 4 * SLOW_WRITE_US
"""A longer write counts as this long, so that one outlier does not make a disk slow for long."""
_AVERAGED_WRITES: Final = 8


class Offers:
    """The offers that one server makes or gets.

    Attributes:
        are_allowed: whether the caller can handle offers.
    """

    def __init__(self, me: NodeId, persistence: Persistence) -> None:
        self.are_allowed = False
        self._me = me
        self._persistence = persistence
        self._log = persistence.log
        self._term = 0  # of the newest offer that this server got, like the next one
        self._index = 0
        self._write_began_at: int | None = None
        self._write_us = 0  # a moving average

    def are_possible_with(self, peer: NodeId, commit_index: int) -> bool:
        """Whether this server and another can commit by offers, if one of them leads."""
        if not self.are_allowed or self._log.configuration_index > commit_index:
            return False
        configuration = self._log.configuration
        voters = configuration.voter_ids
        return configuration.majority == 2 and self._me in voters and peer in voters

    # ------------------------------------------------------------------ on the leader

    def may_offer(self, index: int, *, match_index: int, time_ms: int) -> bool:
        """Whether the entries up to `index` suit a follower that has acknowledged `match_index`."""
        log, first = self._log, match_index + 1
        return (
            log.first_index <= first <= index <= self._persistence.durable_index
            and log.term_at(index) == self._persistence.current_term
            and not log.has_more_than(MAX_OFFERED_BYTES, first=first, last=index)
            and time_ms - log.slice(first, first)[0].time_ms <= MAX_OFFERED_AGE_MS
        )

    # ------------------------------------------------------------------ on a follower

    def receive(self, *, term: int, index: int) -> None:
        """Keeps an offer, unless a newer one has overtaken it."""
        if term > self._term or (term == self._term and index > self._index):
            self._term, self._index = term, index

    def advanced_commit_index(self, commit_index: int) -> int:
        """Returns a voter's new commit index, never less than the current one."""
        index = min(self._index, self._persistence.durable_index)
        if (
            index > commit_index
            and self._log.term_at(index) == self._term == self._persistence.current_term
            and self._log.configuration_index <= index
        ):
            return index
        return commit_index

    def write_began(self, now: int) -> None:
        self._write_began_at = now

    def write_ended(self, now: int) -> None:
        if self._write_began_at is not None:
            took_us = min(now - self._write_began_at, _LONGEST_WRITE_US)
            self._write_us += (took_us - self._write_us) // _AVERAGED_WRITES
            self._write_began_at = None

    def is_disk_slow(self, now: int) -> bool:
        """Whether the log's writes are slow, or the one in flight is stuck."""
        waited_us = 0 if self._write_began_at is None else now - self._write_began_at
        return self._write_us > SLOW_WRITE_US or waited_us > _LONGEST_WRITE_US
