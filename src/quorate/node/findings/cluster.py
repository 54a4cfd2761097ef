"""Findings about the leader, the members and their addresses."""

import re
from collections.abc import Iterator, Sequence

from quorate.node.findings.definition import Backlog, FindingFamily, Occurrence, format_duration
from quorate.protocol.addresses import is_loopback, parse_address
from quorate.protocol.status import (
    FindingStatus,
    LinkStatus,
    MemberStatus,
    NodeStatus,
)
from quorate.wire.resp_limits import MIB

CLUSTER = FindingFamily()

RESTART_S = 15
"""A reporting delay that outlasts an election, a restart or a cluster's bootstrap."""
CATCH_UP_S = 300
"""How long a member may take to install a snapshot and the entries after it."""
_LONG_COMMAND_MS = 2_000
_ELECTION_TIMEOUTS = 6
"""`no-leader` waits this many election timeouts, which is enough for three election rounds."""
_FLAPPING_LOSSES = 5
"""This many lost connections count as flapping. An upgrade or a switch to TLS causes fewer."""


def member_subject(node: int) -> str:
    """Returns the subject of a finding about another member."""
    return f"node {node}"


def member_of(finding: FindingStatus) -> int | None:
    """Returns the other member that a finding is about, if there is one."""
    found = re.search(r"\bnode (\d+)$", finding.subject)
    return int(found[1]) if found else None


def with_transfer_advice(status: NodeStatus, remedy: str) -> str:
    """Returns the advice for a slow node: the remedy, after a leadership transfer if that helps."""
    if any(member.votes and member.is_in_touch for member in _followers(status)):
        return f"run `quorate member transfer` so that another node leads; then {remedy}"
    return remedy


def _name(member: MemberStatus) -> str:
    return f"{'voter' if member.votes else 'learner'} {member.id}"


def _followers(status: NodeStatus) -> list[MemberStatus]:
    if status.role != "leader":
        return []
    return [member for member in status.members if member.id != status.id]


def _is_member(status: NodeStatus) -> bool:
    return any(member.id == status.id for member in status.members)


def _misses_leader(status: NodeStatus) -> bool:
    """Whether a member has no leader. A non-member expects none: it is joining or was removed."""
    return status.leader is None and _is_member(status)


# --------------------------------------------------------------------- the leader


