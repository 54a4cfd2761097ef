"""Which cluster a node without data belongs to: a new one, or one that exists.

The command that starts a new cluster may be given at each start, for example in a unit file. So it
is also given when the directory is empty because a disk was lost. A node that began anew there
would have forgotten its votes, and several such nodes might elect a leader without data. The other
members know that the cluster exists, if one of them runs:

1. Before a directory is made, all are asked once.
2. After a power failure, none may run yet. So a node with an empty log goes on asking, and does not
   stand for election before all have answered or `PATIENCE_S` is over.
3. Members that start still later refuse such a node (`wire.peer_hello`).

With `quorate serve --rejoin`, step 2 has no time limit: a cluster begins only if all members are
without data. The step then also holds for a node that has voted but has no entry: its candidate may
have won, and have committed entries with a node that has lost them since.

A member that refuses this node's password or TLS may know that the cluster exists. In step 1 that
ends the start; in step 2 the node waits until that member answers or has stopped.

A node that is to join an existing cluster asks as long as it takes: the cluster may start later.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Sequence

from quorate.node.status import NodeStatus
from quorate.raft.configuration import Member, NodeId
from quorate.runtime.access import Access
from quorate.runtime.ask import (
    AccessRefusedError,
    NoAnswerError,
    UncheckedLoginError,
    ask_statuses,
    read_status,
)
from quorate.runtime.environment import ServerEnvironment
from quorate.storage.errors import NoDataError
from quorate.storage.identity import Identity, has_identity

PATIENCE_S = 10.0
"""How long the first election of a cluster waits for members that do not answer."""
ACCESS_ADVICE = (
    "A new node needs the present password of the user `default` (--admin-password-file), and with "
    "TLS a certificate of the cluster's authority (--tls-dir)"
)
_ANSWER_TIMEOUT_S = 2.0
_ASK_MEMBERS_EVERY_S = 0.1
_ASK_AFTER_REFUSAL_S = 1.0
_LOG_WAIT_AFTER_S = 1.0
_ASK_CLUSTER_EVERY_S = 0.5
_REPEAT_WARNING_S = 30.0

log = logging.getLogger("quorate")


class MemberRefusesError(Exception):
    """A member refuses this node's password or TLS, and may know that the cluster exists."""


def has_data(data_dir: str, surroundings: ServerEnvironment) -> bool:
    """Tells whether a directory is that of a node. Writes nothing."""
    try:
        with surroundings.open_disk(data_dir, create=False) as disk:
            return has_identity(disk)
    except NoDataError:
        return False


# --------------------------------------------------------------------- a new cluster


async def why_not_new(
    cluster_id: str,
    node: NodeId,
    members: Sequence[Member],
    *,
    data_id: str = "",
    patience_s: float = 0.0,
    access: Callable[[], Access] = Access,
) -> str | None:
    """Returns why this node must not start a new cluster: it exists. None if no member says so.

    Args:
        cluster_id: of the new cluster.
        node: this node, which has no data.
        members: the members of the new cluster.
        data_id: of this node's directory; empty if there is none yet.
        patience_s: for how long members that do not answer are asked again; may be infinite.
        access: returns how to log in at the members.

    Raises:
        MemberRefusesError: only if `patience_s` is 0.
    """
    silent = [member.client_address for member in members if member.id != node]
    now = asyncio.get_running_loop().time
    began_at = now()
    log_at = began_at + _LOG_WAIT_AFTER_S
    refusals: dict[str, str] = {}
    while True:
        # Decided before asking: this machine may stand still until the others have started.
        is_last = now() >= began_at + patience_s
        known_refusals = set(refusals)
        statuses = await asyncio.gather(*(_ask_member(one, access(), refusals) for one in silent))
        for status in filter(None, statuses):
            command = _command_to_admit(status, cluster_id, node, data_id)
            if command is not None:
                (own,) = (member for member in members if member.id == node)
                return _reason(status, own, command)
        silent = [server for server, status in zip(silent, statuses, strict=True) if not status]
        if not silent or (math.isinf(patience_s) and _has_begun_with(data_id, statuses)):
            return None
        if refusals:
            doubt = _doubt(cluster_id, refusals)
            if not patience_s:
                raise MemberRefusesError(doubt)
            if refusals.keys() - known_refusals:
                log.warning("the first election waits: %s", doubt)
            await asyncio.sleep(_ASK_AFTER_REFUSAL_S)
            continue
        if is_last:
            break
        if now() >= log_at:
            log_at = now() + _REPEAT_WARNING_S
            _log_wait(cluster_id, silent, patience_s)
        await asyncio.sleep(_ASK_MEMBERS_EVERY_S)
    if patience_s:
        log.warning(
            "beginning cluster %s without an answer of %s. If it is not new, stop this node",
            cluster_id,
            ", ".join(silent),
        )
    return None


