"""Says from the statuses of nodes why there is no leader, or why writes do not commit."""

import errno
import os
from collections.abc import Collection, Iterator, Mapping, Sequence
from types import MappingProxyType

from quorate.node.durations import format_duration
from quorate.node.findings.catalogue import findings_of
from quorate.node.refusals import describe_refusals
from quorate.node.status import LinkStatus, MemberStatus, NodeStatus
from quorate.runtime.ask import leader_among
from quorate.runtime.expiry import expiry_warnings
from quorate.runtime.own_addresses import unreachable_reason

ARCHIVE_LAG_WARNING_MS = 60_000

_NO_TROUBLES: Mapping[str, str] = MappingProxyType({})


def explanation(
    statuses: Sequence[NodeStatus], troubles: Mapping[str, str] = _NO_TROUBLES
) -> tuple[list[str], bool]:
    """Returns the lines to print, and whether the cluster serves.

    The cluster may be healthy although this machine cannot reach all of its nodes. So what the
    nodes report about each other counts for more than what this machine can reach.

    Args:
        statuses: of the nodes that have answered.
        troubles: why the other nodes have not answered, by their client addresses.
    """
    if not statuses:
        text = "none of these nodes answers: start them, check the network, or correct --servers"
        return [text, *(f"  {trouble}" for trouble in troubles.values())], False
    leader = leader_among(statuses)
    # Both the list of members that a cluster starts with and the empty list of a node that has not
    # joined yet have index 0.
    newest = leader or max(statuses, key=lambda s: (len(s.members) > 0, s.configuration_index))
    if not newest.members:
        text = (
            f"node {newest.id} is not a member of a cluster yet: run `quorate member add "
            f"{newest.client_address}`, with the addresses of the cluster's nodes as --servers"
        )
        return [text], False
    members = [status for status in statuses if _is_member(status, newest)]
    non_members = [status for status in statuses if status not in members]
    running: set[int | None]
    follower = _follower_of_unreachable_leader(members, leader)
    if follower is not None:
        lines = _describe_unreachable_leader(follower)
        running = {follower.leader, *(link.to for link in follower.links if link.is_up)}
    elif leader is not None and _has_majority(leader):
        lines = _describe_leader(leader, answering={status.id for status in members})
        running = {leader.id, *(member.id for member in leader.members if member.is_in_touch)}
    else:
        lines = _describe_outage(newest, members, non_members, leader, troubles)
        running = {status.id for status in members}
        lines += [*_hidden_nodes(members, has_leader=False), *expiry_warnings(members)]
        return [*lines, *_unreachable_from_here(newest, troubles, running)], False
    lines += [*_hidden_nodes(members, has_leader=True), *_broken_links(members)]
    lines += [_describe_non_member(status, newest) for status in non_members]
    lines += _unreachable_from_here(newest, troubles, running)
    lines += [*expiry_warnings(members), *_archive_warnings(members)]
    lines += [f"node {s.id} {describe_refusals(each)}" for s in members for each in s.refusals]
    lines += [
        f"node {status.id}: {finding.cause}: {finding.action} [{finding.name}]"
        for status in members
        for finding in findings_of(status)
    ]
    if len(lines) == 1 and follower is None:
        lines = [f"{lines[0]}: nothing is wrong"]
    return lines, True


def _archive_warnings(members: Sequence[NodeStatus]) -> Iterator[str]:
    for status in members:
        archive = status.archive
        if archive is not None and archive.trouble:
            yield f"node {status.id} cannot archive: {archive.trouble}"
        elif archive is not None and archive.lag_ms > ARCHIVE_LAG_WARNING_MS:
            yield (
                f"the archive of node {status.id} lacks the last {format_duration(archive.lag_ms)}"
                f": unless a snapshot is being copied, {archive.location} is too slow or hangs"
            )


# --------------------------------------------------------------------- reachability


def _follower_of_unreachable_leader(
    members: Sequence[NodeStatus], leader: NodeStatus | None
) -> NodeStatus | None:
    """Returns a node that follows a leader of the latest term which has not answered here.

    Such a leader serves: it steps down when no majority answers it (dissertation §6.2), and a node
    stops following it after an election timeout of silence.
    """
    answered = {status.id for status in members}
    followers = [s for s in members if s.leader is not None and s.leader not in answered]
    latest = max(followers, key=lambda status: status.term, default=None)
    if latest is None or any(status.term > latest.term for status in members):
        return None
    return latest if leader is None or latest.term > leader.term else None


def _describe_unreachable_leader(follower: NodeStatus) -> list[str]:
    return [
        f"node {follower.leader} leads term {follower.term}, according to node {follower.id}",
        *(
            f"node {follower.id} cannot reach node {link.to}: {link.trouble}"
            for link in follower.links
            if not link.is_up
        ),
    ]


def _unreachable_from_here(
    newest: NodeStatus, troubles: Mapping[str, str], running: Collection[int | None]
) -> list[str]:
    return [
        f"this machine cannot reach node {member.id}: {troubles[member.client_address]}"
        for member in newest.members
        if member.client_address in troubles and member.id in running
    ]


def _hidden_nodes(members: Sequence[NodeStatus], *, has_leader: bool) -> list[str]:
    """Names nodes that listen only on addresses which no other machine can reach.

    While there is a leader, only nodes that others fail to reach are checked.
    """
    missed = {link.to for status in members for link in status.links if not link.is_up}
    lines = []
    for status in members:
        if status.id in missed or not has_leader:
            others = [member.peer_address for member in status.members if member.id != status.id]
            lines.append(unreachable_reason(status.id, status, others))
    return [line for line in lines if line]