@CLUSTER.finding(
    "no-leader",
    "critical",
    cause="the node knows no leader",
    action="start a majority of the voters, or all if the cluster is new, and make sure that they "
    "can reach each other's peer addresses; `quorate explain` lists the missing voters",
    delay_s=RESTART_S,
    is_evident=True,
    prevents_serving=True,
)
def _no_leader(status: NodeStatus) -> Iterator[Occurrence]:
    if _misses_leader(status) and status.role != "leader":
        delay_s = max(RESTART_S, _ELECTION_TIMEOUTS * status.election_timeout_ms // 1000)
        yield Occurrence("it cannot reach a leader, so commands fail", delay_s=delay_s)


@CLUSTER.finding(
    "reads-stalled",
    "critical",
    cause="the node has a leader but cannot complete reads, so it sends clients to other nodes",
    action="check the network from the node to the leader, and that the node's disk and CPU keep "
    "up",
    delay_s=5,  # a leader that is just back confirms the read shortly afterwards
    prevents_serving=True,
    prevents_failover=True,
)
def _reads_stalled(status: NodeStatus) -> Iterator[Occurrence]:
    is_loading = status.snapshot_is_lost or status.snapshot_receiving or status.snapshot_restoring
    if (
        status.obstacle != "unconfirmed"
        or status.leader is None
        or is_loading
        or status.far_behind_ms
    ):
        return
    if status.is_replaying or status.last_applied < status.commit_index or not _is_member(status):
        cause = "it is not catching up with the leader, so it sends clients to other nodes"
        yield Occurrence(cause, "catch-up", delay_s=CATCH_UP_S)
    else:
        yield Occurrence(
            "it has a leader, but no read completes, so it sends clients to other nodes"
        )


@CLUSTER.finding(
    "far-behind",
    "warning",
    cause="the node is more than 10 s behind what a majority has applied, so it sends clients to "
    "other nodes",
    action="check the node's disk, CPU, memory and network link to the leader; the node serves "
    "again once it has caught up",
    prevents_serving=True,
    prevents_failover=True,
)
def _far_behind(status: NodeStatus) -> Iterator[Occurrence]:
    if not status.far_behind_ms or status.leader is None or status.snapshot_is_lost:
        return
    if status.snapshot_receiving or status.snapshot_restoring:
        reason = "it is loading a snapshot"
    elif status.last_applied < status.commit_index:
        reason = "it applies entries too slowly"
    else:
        reason = "it receives or stores entries too slowly"
    has_joined = any(each.id == status.id and not each.is_promoting for each in status.members)
    yield Occurrence(
        f"it is {format_duration(status.far_behind_ms)} behind the majority, because {reason}, "
        "and sends clients to other nodes",
        delay_s=0 if has_joined and not status.is_replaying else CATCH_UP_S,
    )


@CLUSTER.finding(
    "long-command",
    "warning",
    cause="one command has been running for more than 2 s, and all others wait for it",
    action="wait until the command finishes or reaches `max-work-ms`; after a restart, a write "
    "would run again from the start",
)
def _long_command(status: NodeStatus) -> Iterator[Occurrence]:
    if status.running_ms >= _LONG_COMMAND_MS:
        command = status.running_command or "a command"
        yield Occurrence(
            f"{command} has been running for {format_duration(status.running_ms)}, and other "
            "commands wait for it"
        )


@CLUSTER.finding(
    "writes-stalled",
    "critical",
    cause="the leader has not committed an entry for 3 s",
    action="check the disks of the voters, and the network between them",
    delay_s=3,
)
def _writes_stalled(status: NodeStatus) -> Iterator[Occurrence]:
    has_large_entry = status.is_moving_large_message or status.disk.log_wait_bytes > MIB
    if status.role == "leader" and status.commit_index < status.last_index and not has_large_entry:
        waiting = status.commit_index + 1
        yield Occurrence(
            f"writes do not complete, because no majority has stored entry {waiting}",
            backlog=Backlog(status.commit_index, waiting),
        )


# --------------------------------------------------------------------- members


@CLUSTER.finding(
    "follower-silent",
    "warning",
    cause="a member does not answer the leader",
    action="start the member, or check its disk and network; if it is permanently lost, remove it",
    delay_s=RESTART_S,
    is_evident=True,
)
def _follower_silent(status: NodeStatus) -> Iterator[Occurrence]:
    broken = {link.to: link for link in status.links if not link.is_up}
    for member in _followers(status):
        link = broken.get(member.id)
        if member.is_in_touch or (link is not None and link.is_refused):
            continue
        silent = format_duration(member.silent_ms or 0)
        trouble = "" if link is None else f" ({link.trouble})"
        remedy = (
            "start it, or check the network"
            if link is not None and link.is_port_closed
            else "check the network, that its process runs, and that its disk does not hang"
        )
        yield Occurrence(
            f"{_name(member)} has not answered the leader for {silent}{trouble}",
            member_subject(member.id),
            f"{remedy}; if it is lost for good, run `quorate member remove {member.id}`",
        )


def _describe_link(link: LinkStatus) -> Occurrence:
    return Occurrence(f"cannot reach node {link.to} ({link.trouble})", member_subject(link.to))


@CLUSTER.finding(
    "member-refused",
    "warning",
    cause="the node and another member reject each other's connections",
    action="follow the advice in the rejection message, which both nodes log",
    delay_s=RESTART_S,
    is_evident=True,
)
def _member_refused(status: NodeStatus) -> Iterator[Occurrence]:
    return (_describe_link(link) for link in status.links if link.is_refused)


@CLUSTER.finding(
    "member-unreachable",
    "warning",
    cause="a node other than the leader cannot connect to another member, which it needs to do in "
    "an election",
    action="start that member, or check the network and its peer address",
    delay_s=RESTART_S,
    is_evident=True,
)
def _member_unreachable(status: NodeStatus) -> Iterator[Occurrence]:
    if status.role != "leader":
        for link in status.links:
            if not (link.is_up or link.is_refused or link.is_untried):
                yield _describe_link(link)


@CLUSTER.finding(
    "member-flapping",
    "warning",
    cause="the leader has lost its connection to a member 5 times in the last 10 minutes",
    action="check that member's log to see whether it keeps restarting; if not, check the network",
)
def _member_flapping(status: NodeStatus) -> Iterator[Occurrence]:
    for link in status.links:
        if status.role == "leader" and link.losses >= _FLAPPING_LOSSES:
            yield Occurrence(
                f"its connection to node {link.to} was lost {link.losses} times in 10 minutes",
                member_subject(link.to),
            )


@CLUSTER.finding(
    "follower-lagging",
    "warning",
    cause="a member answers, but lacks entries that were committed 15 s ago, or has been catching "
    "up from far behind for 5 minutes",
    action="check the member's disk, CPU and network; if it receives one snapshot after another, "
    "raise --max-raft-state",
    delay_s=RESTART_S,
)
def _follower_lagging(status: NodeStatus) -> Iterator[Occurrence]:
    for member in _followers(status):
        stored = member.match_index or 0
        if not member.is_in_touch or stored >= status.commit_index:
            continue
        cause = f"{_name(member)} does not keep up: it has stored entry {stored}"
        cause += f" of {status.commit_index}"
        subject = member_subject(member.id)
        if member.is_far_behind or status.is_moving_large_message:
            yield Occurrence(cause, f"catch-up of {subject}", delay_s=CATCH_UP_S)
        else:
            yield Occurrence(cause, subject, backlog=Backlog(stored, status.commit_index))


@CLUSTER.finding(
    "follower-slow",
    "warning",
    cause="a member takes more than half an election timeout to answer the leader",
    action="use a faster connection, or a longer --election-timeout-ms on all nodes",
    delay_s=RESTART_S,
)
def _follower_slow(status: NodeStatus) -> Iterator[Occurrence]:
    for member in _followers(status):
        if member.is_in_touch and (member.answer_ms or 0) > status.election_timeout_ms / 2:
            yield Occurrence(
                f"{_name(member)} takes {member.answer_ms} ms to answer, more than half an "
                f"election timeout ({status.election_timeout_ms} ms)",
                member_subject(member.id),
            )


@CLUSTER.finding(
    "no-spare-voter",
    "warning",
    cause="the cluster has several members, but will stop if one more voter fails",
    action="bring back the voters that are down or behind, or add voters until there are three",
    delay_s=RESTART_S,
    is_evident=True,
)
def _no_spare_voter(status: NodeStatus) -> Iterator[Occurrence]:
    followers = _followers(status)
    if not followers:
        return
    voters = [member for member in status.members if member.votes]
    needed = len(voters) // 2 + 1
    stored = sorted(_stored_by(voters, status), reverse=True)
    stops = "the cluster stops if one more voter fails"
    if len(voters) == needed:
        if any(each.is_promoting and each.is_in_touch for each in followers):
            return
        learners = [member.id for member in followers if not member.votes]
        yield Occurrence(
            f"the cluster has only {'one voter' if needed == 1 else 'two voters'}, and stops if "
            f"{'that' if needed == 1 else 'either'} fails",
            action=f"three are needed: run `quorate member promote {learners[0]}`"
            if learners
            else "add a third with `quorate member add`",
        )
    elif len(stored) == needed:
        yield Occurrence(
            f"only {needed} of the {len(voters)} voters answer, and {stops}",
            action="stop no other node until the missing voters are back or replaced",
        )
    elif len(stored) > needed and not status.is_moving_large_message:
        if stored[needed] >= status.commit_index:
            return
        yield Occurrence(
            f"only {needed} of the {len(voters)} voters keep up, and {stops}",
            action="stop no other node until the voters that are behind have caught up",
            backlog=Backlog(stored[needed], status.commit_index),
        )


def _stored_by(voters: list[MemberStatus], leader: NodeStatus) -> Iterator[int]:
    """Yields each responsive voter's last stored index. One catching up counts as up to date."""
    for voter in voters:
        if voter.id == leader.id:
            yield leader.durable_index
        elif voter.is_in_touch:
            yield leader.commit_index if voter.is_far_behind else voter.match_index or 0


# --------------------------------------------------------------------- addresses


@CLUSTER.finding(
    "address-unreachable",
    "warning",
    cause="the node hears from no leader, and listens only on loopback addresses, which other "
    "machines cannot reach",
    action="fix the node's address or /etc/hosts, or set --listen-peer and --listen-client",
    delay_s=RESTART_S,
    is_evident=True,
)
def _address_unreachable(status: NodeStatus) -> Iterator[Occurrence]:
    if _misses_leader(status) and is_hidden_from_peers(status):
        others = [member.peer_address for member in status.members if member.id != status.id]
        if found := unreachable_reason(status.id, ports_of(status), others):
            # With --listen-* options, a proxy may be forwarding to the node. A term above 0 shows
            # that the node was reachable before.
            is_sure = status.term == 0 and not status.has_listen_options
            yield found._replace(delay_s=0 if is_sure else None)


@CLUSTER.finding(
    "address-outdated",
    "warning",
    cause="the node's addresses in the member list differ from those it was started with",
    action="run `quorate member set-address`, or start the node with its former addresses",
)
def _address_outdated(status: NodeStatus) -> Iterator[Occurrence]:
    is_catching_up = status.leader is not None and not status.configuration_is_committed
    if not is_catching_up and (found := _address_change(status)):
        yield found


type Ports = dict[str, Sequence[str]]
"""The addresses of a node's sockets, by the address that it advertises for them."""


def ports_of(status: NodeStatus) -> Ports:
    return {status.peer_address: status.peer_sockets, status.client_address: status.client_sockets}


def is_hidden_from_peers(status: NodeStatus) -> bool:
    """Whether a node listens for peers only on loopback addresses."""
    return bool(status.peer_sockets) and _are_local(status.peer_sockets)


def unreachable_reason(node: int, ports: Ports, others: Sequence[str]) -> Occurrence | None:
    """Returns why no other machine can connect to a node, given the addresses of the others.

    Returns None if they can connect, or if all nodes run on one machine. A usual cause: on Debian,
    `/etc/hosts` gives a machine's own name the address 127.0.1.1.
    """
    hidden = {address: each for address, each in ports.items() if each and _are_local(each)}
    if not hidden or _are_local([*hidden, *others]):
        return None
    listens = " and ".join(socket for sockets in hidden.values() for socket in sockets)
    return Occurrence(
        f"no other machine reaches node {node} at {' and '.join(hidden)}: it listens only on "
        f"{listens}, inside its machine",
        action="give it the address of its machine"
        if _are_local(list(hidden))
        else "if /etc/hosts on its machine maps the name to loopback, fix that, or set the listen "
        "addresses with --listen-peer and --listen-client",
    )


def _address_change(status: NodeStatus) -> Occurrence | None:
    """Returns which address of a node the member list lacks; None if it is up to date."""
    member = next((member for member in status.members if member.id == status.id), None)
    client, peer = status.client_address, status.peer_address
    if member is None or not status.peer_sockets:  # without sockets, no address is in use
        return None
    is_other_node = member.data_id not in {"", status.data_id}
    if is_other_node or (member.client_address, member.peer_address) == (client, peer):
        return None
    if status.is_embedded and member.peer_address == peer:
        return None  # the leader updates the admin port automatically
    known = f"the members know this node by {member.peer_address} and {member.client_address}, but "
    everywhere = [one for one in (peer, client) if parse_address(one).is_wildcard]
    if everywhere:
        return Occurrence(
            f"{known}it was given {' and '.join(everywhere)}, which other machines cannot connect "
            "to",
            action="pass the wildcard address to --listen-peer and --listen-client, and the "
            "machine's own address to --peer and --client",
        )
    return Occurrence(
        f"{known}others find it at {peer} and {client} now",
        action=f"tell them with `quorate member set-address {status.id} {client} {peer}`",
    )


def _are_local(addresses: Sequence[str]) -> bool:
    return all(map(is_loopback, addresses))
