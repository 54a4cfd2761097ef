"""Linearizable reads without writing to the log: ReadIndex (dissertation §6.4).

A leader may serve a read at its commit index when a majority has confirmed, *after the read
arrived*, that it still leads. All waiting reads share one round of confirmations. A round is
identified by the id of the first request that may confirm it. Ids only grow, and that request is
sent after the round began, so a follower that answers that request or a later one still followed
this leader after the reads arrived. An answer to an earlier request proves nothing for the round.

A follower's own `ReadIndex` request can also serve as confirmation. If that follower and the leader
together form a majority, the read needs no round (`Raft._receive_read_index`).
"""

from quorate.raft.records import Read, RemoteRead


class ReadRounds:
    """The reads that wait at a leader: those of the current round, and those of the next."""

    def __init__(self) -> None:
        self._waiting: list[Read] = []
        self._round: list[Read] = []
        self.read_index = 0
        """The index at which the reads of the current round are served."""
        self.first_id = 0
        """The first request whose answer confirms the current round."""
        self.ask_all_at: int | None = None
        """When to ask all followers instead of just a majority; None once they were asked."""

    @property
    def has_reads(self) -> bool:
        """Whether any read waits, in this round or for the next."""
        return bool(self._round or self._waiting)

    @property
    def is_under_way(self) -> bool:
        """Whether a round waits for its majority."""
        return bool(self._round)

    def add(self, read: Read) -> None:
        """Adds a read to the next round.

        A follower that asks again has dropped its earlier request. So only its newest request is
        kept, and the number of requests is bounded by the number of servers, even if no round
        succeeds for a long time.
        """
        if type(read) is RemoteRead:
            self._waiting = [
                other
                for other in self._waiting
                if not (isinstance(other, RemoteRead) and other.origin == read.origin)
            ]
        self._waiting.append(read)

    def begin(self, *, read_index: int, first_id: int, ask_all_at: int) -> None:
        """Begins a round for all waiting reads, unless one is in progress.

        Args:
            read_index: the result of `Leader.read_index`, which covers an entry of its own term.
            first_id: the id of the leader's next request.
            ask_all_at: when to ask more servers than a majority needs.
        """
        if self._round or not self._waiting:
            return
        self._round, self._waiting = self._waiting, []
        self.read_index = read_index
        self.first_id = first_id
        self.ask_all_at = ask_all_at

    def take_asking_all(self, now: int) -> bool:
        """Whether to ask all servers now; True once in each round."""
        if self.ask_all_at is None or now < self.ask_all_at:
            return False
        self.ask_all_at = None
        return True

    def take_confirmed(self, acknowledged_id: int) -> list[Read]:
        """Returns the reads of the round, if a majority has answered this or a later request."""
        if acknowledged_id < self.first_id:
            return []
        confirmed, self._round = self._round, []
        return confirmed

    def abandon(self) -> list[Read]:
        """Returns all unconfirmed reads, because this server no longer leads."""
        return self._round + self._waiting
