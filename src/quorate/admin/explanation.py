"""Explains what is wrong with a cluster, from the statuses of its nodes.

Each node reports its own findings. This module adds only what no single node can know: why there is
no leader, which nodes are not members, and which cannot be reached from here.
"""

from collections.abc import Collection, Mapping, Sequence
from types import MappingProxyType

from quorate.admin.survey import NoStatus, best_informed, has_majority, is_status_of
from quorate.client.connection.ask import leader_among
from quorate.node.findings.catalogue import findings_of, summarize
from quorate.node.findings.cluster import member_subject
from quorate.node.findings.load import format_lag, lagging_members
from quorate.protocol.status import FindingStatus, MemberStatus, NodeStatus

_RECOVERY_ADVICE = (
    "if a majority of the voters is lost for ever, `quorate recover` makes a new cluster from the "
    "data of one survivor"
)
_NO_ERRORS: Mapping[str, NoStatus] = MappingProxyType({})


def explanation(
    statuses: Sequence[NodeStatus], errors: Mapping[str, NoStatus] = _NO_ERRORS
) -> tuple[list[str], bool]:
    """Returns the lines to print, and whether the cluster is serving requests.

    The cluster may be healthy even if this machine cannot reach all nodes, so what the nodes report
    about each other takes precedence.

    Args:
        errors: the reason why each node did not answer, by client address.
    """
    if not statuses:
        text = "none of these nodes answers: start them, check the network, or correct --servers"
        lines = [text, *(f"  {error.text}" for error in errors.values())]
        if any(error.is_silent and not error.is_port_closed for error in errors.values()):
            lines.append(
                "a node that is running but does not answer may be waiting for a disk that hangs"
            )
        return lines, False
    leader = leader_among(statuses)
    newest = best_informed(statuses)
    if not newest.members:
        text = (
            f"node {newest.id} is not a member of a cluster yet: run `quorate member add "
            f"{newest.client_address}`, with the addresses of the cluster's nodes as --servers"
        )
        return [text], False
    members = [s for s in statuses if any(is_status_of(member, s) for member in newest.members)]
    non_members = [status for status in statuses if status not in members]
    found = summarize({status.id: _findings_beside(leader, status) for status in members})
    answering = {status.id for status in members}
    running: set[int | None]
    follower = _follower_of_unreachable_leader(members, leader)
    if follower is not None:
        leads = f"node {follower.leader} leads term {follower.term}"
        lines = [f"{leads}, according to node {follower.id}", *(each.line for each in found)]
        running = {follower.leader, *(link.to for link in follower.links if link.is_up)}
        serves = True
    elif leader is not None and has_majority(leader):
        lines = [f"node {leader.id} leads term {leader.term}", *(each.line for each in found)]
        lines += [*_running_but_silent(leader, answering), *_activities(leader)]
        running = {leader.id, *(member.id for member in leader.members if member.is_in_touch)}
        may_serve = bool(running - answering) or any(map(_can_serve, members))
        serves = may_serve and not _has_stalled(leader)
    else:
        lines = _describe_outage(newest, members, non_members, leader, errors)
        lines += [each.line for each in found]
        return [*lines, *_unreachable_from_here(newest, errors, answering)], False
    lines += [
        f"node {status.id} sends its clients away until it has caught up"
        for status in members
        if status.obstacle in {"unconfirmed", "behind"}
        and _can_serve(status)  # else a finding says why
    ]
    lines += [_describe_non_member(status, newest) for status in non_members]
    lines += _unreachable_from_here(newest, errors, running)
    if len(lines) == 1 and follower is None:
        lines = [f"{lines[0]}: nothing is wrong"]
    return lines, serves


def _findings_beside(leader: NodeStatus | None, status: NodeStatus) -> list[FindingStatus]:
    """Returns a node's findings, except those that the leader's status supersedes or repeats."""
    members = leader.members if leader else ()
    needless = {
        ("member-unreachable", member_subject(member.id))
        for member in members
        if member.is_in_touch is False
    }
    if any(member.id == status.id and member.is_in_touch for member in members):
        needless.add(("no-leader", ""))  # it gave its status just before an election ended
    return [each for each in findings_of(status) if (each.name, each.subject) not in needless]


