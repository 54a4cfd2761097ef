"""Moves leadership back to the members that an operator prefers (`QUORATE.MEMBER PREFER`).

Elections ignore the preference, so it never delays an election. Instead, a leader that is not
preferred checks the preferred members periodically. It transfers leadership to a member that has
passed every check throughout a waiting period, called the member's *wait*.

**No flapping.** Each transfer attempt doubles that member's wait, regardless of why its leadership
later ends or never starts. The attempt is written to the log right before the transfer, so the
successor has the entry and later leaders know the count. The count is reset once the member has led
a single term for as long as the longest wait, or hands over for a class's snapshot or digest.

**Suspensions.** The preference is suspended after a manual transfer to another member, while
members run different releases (an upgrade restarts the leader last), and while replicas differ
(healing copies the leader's data).

Members are identified by node id, because rejoining or healing removes a member and adds it again.
A restored or recovered cluster has different members, and starts without a preference.
"""

import msgspec
from msgspec.structs import replace

from quorate.cluster.comparison import Comparer
from quorate.kv.errors import RefusedError
from quorate.node.findings.definition import format_duration
from quorate.node.monitoring.overview import Overview
from quorate.node.turn import NodePart, NodeParts
from quorate.protocol.levels import Since
from quorate.protocol.status import PreferenceStatus
from quorate.raft.configuration import NodeId
from quorate.wire.peer_hello import Hello

MAX_DOUBLINGS = 7
SUSPENSION_WAITS = 120
"""A manual transfer suspends the preference for this multiple of the initial wait: one hour."""
CHECK_ELECTION_TIMEOUTS = 4
"""Election timeouts between checks: enough for a healthy member to apply an entry and report it."""


class LeaderPreference(msgspec.Struct, frozen=True, array_like=True):
    """The data of a `PREFERENCE` entry, which is empty if no member is preferred."""

    attempts: dict[NodeId, int] = {}
    """The number of transfers attempted to each preferred member."""
    suspended_until_ms: int = 0
    """The cluster time at which the suspension after a manual transfer ends."""


_decode = msgspec.msgpack.Decoder(LeaderPreference).decode


def decode_preference(data: bytes) -> LeaderPreference:
    return _decode(data) if data else LeaderPreference()