async def why_not_member(identity: Identity, access: Callable[[], Access]) -> str | None:
    """Waits until the first leader lists this node's directory; returns why it lists another one.

    A node may lose its directory after the other members have met it, and before the first
    election. They refuse its new directory, but their status shows the old one only afterwards.
    """
    servers = [member.client_address for member in identity.members if member.id != identity.node]
    (own,) = (member for member in identity.members if member.id == identity.node)
    while True:
        statuses = await ask_statuses(servers, timeout_s=_ANSWER_TIMEOUT_S, access=access())
        if _has_begun_with(identity.data_id, statuses):
            return None
        for status in filter(None, statuses):
            command = _command_to_admit(status, identity.cluster_id, own.id, identity.data_id)
            if command is not None:
                return _reason(status, own, command)
        await asyncio.sleep(_ASK_CLUSTER_EVERY_S)


def _has_begun_with(data_id: str, statuses: Sequence[NodeStatus | None]) -> bool:
    """Whether a leader has made this directory a member, so that there is nothing to wait for."""
    members = [member for status in filter(None, statuses) for member in status.members]
    return any(member.data_id == data_id for member in members)


def _log_wait(cluster_id: str, silent: Sequence[str], patience_s: float) -> None:
    limit = (
        ": with --rejoin, a cluster begins only when all its members run"
        if math.isinf(patience_s)
        else f", {patience_s:g} s at most"
    )
    log.info(
        "the first election of cluster %s waits for %s%s", cluster_id, ", ".join(silent), limit
    )


async def _ask_member(server: str, access: Access, refusals: dict[str, str]) -> NodeStatus | None:
    """Returns the status of a member, if it answers, and updates its entry in `refusals`."""
    try:
        status = await read_status(server, timeout_s=_ANSWER_TIMEOUT_S, access=access)
    except NoAnswerError as error:
        # Without a leader, or after many failures, a wrong password is not checked.
        if isinstance(error, AccessRefusedError | UncheckedLoginError):
            refusals[server] = str(error)
        elif isinstance(error.__cause__, ConnectionRefusedError):  # silence may be a slowed login
            refusals.pop(server, None)
        return None
    refusals.pop(server, None)
    return status


def _doubt(cluster_id: str, refusals: dict[str, str]) -> str:
    refusal = min(refusals.values()).rstrip(".")
    return f"cannot tell whether cluster {cluster_id} exists already: {refusal}. {ACCESS_ADVICE}"


def _command_to_admit(
    status: NodeStatus, cluster_id: str, node: NodeId, data_id: str
) -> str | None:
    """Returns the command that admits an empty node; None if the cluster has yet to start."""
    if status.cluster_id != cluster_id or not status.members:
        return None
    member = next((member for member in status.members if member.id == node), None)
    if member is None:
        return "add"
    return None if member.data_id in {"", data_id} else "rejoin"


def _reason(status: NodeStatus, own: Member, command: str) -> str:
    there, here = status.client_address, own.client_address
    return (
        f"cluster {status.cluster_id} exists already, as node {status.id} says, and the data of "
        f"node {own.id} are not here. Put them back, or, if they are lost, start this node on an "
        f"empty directory with `--join {there} --client {here} --peer {own.peer_address}` in place "
        f"of --initialize and --member, and let it in with `quorate member {command} {here} "
        f"--servers {there}`"
    )


# --------------------------------------------------------------------- an existing cluster


async def cluster_to_join(
    servers: Sequence[str], node: NodeId, client_address: str, access: Callable[[], Access] = Access
) -> str:
    """Returns the id of a cluster, as soon as one of its nodes answers.

    Args:
        servers: client addresses of some nodes of the cluster.
        node: the id of the new node.
        client_address: where the new node serves clients.
        access: returns how to log in at those nodes.

    Raises:
        AccessRefusedError: a node refuses the password or TLS, and no other one answers.
    """
    log.info("asking %s which cluster this is", ", ".join(servers))
    now = asyncio.get_running_loop().time
    logged, logged_at = "", 0.0
    while True:
        answers = await asyncio.gather(
            *(_status_or_reason(server, access(), own=client_address) for server in servers)
        )
        for answer in answers:
            if isinstance(answer, NodeStatus):
                _log_advice(answer, node, client_address)
                return answer.cluster_id
        for answer in answers:
            if isinstance(answer, AccessRefusedError):
                raise answer
        reasons = "; ".join(map(str, answers))
        if reasons != logged or now() - logged_at >= _REPEAT_WARNING_S:
            log.warning(
                "no node of a cluster was found to join: %s. Asking on; if that is not what you "
                "meant, stop this node and correct --join",
                reasons,
            )
            logged, logged_at = reasons, now()
        await asyncio.sleep(_ASK_CLUSTER_EVERY_S)


async def _status_or_reason(server: str, access: Access, *, own: str) -> NodeStatus | NoAnswerError:
    if server == own:
        return NoAnswerError(f"{server} is this node's own address")
    try:
        return await read_status(server, timeout_s=_ANSWER_TIMEOUT_S, access=access)
    except NoAnswerError as error:
        return error


def _log_advice(status: NodeStatus, node: NodeId, client_address: str) -> None:
    if any(member.id == node for member in status.members):
        log.warning(
            "cluster %s has a member %d already, with other data. If that is lost, "
            "`quorate member rejoin %s` lets this node in; if not, choose another --id, and an "
            "empty data directory",
            status.cluster_id,
            node,
            client_address,
        )
    if status.leader is None:
        log.warning(
            "cluster %s has no leader now, and takes in no node without one: `quorate explain "
            "--servers %s` says why",
            status.cluster_id,
            status.client_address,
        )