def _has_stalled(leader: NodeStatus) -> bool:
    return any(finding.name == "writes-stalled" for finding in findings_of(leader))


def _can_serve(status: NodeStatus) -> bool:
    return not any(finding.prevents_serving for finding in findings_of(status))


# --------------------------------------------------------------------- reachability


def _follower_of_unreachable_leader(
    members: Sequence[NodeStatus], leader: NodeStatus | None
) -> NodeStatus | None:
    """Returns a follower of the latest term's leader, if that leader did not answer us.

    Such a leader must be serving: a leader steps down when no majority answers it (dissertation
    §6.2), and a follower abandons a leader that is silent for an election timeout.
    """
    answered = {status.id for status in members}
    followers = [s for s in members if s.leader is not None and s.leader not in answered]
    latest = max(followers, key=lambda status: status.term, default=None)
    if latest is None or any(status.term > latest.term for status in members):
        return None
    return latest if leader is None or latest.term > leader.term else None


def _unreachable_from_here(
    newest: NodeStatus, errors: Mapping[str, NoStatus], running: Collection[int | None]
) -> list[str]:
    return [
        f"this machine cannot reach node {member.id}: {errors[member.client_address].text}"
        for member in newest.members
        if member.client_address in errors and member.id in running
    ]


# --------------------------------------------------------------------- with a leader


def _running_but_silent(leader: NodeStatus, answering: Collection[int]) -> list[str]:
    refused = {link.to for link in leader.links if link.is_refused}  # the refusal says what to do
    return [
        f"node {each.id} is running: check the network between node {leader.id} and node {each.id}"
        for each in leader.members
        if each.is_in_touch is False and each.id in answering and each.id not in refused
    ]


def _activities(leader: NodeStatus) -> list[str]:
    """Lists normal, temporary activities that should finish before a node is stopped."""
    lines = [
        f"node {member.id} is far behind, and catching up"
        for member in leader.members
        if member.is_in_touch and member.is_far_behind
    ]
    lines += [
        f"node {node} is {format_lag(lag_ms)} behind the leader in applying writes"
        for node, lag_ms in lagging_members(leader).items()
    ]
    if not leader.configuration_is_committed:
        lines.append("a change of members is in progress")
    if leader.is_transferring:
        lines.append(f"node {leader.id} is handing over its leadership: writes wait until then")
    return lines


# --------------------------------------------------------------------- without a leader


def _describe_outage(
    newest: NodeStatus,
    members: Sequence[NodeStatus],
    non_members: Sequence[NodeStatus],
    leader: NodeStatus | None,
    errors: Mapping[str, NoStatus],
) -> list[str]:
    voters = {member.id: member for member in newest.members if member.votes}
    answering = {status.id: status for status in members if status.id in voters}
    wiped = {s.id: s for s in non_members if s.id in voters and s.id not in answering}
    other_lines = [_describe_non_member(s, newest) for s in non_members if s.id not in wiped]
    # A voter that other nodes are connected to is running, even if this machine cannot reach it.
    running = {link.to for status in members for link in status.links if link.is_up} & voters.keys()
    running -= answering.keys() | wiped.keys()
    other_lines += [
        f"node {node} is connected to other nodes, but does not answer this machine "
        f"({error.text}): check its log to see whether its process or its disk hangs"
        for node in sorted(running)
        if (error := errors.get(voters[node].client_address)) and error.is_silent
    ]
    silent = [m for m in voters.values() if m.id not in {*answering, *wiped, *running}]
    needed = len(voters) // 2 + 1
    is_cut = any(_is_cut_off(member, members, errors) for member in silent)
    if leader is not None:
        lines = [f"node {leader.id} leads term {leader.term}, but a majority does not answer it"]
    elif len(answering) < needed and (is_cut or running):  # the other voters may have a leader
        lines = [f"no leader is known to node {', '.join(str(s.id) for s in members)}"]
    else:
        lines = ["there is no leader"]
    if len(answering) + len(running) < needed:
        lines.append(
            f"{needed} of the {len(voters)} voters are needed, but only "
            f"{len(answering) + len(running)} can be reached from this machine or from the nodes "
            "that answer"
        )
        lines += map(_describe_wiped_voter, wiped.values())
        lines += map(_describe_silent_voter, silent)
        lines.append(
            "the network may be partitioned, and the unreachable voters may still be serving: run "
            "`quorate explain` on their machines"
            if is_cut
            else _RECOVERY_ADVICE
        )
        return lines + other_lines
    if sum(not status.abstains for status in answering.values()) + len(running) < needed:
        return lines + _describe_abstentions(answering.values(), silent) + other_lines
    for status in wiped.values():
        lines.append(_describe_wiped_voter(status))
        lines.append(
            "  if that directory is lost, wait until there is a leader, then run `quorate member "
            f"rejoin {status.client_address}`"
        )
    best = max(answering.values() or members, key=lambda s: (s.last_term, s.last_index))
    for status in answering.values():
        lines += _why_it_cannot_lead(status, best)
    more = f", and {len(running)} more run" if running else ""
    summary = f"{len(answering)} of the {len(voters)} voters answer{more}"
    # Voters that run, but do not answer this machine, may reach a majority.
    if running or any(len(_reachable_from(s, voters)) >= needed for s in answering.values()):
        lines.append(f"{summary}: they may be electing a leader, so try again in a second")
    else:
        lines.append(
            f"{summary}, but none of them reaches a majority: check the network between the nodes, "
            "and the addresses that they have for each other (--peer)"
        )
    return lines + other_lines


