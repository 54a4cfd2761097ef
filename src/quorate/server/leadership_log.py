"""Logs changes of the leader, as a node sees them."""

import logging

from quorate.raft.configuration import NodeId
from quorate.raft.server_state import ServerState

log = logging.getLogger("quorate")


class LeadershipLog:
    """Logs the leader whenever it has changed."""

    def __init__(self, raft: ServerState) -> None:
        self._raft = raft
        self._me = raft.me
        self._logged_term = raft.current_term
        self._logged_leader: NodeId | None = None

    def note(self) -> None:
        """Logs what has changed since the last call."""
        term, leader = self._raft.current_term, self._raft.leader
        if leader == self._logged_leader and (leader is None or term == self._logged_term):
            return
        if self._logged_leader == self._me:
            log.warning("node %d lost the leadership of term %d", self._me, self._logged_term)
        if leader == self._me:
            log.info("node %d became leader of term %d", self._me, term)
        elif leader is not None:
            log.info("node %d follows node %d, the leader of term %d", self._me, leader, term)
        elif self._logged_leader != self._me:
            log.info("node %d hears no leader any more", self._me)
        self._logged_term, self._logged_leader = term, leader
