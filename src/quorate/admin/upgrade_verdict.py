"""Chooses the next step of an upgrade, and says whether it is safe now."""

import math
import re
from collections.abc import Sequence
from typing import Literal, NamedTuple

import msgspec

from quorate.admin.errors import CommandFailure
from quorate.admin.survey import Survey
from quorate.admin.upgrade_obstacles import (
    MemberState,
    describe_problem,
    member_states,
    obstacles,
    sort_findings,
)
from quorate.client.connection.ask import leader_among
from quorate.protocol.status import NodeStatus
from quorate.wire.announcement import Levels, describe_rules

Step = Literal["restart", "raise-level", "done", "other-release"]


class Release(NamedTuple):
    """The target of the upgrade: the release of this program."""

    version: str
    levels: Levels


class MemberReport(msgspec.Struct, frozen=True, kw_only=True):
    """One member, as `quorate upgrade --check` lists it.

    Attributes:
        id: the member's id.
        role: `leader`, `voter` or `learner`.
        client_address: where clients reach it.
        version: the version of its release; None if it has not answered.
        latest_level: the latest feature level that it offers; None if it has not answered.
        release: `earlier`, `this` or `later`, compared with this program; None without an answer.
        state: `ready`, or what is wrong with it.
    """

    id: int
    role: str
    client_address: str
    version: str | None
    latest_level: int | None
    release: str | None
    state: str


class UpgradeVerdict(msgspec.Struct, frozen=True, kw_only=True):
    """The answer of `quorate upgrade --check`.

    Attributes:
        is_safe: whether the step may be taken now.
        step: the next step; None if that depends on a member that does not answer. With
            `other-release`, this program cannot upgrade the cluster.
        node: the member to restart, if that is the step.
        obstacles: why the step is not safe.
        notes: what to know before the step.
        findings: what else is wrong, but does not block the step.
        level: the cluster's feature level; None if no node has answered.
        members: all members, in the order of their ids.
    """

    is_safe: bool
    step: Step | None
    node: int | None
    obstacles: list[str]
    notes: list[str]
    findings: list[str]
    level: int | None
    members: list[MemberReport]


def judge(
    earlier: Survey, later: Survey, release: Release, node: int | None = None
) -> UpgradeVerdict:
    """Judges the next step, or the restart of one member.

    Args:
        earlier: a survey from shortly before `later`.
        later: the present state.
        release: the target of the upgrade.
        node: the member to restart, whatever release it has; None to choose the step.

    Raises:
        CommandFailure: the leader knows no member `node`.
    """
    leader = leader_among(later.statuses)
    states = member_states(earlier, later)
    if node is not None and leader is not None and all(s.member.id != node for s in states):
        numbers = ", ".join(str(state.member.id) for state in states)
        raise CommandFailure(f"there is no member {node}: give --node one of {numbers}")
    members = [_report(state, leader, release) for state in states]
    # A node that has just started has not read the level yet.
    level = max((state.status.level for state in states if state.status), default=None)
    step: Step | None = None
    notes = []
    found = _other_draft(states, release)
    if found := found or _wrong_release(level, members if node is None else [], release):
        step, node = "other-release", None
    elif (node := node or _next_node(members)) is not None:
        step, found = "restart", obstacles(earlier, later, node)
        notes = _notes_on_restart(members, node)
    else:
        offered = offered_level(members)
        if members and all(member.release == "this" for member in members):
            step = "done" if level == offered else "raise-level"
        found = obstacles(earlier, later, None) or _unconfirmed(states, later, offered)
    blocking, others = sort_findings(states, node)
    found = list(dict.fromkeys([*found, *blocking]))
    return UpgradeVerdict(
        is_safe=not found,
        step=step,
        node=node,
        obstacles=found,
        notes=notes,
        findings=others,
        level=level,
        members=members,
    )


def offered_level(members: Sequence[MemberReport]) -> int:
    """Returns the latest level that a member offers: a draft only if it is in force."""
    return max((member.latest_level or 1 for member in members), default=1)


def _report(state: MemberState, leader: NodeStatus | None, release: Release) -> MemberReport:
    member, status = state.member, state.status
    role = "voter" if member.votes else "learner"
    return MemberReport(
        id=member.id,
        role="leader" if leader is not None and leader.id == member.id else role,
        client_address=member.client_address,
        version=None if status is None else status.version,
        latest_level=None if status is None else status.latest_level,
        release=None if status is None else _compare(status, release),
        state=state.problem or "ready",
    )


def _compare(status: NodeStatus, release: Release) -> str:
    """Compares the feature level and its draft first, because many commits share a version."""
    known = status.draft_level or status.latest_level
    its = (known, status.draft or math.inf, _numbers(status.version))
    own = (release.levels.highest, release.levels.draft or math.inf, _numbers(release.version))
    if its == own:
        return "this"
    return "earlier" if its < own else "later"


def _numbers(version: str) -> list[int]:
    """Returns major, minor and patch of a semantic version."""
    return [int(number) for number in re.findall(r"[0-9]{1,9}", version)[:3]]


def _wrong_release(
    level: int | None, members: Sequence[MemberReport], release: Release
) -> list[str]:
    levels = release.levels
    if level is not None and not levels.lowest <= level <= levels.highest:
        remedy = "install a later one" if level > levels.highest else "take an earlier one first"
        problem = f"cannot open the data of a cluster of level {level}"
        return [f"this release knows {levels}, and {problem}: {remedy}"]
    return [
        f"node {member.id} has a later release than this program: run the check with that release, "
        "or ask with --node if you are going back"
        for member in members
        if member.release == "later"
    ]


def _other_draft(states: Sequence[MemberState], release: Release) -> list[str]:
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


def _unconfirmed(states: Sequence[MemberState], seen: Survey, level: int) -> list[str]:
    """Lists the members, learners included, from which the leader has no offer of the level."""
    found = []
    for state in states:
        if state.problem:
            found.append(describe_problem(state, seen))
        elif state.member.latest_level != level:
            found.append(f"the leader has not heard yet which level node {state.member.id} knows")
    return found
