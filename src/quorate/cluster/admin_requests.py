"""Rejects admin requests (an operator's commands to the leader) that arrive too late.

A network can deliver a request long after its sender has retried it or exited. So the leader's
status contains a *stamp*, a string that identifies the leader's state and the current time. The
sender includes that stamp in the request. The leader executes the request only in the state that
the sender has seen: in the same term, with the same members, and soon afterwards.

A request without a stamp is executed whenever it arrives.
"""

from quorate.kv.errors import RefusedError
from quorate.protocol.status import MemberStatus, NodeInfo, NodeStatus
from quorate.raft.server_state import ServerState

STAMP_TTL_US = 10_000_000
TEMPORARY_CODES = frozenset({"NOTLEADER", "OUTDATED", "TRYAGAIN"})
"""Error codes after which the request may be accepted shortly afterwards, with a new stamp."""


def not_leader_error(leader_address: str | None) -> RefusedError:
    return RefusedError(leader_address or "no leader is known", code="NOTLEADER")


def request_conditions(leader: NodeStatus, member: MemberStatus | None = None) -> list[str]:
    """Returns the arguments that tie a request to the leader's status and to the affected member.

    The list is empty if the status is not a leader's, because only a leader issues stamps.
    """
    if not leader.order_stamp:
        return []
    data = ["DATA", member.data_id] if member is not None and member.data_id else []
    return [*data, "STAMP", leader.order_stamp]


class RequestStamps:
    """Issues and checks the stamps of one node."""

    def __init__(self, raft: ServerState, info: NodeInfo) -> None:
        self._raft = raft
        self._info = info

    def issue(self) -> str:
        """Returns a stamp; an empty one if this node does not lead."""
        return f"{self._state}/{self._info.read_monotonic_us()}" if self._raft.is_leader else ""

    def checked(self, arguments: list[bytes]) -> list[bytes]:
        """Returns a request without its stamp.

        Raises:
            RefusedError: this node leads, and the stamp is not valid any more.
        """
        if len(arguments) < 4 or arguments[-2].upper() != b"STAMP":
            return arguments
        if self._raft.is_leader:  # a follower rejects the request anyway, and names the leader
            self._check(arguments[-1])
        return arguments[:-2]

    def _check(self, stamp: bytes) -> None:
        state, _, issued = stamp.rpartition(b"/")
        if not issued.isdigit() or len(issued) > 20:
            raise RefusedError("bad stamp: take order_stamp from the leader's QUORATE.STATUS")
        # Only one process leads a term, so if the state matches, `issued` is from our own clock.
        if state != self._state.encode():
            reason = "the leader or the members have changed since the order was given"
        elif self._info.read_monotonic_us() - int(issued) > STAMP_TTL_US:
            reason = f"the order was given more than {STAMP_TTL_US // 1_000_000} s ago"
        else:
            return
        raise RefusedError(f"not executed: {reason}", code="OUTDATED")

    @property
    def _state(self) -> str:
        """The state that a stamp is tied to. The data id excludes other clusters at our address."""
        return f"{self._info.data_id}/{self._raft.current_term}/{self._raft.membership.index}"
