"""What a server remembers only while it is a follower or a candidate.

A leader's state is in `leader`. Each role's state is in that role's object, so that for instance a
leader without votes or a follower with a `next_index` cannot exist.
"""

from quorate.raft.configuration import NodeId


class Follower:
    """Follows a leader, or waits for one.

    Attributes:
        election_deadline: when it stands for election unless it hears from a leader.
        leader: the leader of the current term, once known.
        heard_leader_at: when the leader last sent AppendEntries, in microseconds.
    """

    def __init__(self, *, election_deadline: int, leader: NodeId | None = None) -> None:
        self.election_deadline = election_deadline
        self.leader = leader
        self.heard_leader_at: int | None = None


class PreCandidate:
    """Asks whether it would win, without raising its term (dissertation §9.6).

    Attributes:
        election_deadline: when it asks again if there is no result.
        is_first: whether this is its first attempt since it followed a leader.
        request_ids: the id of the request sent to each server.
        votes: the servers that would vote for it, itself included.
    """

    def __init__(self, *, election_deadline: int, is_first: bool) -> None:
        self.election_deadline = election_deadline
        self.is_first = is_first
        self.request_ids: dict[NodeId, int] = {}
        self.votes: set[NodeId] = set()


class Candidate:
    """Asks for votes in its own new term (Raft §5.2). Fields as in `PreCandidate`.

    Its own vote counts, and the requests are sent, only when term and vote are durable. Otherwise
    it could win a term twice: before a crash, and after a crash that forgot the term.

    Attributes:
        is_transfer: whether the previous leader has told it to stand.
    """

    def __init__(self, *, election_deadline: int, is_transfer: bool) -> None:
        self.election_deadline = election_deadline
        self.is_transfer = is_transfer
        self.request_ids: dict[NodeId, int] = {}
        self.votes: set[NodeId] = set()
