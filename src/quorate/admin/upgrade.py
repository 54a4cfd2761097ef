"""Chooses the next step of a rolling upgrade, and decides whether that step is safe now.

Problems that a node can detect by itself come from its findings: `prevents_restart` applies to the
node that will be stopped, and `prevents_failover` to the others.

Replication lag needs a separate check. Findings report a lagging member only after a delay, and a
restart could happen within that delay. A single survey of the statuses is not enough either,
because under steady writes a follower is always a few entries behind. So two surveys are compared:
by the `later` one, each voter must have the entries that the leader had at the `earlier` one.
"""

import math
from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

import msgspec

from quorate.admin.errors import CommandFailure
from quorate.admin.survey import Survey, best_informed, is_status_of
from quorate.client.connection.ask import leader_among
from quorate.compilation import HOW_TO_COMPILE
from quorate.node.findings.catalogue import SharedFinding, findings_of, summarize
from quorate.protocol.status import FindingStatus, MemberStatus, NodeStatus
from quorate.wire.announcement import (
    Levels,
    describe_rules,
    describe_too_old,
    is_too_old,
    release_numbers,
)

CATCH_UP_S = 2.0
"""A voter has caught up if it gets all entries that the leader has within this time."""
_EXPLAIN = "run `quorate explain` to find out why"
Step = Literal["restart", "raise-level", "done", "other-release"]


class Release(NamedTuple):
    """The target of the upgrade: the release of this program."""

    version: str
    levels: Levels
    build: str


class MemberReport(msgspec.Struct, frozen=True, kw_only=True):
    """One member, as `quorate upgrade --check` lists it."""

    id: int
    role: str
    """`leader`, `voter` or `learner`."""
    client_address: str
    version: str | None
    """This field and the next two are None if the member did not answer."""
    latest_level: int | None
    release: str | None
    """`earlier`, `this` or `later`, compared with this program."""
    state: str
    """`ready`, or a description of the member's problem."""


class UpgradeVerdict(msgspec.Struct, frozen=True, kw_only=True):
    """The answer of `quorate upgrade --check`."""

    is_safe: bool
    step: Step | None
    """The next step; None if that depends on a member that does not answer. With `other-release`,
    this program cannot upgrade the cluster."""
    node: int | None
    """The member to restart, if that is the step."""
    obstacles: list[str]
    """Why the step is not safe."""
    notes: list[str]
    """Information that the operator needs before taking the step."""
    warnings: list[str]
    """Drawbacks of the step that do not make it unsafe."""
    findings: list[str]
    """Other problems, which do not block the step."""
    level: int | None
    """The cluster's feature level; None if no node has answered."""
    members: list[MemberReport]


class _MemberState(NamedTuple):
    """A member of the cluster at the later survey."""

    member: MemberStatus
    """The member as seen by the leader or, without a leader, by the best-informed node."""
    status: NodeStatus | None
    """The member's own status, or None if it did not answer."""
    problem: str
    """A short reason why the cluster cannot rely on this member; empty if it is healthy."""


def judge(
    earlier: Survey, later: Survey, release: Release, node: int | None = None
) -> UpgradeVerdict:
    """Checks the next upgrade step or, if `node` is given, its restart regardless of release.

    Raises:
        CommandFailure: the leader knows no member `node`.
    """
    leader = leader_among(later.statuses)
    states = _member_states(earlier, later)
    if node is not None and leader is not None and all(s.member.id != node for s in states):
        numbers = ", ".join(str(state.member.id) for state in states)
        raise CommandFailure(f"there is no member {node}: give --node one of {numbers}")
    members = [_report(state, leader, release) for state in states]
    # A node that has just started has not read the level yet.
    level = max((state.status.level for state in states if state.status), default=None)
    step: Step | None = None
    notes = []
    found = _other_draft(states, release) or _too_old(members, release)
    if found := found or _wrong_release(level, members if node is None else [], release):
        step, node = "other-release", None
    elif (node := node or _next_node(members)) is not None:
        step, found = "restart", _obstacles(earlier, later, node)
        notes = _notes_on_restart(members, node)
    else:
        offered = offered_level(members)
        if members and all(member.release == "this" for member in members):
            step = "done" if level == offered else "raise-level"
        found = _obstacles(earlier, later, None) or _unconfirmed(states, later, offered)
    blocking, others = _sort_findings(states, node)
    found = list(dict.fromkeys([*found, *blocking]))
    return UpgradeVerdict(
        is_safe=not found,
        step=step,
        node=node,
        obstacles=found,
        notes=notes,
        warnings=_slower_builds(states, node, release),
        findings=others,
        level=level,
        members=members,
    )


def offered_level(members: Sequence[MemberReport]) -> int:
    """Returns the latest level that any member offers. A draft level counts only if active."""
    return max((member.latest_level or 1 for member in members), default=1)