class PreferredLeader(NodePart):
    """Enforces the preference from a timer, which runs only on a leader with a preference set."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._replica = parts.replica
        self._raft = parts.replica.raft
        self._other_releases: set[NodeId] = set()
        self._proposed = (0, LeaderPreference())  # the term and value of our last proposal
        self._checked_term = 0
        self._leads_since = 0
        self._applied_at_check = 0
        self._healthy_since: dict[NodeId, int] = {}
        parts.get(Overview).describe_preference = self._status
        self.sleep()

    # ------------------------------------------------------------------ admin requests

    def prefer(self, nodes: list[NodeId], now: int) -> None:
        """Replaces the preference, with its attempts and suspension, or raises `RefusedError`."""
        configuration = self._raft.configuration
        for node in nodes:
            if configuration.member(node) is None:
                raise RefusedError(f"there is no member {node}: see `quorate member list`")
            if not configuration.is_voter(node):
                raise RefusedError(
                    f"node {node} is a learner, so it cannot lead: run `quorate member promote "
                    f"{node}` first"
                )
        self._check_is_current()
        if self._replica.state.level < Since.PREFERRED_LEADER:
            raise RefusedError(
                f"a preferred leader needs level {Since.PREFERRED_LEADER}, and this cluster has an "
                "earlier one: see `quorate upgrade`"
            )
        wanted = LeaderPreference(dict.fromkeys(sorted(nodes), 0))
        if wanted != self._latest and not self._propose(wanted, now):
            raise RefusedError("not now: leadership is being handed over", code="TRYAGAIN")

    def suspend_for(self, successor: NodeId | None, now: int) -> None:
        """Suspends the preference before a manual transfer to a member that is not preferred.

        `successor` is None if this node remains the leader. May raise `RefusedError`.
        """
        preference = self._latest
        if preference.attempts and (successor or self._raft.me) not in preference.attempts:
            self._check_is_current()
            until_ms = self._raft.time_ms(now) + SUSPENSION_WAITS * self._wait_us(0) // 1000
            self._propose(replace(preference, suspended_until_ms=until_ms), now)

    def excuse(self, now: int) -> None:
        """Resets this leader's count before a transfer that is no sign of bad health."""
        if self._is_current and self._latest.attempts.get(self._raft.me):
            self._log_attempts(self._raft.me, 0, now)

    def _check_is_current(self) -> None:
        if not self._is_current:
            raise RefusedError("not now: the leader is still applying its log", code="TRYAGAIN")

    @property
    def _is_current(self) -> bool:
        """Whether this node leads, and has applied all preferences of earlier leaders."""
        raft = self._raft
        return raft.is_leader and self._replica.state.last_applied_term == raft.current_term

    @property
    def _latest(self) -> LeaderPreference:
        term, proposed = self._proposed
        is_own = term == self._raft.current_term
        return proposed if is_own else decode_preference(self._replica.state.preference)

    def _propose(self, preference: LeaderPreference, now: int) -> bool:
        data = msgspec.msgpack.encode(preference) if preference.attempts else b""
        is_proposed = self._replica.set_preference(data, now)
        if is_proposed:
            self._proposed = (self._raft.current_term, preference)
            self._healthy_since.clear()
        return is_proposed

    # ------------------------------------------------------------------ checks

    def peer_announced(self, hello: Hello, _date_ms: int, _now: int) -> None:
        parts = self.parts
        self._healthy_since.pop(hello.sender, None)  # a restart may fit between two checks
        if (
            hello.release == parts.info.version
            and hello.levels.highest == parts.settings.levels.highest
            and hello.machine == parts.service.announced
        ):
            self._other_releases.discard(hello.sender)
        else:
            self._other_releases.add(hello.sender)

    def schedule_check(self, now: int) -> None:
        """Sets the timer if this node leads. Called at intervals while there is a preference."""
        if self.timer_at is None and self._raft.is_leader:
            timeout_us = self.parts.settings.raft.election_timeout_us
            self.set_timer(now + CHECK_ELECTION_TIMEOUTS * timeout_us)

    def on_timer(self, _number: int, now: int) -> None:
        if not self._is_current:
            return
        raft, preference = self._raft, self._latest
        if self._checked_term != raft.current_term:
            self._checked_term, self._leads_since = raft.current_term, now
            self._healthy_since.clear()
        if raft.me in preference.attempts:
            has_lasted = now >= self._leads_since + self._wait_us(MAX_DOUBLINGS)
            if has_lasted and preference.attempts[raft.me]:
                self._log_attempts(raft.me, 0, now)
        elif self._suspension(preference, now):
            self._healthy_since.clear()
        else:
            self._check_members(preference, now)
        self._applied_at_check = self._replica.state.last_applied

    def _check_members(self, preference: LeaderPreference, now: int) -> None:
        raft, attempts = self._raft, preference.attempts
        self._healthy_since = {
            node: self._healthy_since.get(node, now)
            for node, follower in raft.followers.items()
            if node in attempts
            and raft.configuration.is_voter(node)
            and follower.is_able
            and follower.applied_index >= self._applied_at_check
        }
        if raft.handles_large_entry or self._replica.state.is_entry_open:
            return  # the transfer might time out, through no fault of the member
        for node, since in self._healthy_since.items():
            if now >= since + self._wait_us(attempts[node]):
                if self._log_attempts(node, attempts[node] + 1, now):
                    self._replica.transfer_leadership(node, now)
                return

    def _log_attempts(self, node: NodeId, count: int, now: int) -> bool:
        latest = self._latest
        return self._propose(replace(latest, attempts=latest.attempts | {node: count}), now)

    def _wait_us(self, attempts: int) -> int:
        return self.parts.settings.preference_wait_us << min(attempts, MAX_DOUBLINGS)

    def _suspended_ms(self, preference: LeaderPreference, now: int) -> int:
        return max(0, preference.suspended_until_ms - self._raft.time_ms(now))

    def _suspension(self, preference: LeaderPreference, now: int) -> str:
        """Returns why the preference is suspended; empty if it is not."""
        if left_ms := self._suspended_ms(preference, now):
            return (
                f"suspended for another {format_duration(left_ms)} after a manual transfer; "
                f"`quorate member prefer {' '.join(map(str, preference.attempts))}` resumes it"
            )
        if any(member.id in self._other_releases for member in self._raft.configuration.members):
            return "suspended until all members run the same release"
        if self.parts.get(Comparer).knows_difference:
            return "suspended while replicas differ"
        return ""

    # ------------------------------------------------------------------ status

    def _status(self, now: int) -> PreferenceStatus | None:
        preference = decode_preference(self._replica.state.preference)
        attempts, raft = preference.attempts, self._raft
        if not attempts:
            return None
        obstacle = ""
        if raft.is_leader and raft.me not in attempts:
            obstacle = self._suspension(preference, now) or "; ".join(
                f"node {node} {self._describe(node, attempts[node], now)}" for node in attempts
            )
        suspended_ms = self._suspended_ms(preference, now) if raft.is_leader else 0
        return PreferenceStatus(tuple(attempts), tuple(attempts.values()), suspended_ms, obstacle)

    def _describe(self, node: NodeId, attempts: int, now: int) -> str:
        raft = self._raft
        follower = raft.followers.get(node)
        if follower is None:
            return "is no longer a member"
        if not raft.configuration.is_voter(node):
            return "is a learner"
        if not follower.is_in_touch:
            return "does not answer"
        if node not in self._healthy_since or self._checked_term != raft.current_term:
            return "has not been seen to keep up yet"
        left_us = max(0, self._healthy_since[node] + self._wait_us(attempts) - now)
        wait = f"has to stay healthy for another {format_duration(left_us // 1000)}"
        return f"{wait} (attempt {attempts + 1})" if attempts else wait
