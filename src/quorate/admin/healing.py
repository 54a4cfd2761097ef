"""`quorate member heal`: replaces a diverged node's data with the data of the other nodes.

1. The command removes the member. Once the removal is committed, the other voters have every
   committed entry, so the node's log and vote are no longer needed.
2. The command asks the node to restart. The node stops its server, moves its files into a
   subdirectory, and starts again in the same process, as with `--join` (`server.life.healing`).
3. The command adds the node, as `quorate member rejoin` does.

The next step is derived from the statuses of the cluster and the node, so an interrupted command
can be run again.
"""

from collections.abc import Callable

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.leader_client import LeaderClient
from quorate.admin.members import check_new_node
from quorate.admin.requests import Watch, addition, carry_out, member_of, removal
from quorate.admin.survey import has_majority
from quorate.protocol.status import MemberStatus, NodeStatus
from quorate.wire.resp_limits import MIB


async def heal_member(
    leader: LeaderClient,
    node: int,
    *,
    force: bool,
    learner: bool,
    report: Callable[[str], None],
    watch: Watch,
) -> str:
    """Heals a node, and returns a line that describes its new role.

    Args:
        node: the node's id. A node that is not a member is looked for at the given addresses.
        force: whether to heal the node even if it is not quarantined.
        learner: whether the node was a learner. Used only if an earlier attempt removed it.
    """
    cluster = await leader.status()
    server, found = await _find(leader, node, cluster)
    member = member_of(cluster, node)
    if member is not None and member.data_id not in {"", found.data_id}:
        raise _refusal(
            f"the node at {server} does not have the data of member {node}: if it has lost its "
            f"data, run `quorate member rejoin {server}`"
        )
    is_learner = learner if member is None else not member.votes and not member.is_promoting
    if _has_old_data(found, member):
        _check_is_needed(found, force=force)
        _check_room(found, cluster)
        if member is not None:
            await _wait_for_others(leader, node)
            again = ",".join(dict.fromkeys((*leader.given, server, cluster.client_address)))
            role = " --learner" if is_learner else ""
            report(f"if this is interrupted, repeat it with --servers {again}{role}")
            await carry_out(removal(member), leader)
        await _request_new_start(leader, server, found)
    new = await check_new_node(server, leader, lambda reason: report(f"waiting: {reason}"))
    await carry_out(addition(new, learner=is_learner), leader, watch)
    await _wait_until_serving(leader, server, node)
    return (
        f"node {node} is a {'learner' if is_learner else 'voter'} again, with the data of the "
        "others. Its old files are in a subdirectory old-N of its data directory. Backups and "
        "archived snapshots that it has made may be wrong: take a new backup"
    )


def _refusal(reason: str) -> CommandFailure:
    return CommandFailure(reason, ExitStatus.NOT_EXECUTED)


async def _find(leader: LeaderClient, node: int, cluster: NodeStatus) -> tuple[str, NodeStatus]:
    """Returns the address at which the node answers, and the node's status."""
    member, servers = member_of(cluster, node), leader.given
    for server in dict.fromkeys((member.client_address, *servers) if member else servers):
        status = await leader.status_of(server) if server else None
        if status is not None and (status.cluster_id, status.id) == (cluster.cluster_id, node):
            return server, status
    if member is None:
        raise _refusal(
            f"there is no member {node}: see `quorate member list`. If an earlier attempt has "
            "removed it, add its client address to --servers"
        )
    raise _refusal(
        f"node {node} does not answer at {member.client_address}: start it, or run this command on "
        "a machine that reaches it"
    )


def _has_old_data(found: NodeStatus, member: MemberStatus | None) -> bool:
    """Whether the node has not yet been restarted without data by an earlier attempt."""
    if found.quarantine is not None:
        return True
    return found.last_index > 0 if member is None else not member.is_promoting


# --------------------------------------------------------------------- before anything changes


def _check_is_needed(found: NodeStatus, *, force: bool) -> None:
    is_disputed = found.comparison.undecided is not None
    if found.quarantine is None and not is_disputed and not force:
        raise _refusal(
            f"node {found.id} is not quarantined, or is healed already: see `quorate explain`. If "
            "you know that its data is wrong and that the leader's is right, use --force"
        )


def _check_room(found: NodeStatus, cluster: NodeStatus) -> None:
    free, needed = found.disk.free_bytes, cluster.snapshot_bytes + cluster.raft_state_bytes
    if free is not None and free < needed:
        raise _refusal(
            f"node {found.id} keeps its old files, and needs {needed // MIB + 1} MiB for the new "
            f"ones, but its disk has {free // MIB} MiB left: free some space"
        )


async def _wait_for_others(leader: LeaderClient, node: int) -> None:
    """Waits until the cluster can do without the node, and has a leader that it can trust."""
    cluster = await leader.status()
    while reason := _why_needed(cluster, node):
        cluster = await leader.status_after_pause(
            f"nothing was changed, because {reason}", ExitStatus.NOT_EXECUTED
        )


def _why_needed(cluster: NodeStatus, node: int) -> str:
    others = [member for member in cluster.members if member.votes and member.id != node]
    if not others:
        return f"node {node} is the only voter, so there is no other data: restore a backup"
    silent = [str(each.id) for each in others if each.id != cluster.id and not each.is_in_touch]
    if not has_majority(cluster, without=node):
        return (
            f"the cluster cannot do without node {node} while voter {', '.join(silent)} does not "
            "answer: bring that voter back first. If it is lost, see `quorate recover --help`"
        )
    if cluster.quarantine is not None:
        return f"node {cluster.id} leads although it is quarantined: start the other voters"
    return ""


# --------------------------------------------------------------------- the node


async def _request_new_start(leader: LeaderClient, server: str, old: NodeStatus) -> None:
    """Retries the `HEAL` request until the node reports a new data id."""
    while True:
        status = await leader.status_of(server)
        if status is not None and status.data_id != old.data_id:
            return
        if status is not None:
            await leader.ask_node(server, b"QUORATE.MEMBER", b"HEAL", old.data_id.encode())
        await leader.pause(
            f"node {old.id} was removed, but has not restarted: see its log, and repeat this "
            f"command with {server} among the --servers",
            ExitStatus.OUTCOME_UNKNOWN,
        )


async def _wait_until_serving(leader: LeaderClient, server: str, node: int) -> None:
    """Waits until the node has applied its entries; to become a voter it only had to store them."""
    goal = (await leader.status()).commit_index
    while True:
        status = await leader.status_of(server)
        if status is not None and status.quarantine and not status.quarantine.awaits_adoption:
            raise CommandFailure(
                f"node {node} is quarantined again, because {status.quarantine.cause}: the cause "
                "is still there. Compare its machine and its installation with the others"
            )
        if status is not None and status.last_applied >= goal and not status.obstacle:
            return
        await leader.pause(
            f"node {node} is a member again, but is still loading the data: see `quorate status`",
            ExitStatus.OUTCOME_UNKNOWN,
        )