def _describe_abstentions(
    voters: Collection[NodeStatus], silent: Sequence[MemberStatus]
) -> list[str]:
    """Says what to do if a majority answers, but too many of these nodes have no vote."""
    missing = list(map(_describe_silent_voter, silent))
    if not any(status.last_index for status in voters):
        waits = (
            "the nodes that answer have no data, and bootstrap the cluster only when all members "
            "reach each other"
        )
        return [waits, *missing]
    empty = [
        f"node {status.id} has no data, and does not vote before a leader has sent it some"
        for status in voters
        if status.abstains
    ]
    return [*empty, *missing, _RECOVERY_ADVICE]


def _describe_silent_voter(member: MemberStatus) -> str:
    address = member.client_address or member.peer_address
    return f"voter {member.id} at {address} cannot be reached: start it, or check the network"


def _reachable_from(status: NodeStatus, voters: Collection[int]) -> set[int]:
    """Returns the voters, except those that the node reports as unreachable."""
    return {*voters} - {link.to for link in status.links if not link.is_up}


def _is_cut_off(
    member: MemberStatus, members: Sequence[NodeStatus], errors: Mapping[str, NoStatus]
) -> bool:
    """Whether nothing answers at a member's addresses, which suggests a network partition.

    If the machine were up and only the node were down, connections would be refused.
    """
    links = [link for status in members for link in status.links if link.to == member.id]
    closed = [link.is_port_closed for link in links if not link.is_up]
    if member.client_address in errors:
        closed.append(errors[member.client_address].is_port_closed)
    return bool(closed) and not any(closed)


def _describe_non_member(status: NodeStatus, newest: NodeStatus) -> str:
    node = f"node {status.id} at {status.client_address}"
    if status.members:
        return f"{node} is no longer a member: stop it"
    if status.id in {member.id for member in newest.members}:
        return (
            f"{node} is not the member with that id: to replace the member with it, run `quorate "
            f"member rejoin {status.client_address}`; else start it with another --id"
        )
    return f"{node} is not a member yet: run `quorate member add {status.client_address}`"


def _describe_wiped_voter(status: NodeStatus) -> str:
    return (
        f"node {status.id} at {status.client_address} has lost its data and does not count as a "
        "voter: start it on its old data directory"
    )


def _why_it_cannot_lead(status: NodeStatus, best: NodeStatus) -> list[str]:
    lines = []
    own, longest = (status.last_term, status.last_index), (best.last_term, best.last_index)
    if own < longest:
        lines.append(
            f"node {status.id} cannot lead: its log ends with entry {own[1]} of term {own[0]}, the "
            f"log of node {best.id} with entry {longest[1]} of term {longest[0]}"
        )
    voters = {member.id for member in status.members if member.votes}
    if status.id not in voters:
        lines.append(f"node {status.id} cannot lead: it does not know yet that it is a voter")
    return lines
