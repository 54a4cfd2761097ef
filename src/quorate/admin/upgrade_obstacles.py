"""Finds out from two surveys of a cluster why it would be unsafe to stop a node now.

One survey cannot show whether a follower keeps up: under steady writes it always lacks a few
entries. So each voter has to have what the leader had at an earlier survey.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from quorate.admin.survey import Survey, best_informed, is_status_of
from quorate.client.connection.ask import leader_among
from quorate.node.findings.catalogue import SharedFinding, findings_of, summarize
from quorate.protocol.status import FindingStatus, MemberStatus, NodeStatus

_EXPLAIN = "run `quorate explain` to find out why"


class MemberState(NamedTuple):
    """A member of the cluster at the later survey.

    Attributes:
        member: the leader's record of it; without a leader, that of the best informed node.
        status: its own answer; None if there is none.
        problem: why the cluster cannot rely on it, in a few words; empty if it can.
    """

    member: MemberStatus
    status: NodeStatus | None
    problem: str


def same_leader(earlier: Survey, later: Survey) -> bool:
    """Whether one node has led in one term at both surveys."""
    was, present = leader_among(earlier.statuses), leader_among(later.statuses)
    return was is not None and present is not None and was.term == present.term


def member_states(earlier: Survey, later: Survey) -> list[MemberState]:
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
        states.append(MemberState(member, status, problem))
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
    elif status.durable_index is not None and status.durable_index < goal.last_index:
        return "is waiting for its disk"  # a leader commits without it while all followers run
    return "is catching up" if status.last_applied < goal.commit_index else ""


def obstacles(earlier: Survey, later: Survey, stopped: int | None) -> list[str]:
    """Lists the reasons not to take the next step.

    Every voter but the stopped one is needed, even where a majority would remain without it: else
    a script would go on to the next node although the last one has not come back.

    Args:
        earlier: a survey from shortly before `later`.
        later: the present state.
        stopped: the member that is to be stopped; None if the step stops none.
    """
    if not later.statuses:
        return ["none of these nodes answers: start them, or correct --servers"]
    leader, goal = leader_among(later.statuses), leader_among(earlier.statuses)
    if leader is None:
        return [f"no leader answers: {_EXPLAIN}"]
    if goal is None or not same_leader(earlier, later):
        return [f"node {leader.id} has only just become the leader"]
    states = member_states(earlier, later)
    needed = [state for state in states if state.member.votes and state.member.id != stopped]
    found = [describe_problem(state, later) for state in needed if state.problem]
    if leader.commit_index < goal.last_index:
        found.append(f"the leader has not committed its entry {goal.last_index}: {_EXPLAIN}")
    found += _changes_under_way(leader)
    if stopped == leader.id:
        found += _broken_links(needed)
    return found


def sort_findings(
    states: Sequence[MemberState], stopped: int | None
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


def describe_problem(state: MemberState, seen: Survey) -> str:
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
        f"{text} ({reason}): start it, or check the network; if it is lost for ever, run `quorate "
        f"member remove {member.id}`"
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


def _broken_links(voters: list[MemberState]) -> Iterator[str]:
    """Followers need no connection to each other, until they have to elect a leader."""
    working = {s.member.id: s.status for s in voters if s.status is not None and not s.problem}
    for node, status in working.items():
        for link in status.links:
            if link.to in working and not link.is_up:
                yield f"node {node} cannot reach node {link.to} for an election: {link.trouble}"