def _report(state: _MemberState, leader: NodeStatus | None, release: Release) -> MemberReport:
    member, status = state.member, state.status
    role = "voter" if member.votes else "learner"
    is_old = status is not None and is_too_old(status.version, own=release.version)
    return MemberReport(
        id=member.id,
        role="leader" if leader is not None and leader.id == member.id else role,
        client_address=member.client_address,
        version=None if status is None else status.version,
        latest_level=None if status is None else status.latest_level,
        release=None if status is None else _compare(status, release),
        state="is too old" if is_old else state.problem or "ready",
    )


def _compare(status: NodeStatus, release: Release) -> str:
    """Compares the feature level and its draft first, because many commits share a version."""
    known = status.draft_level or status.latest_level
    its = (known, status.draft or math.inf, release_numbers(status.version))
    own = (
        release.levels.highest,
        release.levels.draft or math.inf,
        release_numbers(release.version),
    )
    if its == own:
        return "this"
    return "earlier" if its < own else "later"


def _too_old(members: Sequence[MemberReport], release: Release) -> list[str]:
    return [
        describe_too_old(member.id, member.version, own=release.version)
        for member in members
        if member.version is not None and is_too_old(member.version, own=release.version)
    ]


def _wrong_release(
    level: int | None, members: Sequence[MemberReport], release: Release
) -> list[str]:
    levels = release.levels
    if level is not None and not levels.lowest <= level <= levels.highest:
        remedy = (
            "install a later one" if level > levels.highest else "upgrade to an earlier one first"
        )
        problem = f"cannot open the data of a cluster of level {level}"
        return [f"this release knows {levels}, and {problem}: {remedy}"]
    return [
        f"node {member.id} has a later release than this program: run the check with that release, "
        "or use --node if you are downgrading"
        for member in members
        if member.release == "later"
    ]


def _other_draft(states: Sequence[_MemberState], release: Release) -> list[str]:
    for status in (state.status for state in states if state.status):
        level = status.level
        draft = status.draft if level == status.draft_level else 0
        own = release.levels.draft_of(level)
        if draft != own and level <= release.levels.highest:
            obstacle = (
                f"this release knows {describe_rules(level, own)}, and cannot open the data of a "
                f"cluster with {describe_rules(level, draft)}: move the keys to a new cluster with "
                "`quorate export` of the cluster's release and `quorate import`"
            )
            return [obstacle]
    return []


def _next_node(members: Sequence[MemberReport]) -> int | None:
    """Chooses the next node to restart: the leader last, so that the leader changes only once.

    A voter with a problem comes first, because no other voter can be stopped meanwhile.
    """
    waiting = [member for member in members if member.release == "earlier"]
    waiting.sort(key=lambda m: (m.role == "leader", m.state == "ready", m.role == "learner"))
    return waiting[0].id if waiting else None


def _notes_on_restart(members: Sequence[MemberReport], node: int) -> list[str]:
    voters = {member.id: member for member in members if member.role != "learner"}
    if node not in voters:
        return []
    if len(voters) <= 2:
        count = "one voter" if len(voters) == 1 else "two voters"
        return [f"With only {count}, the cluster pauses until node {node} runs again."]
    if voters[node].role == "leader":
        return [f"Node {node} leads: stop it with SIGTERM, so that it hands its leadership over."]
    return []


def _slower_builds(states: Sequence[_MemberState], node: int | None, release: Release) -> list[str]:
    """Warns if this program would replace the compiled core of the node that is restarted."""
    return [
        f"node {node} is compiled, and this installation is interpreted, which is two to five "
        f"times slower. Before you start the node with it: {HOW_TO_COMPILE}"
        for member, status, _ in states
        if member.id == node and status and status.build == "compiled" != release.build
    ]


def _unconfirmed(states: Sequence[_MemberState], seen: Survey, level: int) -> list[str]:
    """Lists the members, including learners, that have not offered this level to the leader."""
    found = []
    for state in states:
        if state.problem:
            found.append(_describe_problem(state, seen))
        elif state.member.latest_level != level:
            found.append(f"the leader has not heard yet which level node {state.member.id} knows")
    return found


# --------------------------------------------------------------------- whether the step is safe


def same_leader(earlier: Survey, later: Survey) -> bool:
    """Whether both surveys found the same leader in the same term."""
    was, present = leader_among(earlier.statuses), leader_among(later.statuses)
    return was is not None and present is not None and was.term == present.term


def _member_states(earlier: Survey, later: Survey) -> list[_MemberState]:
    """Describes all members, in the order of their ids."""
    leader = leader_among(later.statuses)
    members = best_informed(later.statuses).members if later.statuses else ()
    goal = leader_among(earlier.statuses) if same_leader(earlier, later) else None
    states = []
    for member in sorted(members, key=lambda member: member.id):
        status = next((each for each in later.statuses if is_status_of(member, each)), None)
        if status is not None:
            problem = _problem_of(member, status, leader, goal)
        elif any(each.id == member.id for each in later.statuses):
            problem = "has lost its data"
        else:
            problem = "does not answer"
        states.append(_MemberState(member, status, problem))
    return states