def _broken_links(statuses: Sequence[NodeStatus]) -> list[str]:
    """Lists the broken connections of all nodes but the leader, which reports its own itself."""
    answered = {status.id for status in statuses}
    return [
        f"node {status.id} cannot reach node {link.to}, which answers this machine: {link.trouble}"
        for status in statuses
        if status.role != "leader"
        for link in status.links
        if not link.is_up and link.to in answered
    ]


# --------------------------------------------------------------------- with a leader


def _has_majority(leader: NodeStatus) -> bool:
    voters = [member for member in leader.members if member.votes]
    in_touch = [member for member in voters if member.id == leader.id or member.is_in_touch]
    return len(in_touch) > len(voters) // 2


def _describe_leader(leader: NodeStatus, *, answering: Collection[int]) -> list[str]:
    lines = [f"node {leader.id} leads term {leader.term}"]
    uncommitted = leader.last_index - leader.commit_index
    if uncommitted:
        lines.append(f"not committed yet: {_entries(uncommitted)} of its log")
    links = {link.to: link for link in leader.links}
    for member in leader.members:
        if member.id != leader.id:
            link = links.get(member.id)
            lines += _describe_member(member, link, leader, answers_here=member.id in answering)
    if not leader.configuration_is_committed:
        lines.append("a change of members is in progress")
    if leader.is_transferring:
        lines.append(f"node {leader.id} is handing over its leadership: writes wait until then")
    return lines


def _describe_member(
    member: MemberStatus, link: LinkStatus | None, leader: NodeStatus, *, answers_here: bool
) -> list[str]:
    kind = "voter" if member.votes else "learner"
    if not member.is_in_touch:
        silent = format_duration(member.silent_ms or 0)
        lines = [f"{kind} {member.id} has not answered the leader for {silent}"]
        if link is not None and not link.is_up:
            lines.append(f"  {link.trouble}")
        if link is not None and link.is_refused:  # the refusal itself says what to do
            return lines
        return [
            *lines,
            f"  it is running: check the network between node {leader.id} and node {member.id}"
            if answers_here
            else "  start it, or check the network; if it is lost for ever, run `quorate member "
            f"remove {member.id}`",
        ]
    lines = []
    if (missing := leader.last_index - (member.match_index or 0)) > 0:
        lines.append(f"{kind} {member.id} is {_entries(missing)} behind, and catching up")
    if (member.answer_ms or 0) > leader.election_timeout_ms / 2 > 0:
        lines.append(
            f"{kind} {member.id} takes {member.answer_ms} ms to answer, more than half an "
            f"election timeout ({leader.election_timeout_ms} ms)"
        )
        lines.append("  use a faster connection, or a longer --election-timeout-ms on all nodes")
    return lines


def _entries(count: int) -> str:
    return "1 entry" if count == 1 else f"{count} entries"


# --------------------------------------------------------------------- without a leader


def _describe_outage(
    newest: NodeStatus,
    members: Sequence[NodeStatus],
    non_members: Sequence[NodeStatus],
    leader: NodeStatus | None,
    troubles: Mapping[str, str],
) -> list[str]:
    voters = {member.id: member for member in newest.members if member.votes}
    answering = {status.id: status for status in members if status.id in voters}
    wiped = {s.id: s for s in non_members if s.id in voters and s.id not in answering}
    other_lines = _broken_links(members)
    other_lines += [_describe_non_member(s, newest) for s in non_members if s.id not in wiped]
    # A voter that other nodes are connected to is running, even if this machine cannot reach it.
    running = {link.to for status in members for link in status.links if link.is_up} & voters.keys()
    running -= answering.keys() | wiped.keys()
    silent = [m for m in voters.values() if m.id not in {*answering, *wiped, *running}]
    needed = len(voters) // 2 + 1
    is_cut = any(_is_cut_off(member, members, troubles) for member in silent)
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
        lines += [
            f"voter {member.id} at {member.client_address} cannot be reached: start it, or check "
            "the network"
            for member in silent
        ]
        lines.append(
            "the network may be cut, and the voters that cannot be reached may serve: run `quorate "
            "explain` on their machines"
            if is_cut
            else "if a majority of the voters is lost for ever, `quorate recover` makes a new "
            "cluster from the data of one survivor"
        )
        return lines + other_lines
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


def _reachable_from(status: NodeStatus, voters: Collection[int]) -> set[int]:
    """Returns the voters, except those that the node reports as unreachable."""
    return {*voters} - {link.to for link in status.links if not link.is_up}


def _is_cut_off(
    member: MemberStatus, members: Sequence[NodeStatus], troubles: Mapping[str, str]
) -> bool:
    """Whether nothing at all answers at a member's addresses, as when the network is cut.

    If its machine runs and only the node does not, connections are refused.
    """
    reasons = [link.trouble for status in members for link in status.links if link.to == member.id]
    reasons.append(troubles.get(member.client_address, ""))
    refused = os.strerror(errno.ECONNREFUSED)
    return any(reasons) and not any(refused in reason for reason in reasons)


def _is_member(status: NodeStatus, newest: NodeStatus) -> bool:
    """Whether a node is the member of its number, and not another one or one without its data."""
    member = next((member for member in newest.members if member.id == status.id), None)
    if member is None:
        return False
    # The first members' data ids are not known at once. A node that knows members has its data.
    return status.data_id == member.data_id if member.data_id else bool(status.members)


def _describe_non_member(status: NodeStatus, newest: NodeStatus) -> str:
    node = f"node {status.id} at {status.client_address}"
    if status.members:
        return f"{node} is no longer a member: stop it"
    if status.id in {member.id for member in newest.members}:
        return (
            f"{node} is not the member of that number: to replace the member by it, run `quorate "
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
    if status.snapshot_is_lost:
        lines.append(
            f"node {status.id} cannot lead: its snapshot is lost, and it waits for a leader to "
            "send one"
        )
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