def _problem_of(
    member: MemberStatus, status: NodeStatus, leader: NodeStatus | None, goal: NodeStatus | None
) -> str:
    if finding := _against_failover(status):
        return f"reports {finding.name}"
    if status.snapshot_receiving is not None or status.snapshot_restoring is not None:
        return "is loading a snapshot"
    if leader is None:
        return "has no leader"
    is_following = member.is_in_touch and (status.leader, status.term) == (leader.id, leader.term)
    if status is not leader and not is_following:
        return "is not in touch with the leader"
    return "" if goal is None else _lag(member, status, goal)


def _lag(member: MemberStatus, status: NodeStatus, goal: NodeStatus) -> str:
    """Says why a member lacks entries that the leader had at the earlier survey, if it does."""
    if status.id != goal.id:
        if (member.match_index or 0) < goal.last_index:
            return "is catching up"
    elif status.durable_index < goal.last_index:
        # While all followers are up, a leader can commit without its own disk.
        return "is waiting for its disk"
    return "is catching up" if status.last_applied < goal.commit_index else ""


def _obstacles(earlier: Survey, later: Survey, stopped: int | None) -> list[str]:
    """Lists the reasons not to take the next step. `stopped` is the member it stops, if any.

    All other voters must be healthy, even if a majority would remain without one of them. Otherwise
    a script would move on to the next node before the previous one has come back.
    """
    if not later.statuses:
        return ["none of these nodes answers: start them, or correct --servers"]
    leader, goal = leader_among(later.statuses), leader_among(earlier.statuses)
    if leader is None:
        return [f"no leader answers: {_EXPLAIN}"]
    if goal is None or not same_leader(earlier, later):
        return [f"node {leader.id} has only just become the leader"]
    states = _member_states(earlier, later)
    needed = [state for state in states if state.member.votes and state.member.id != stopped]
    found = [_describe_problem(state, later) for state in needed if state.problem]
    if leader.commit_index < goal.last_index:
        found.append(f"the leader has not committed its entry {goal.last_index}: {_EXPLAIN}")
    found += _changes_under_way(leader)
    if stopped == leader.id:
        found += _broken_links(needed)
    return found


def _sort_findings(
    states: Sequence[_MemberState], stopped: int | None
) -> tuple[list[str], list[str]]:
    """Returns the members' findings that block the next step, and the other ones."""
    blocking = []
    others: dict[int, list[FindingStatus]] = {}
    for member, status, _ in states:
        for finding in findings_of(status) if status else ():
            if finding.prevents_restart if member.id == stopped else finding.prevents_failover:
                blocking.append(SharedFinding(finding, (member.id,)).line)
            else:
                others.setdefault(member.id, []).append(finding)
    return blocking, [each.line for each in summarize(others)]


def _against_failover(status: NodeStatus) -> FindingStatus | None:
    return next((each for each in findings_of(status) if each.prevents_failover), None)


def _describe_problem(state: _MemberState, seen: Survey) -> str:
    """Says what is wrong with a member, and what to do."""
    member = state.member
    text = f"node {member.id} {state.problem}"
    if state.status is not None:
        if finding := _against_failover(state.status):
            return SharedFinding(finding, (member.id,)).line
        return text if member.is_in_touch is not False else f"{text}: {_EXPLAIN}"
    reason = seen.errors.get(member.client_address)
    if reason is None:
        return f"{text}: {_EXPLAIN}"
    return (
        f"{text} ({reason.text}): start it, or check the network; if it is lost for ever, run "
        f"`quorate member remove {member.id}`"
    )


def _changes_under_way(leader: NodeStatus) -> Iterator[str]:
    if not leader.configuration_is_committed:
        yield "a change of members is under way"
    for member in leader.members:
        if member.is_promoting:
            yield f"node {member.id} is becoming a voter: wait for that, or remove it"
    if leader.is_transferring:
        yield f"node {leader.id} is handing its leadership over"
    in_touch = {member.id for member in leader.members if member.is_in_touch}
    for sent in leader.snapshots_sending:
        if sent.to in in_touch:  # the transfer to a node that is down may never end
            yield f"the leader is sending a snapshot to node {sent.to}"


def _broken_links(voters: list[_MemberState]) -> Iterator[str]:
    """Reports broken links between followers, which matter only when they must elect a leader."""
    working = {s.member.id: s.status for s in voters if s.status is not None and not s.problem}
    for node, status in working.items():
        for link in status.links:
            if link.to in working and not link.is_up:
                yield f"node {node} cannot reach node {link.to} for an election: {link.trouble}"
