"""How a node without data founds a new cluster, or finds the cluster that it is to join.

`node.cluster.founding` decides from the hellos of the members whether a new cluster begins. This
module reports when the time limit has passed. If the cluster exists already and does not know this
node, the module stops the node with an error that says what to do. To find out, it asks the members
for their status: once before it creates a directory, and then for as long as the log is empty,
because after a power failure the members may start later.

A member that refuses this node's password or TLS may know that the cluster exists. Before the
directory exists, such a refusal aborts the start. Afterwards it suspends the time limit until that
member answers or has stopped.

Embedded nodes learn from the hellos where to ask. Without ports for operators they cannot ask, and
only a member's refusal shows that this node has lost its data.

A node that joins an existing cluster keeps asking, because that cluster may start later.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Iterable, Sequence

from quorate.client.connection.access import Access
from quorate.client.connection.ask import (
    AccessRefusedError,
    NoAnswerError,
    UncheckedLoginError,
    read_status,
)
from quorate.node.cluster.founding import Founding
from quorate.node.cluster.peer_rules import reports_lost_data
from quorate.protocol.status import NodeStatus
from quorate.raft.configuration import Member, NodeId
from quorate.runtime.clock import monotonic_us
from quorate.server.config import ClusterExistsError, ServerConfig, ServerEnvironment, StartError
from quorate.server.life.running_node import RunningNode
from quorate.storage.errors import NoDataError
from quorate.storage.identity import Identity, has_identity

_ACCESS_ADVICE = (
    "A new node needs the present password of the user `default` (--admin-password-file), and with "
    "TLS a certificate of the cluster's authority (--tls-dir)"
)
_EMBEDDED_ACCESS_ADVICE = "Give all nodes the same admin_password, and tls of the same authority"
_ANSWER_TIMEOUT_S = 2.0
_ASK_MEMBERS_EVERY_S = 0.25
_ASK_AFTER_REFUSAL_S = 1.0
_LOG_WAIT_AFTER_S = 1.0
_ASK_CLUSTER_EVERY_S = 0.5
_REPEAT_WARNING_S = 30.0

log = logging.getLogger("quorate")


def has_data(data_dir: str, environment: ServerEnvironment) -> bool:
    """Whether a directory holds the data of a node. Writes nothing."""
    try:
        with environment.open_disk(data_dir, create=False) as disk:
            return has_identity(disk)
    except NoDataError:
        return False


# --------------------------------------------------------------------- a new cluster


class Inquiry:
    """Asks the other members of a new cluster whether it exists.

    Args:
        cluster_id: the id of the new cluster.
        node: this node, which has no data.
        members: the members of the new cluster.
        data_id: the id of this node's directory; empty if there is none yet.
        access: returns how to log in at the members.
        announced: returns further client addresses of members. Those of embedded nodes are known
            only from their hellos.
        access_advice: what to do if a member refuses this node.
    """

    def __init__(
        self,
        cluster_id: str,
        node: NodeId,
        members: Sequence[Member],
        *,
        data_id: str = "",
        access: Callable[[], Access] = Access,
        announced: Callable[[], Iterable[str]] = tuple,
        access_advice: str = _ACCESS_ADVICE,
    ) -> None:
        self._cluster_id = cluster_id
        (self._own,) = (member for member in members if member.id == node)
        self._servers = [member.client_address for member in members if member.id != node]
        self._announced = announced
        self._data_id = data_id
        self._access = access
        self._access_advice = access_advice
        self._refusals: dict[str, str] = {}

    @property
    def doubt(self) -> str:
        """Why it is unknown whether the cluster exists; empty unless a member refuses this node."""
        if not self._refusals:
            return ""
        refusal = min(self._refusals.values()).rstrip(".")
        question = f"whether cluster {self._cluster_id} exists already"
        return f"cannot tell {question}: {refusal}. {self._access_advice}"

    async def ask(self) -> None:
        """Asks each member once.

        Raises:
            ClusterExistsError: the cluster exists, and does not know this directory.
            StartError: a member has the data of another cluster.
        """
        servers = tuple(filter(None, dict.fromkeys((*self._servers, *self._announced()))))
        statuses = await asyncio.gather(
            *(_ask_member(server, self._access(), self._refusals) for server in servers)
        )
        answers = list(filter(None, statuses))
        for status in answers:
            command = _command_to_admit(status, self._cluster_id, self._own.id, self._data_id)
            if command is not None:
                raise ClusterExistsError(_reason(status, self._own, command), servers)
        # A member with the data of this cluster shows that nothing is founded here.
        with_data = [status for status in answers if status.last_index]
        if with_data and all(status.cluster_id != self._cluster_id for status in with_data):
            raise StartError(_reason_of_other_cluster(with_data[0], self._cluster_id, self._own))


async def check_is_new(
    config: ServerConfig, environment: ServerEnvironment, access: Callable[[], Access]
) -> None:
    """Raises `StartError` if the cluster to be founded exists already, or may exist.

    This node does not listen yet, so new nodes that start together do not wait for each other.
    An embedded node does not know yet where to ask.
    """
    if config.initialize is None or config.is_embedded or has_data(config.data_dir, environment):
        return
    if not any(member.id == config.node for member in config.members):
        raise StartError(f"node {config.node} is not among the members of the new cluster")
    inquiry = Inquiry(config.initialize, config.node, config.members, access=access)
    await inquiry.ask()
    if inquiry.doubt:
        raise StartError(inquiry.doubt)


async def attend_founding(
    running: RunningNode, patience_s: float, access: Callable[[], Access]
) -> None:
    """Drives the founding until the node has data, and logs what the node is waiting for.

    Args:
        running: a node, which may have data already.
        patience_s: how long to wait for all members before a majority is enough; may be infinite.
        access: returns how to log in at the members.

    Raises:
        StartError: the cluster exists without this node, or a member belongs to another cluster.
    """
    founding, identity = running.node.founding, running.store.identity
    config = running.config
    asks_announced = config.is_embedded and config.rejoins
    inquiry = Inquiry(
        identity.cluster_id,
        identity.node,
        identity.members,
        data_id=identity.data_id,
        access=access,
        announced=lambda: founding.client_addresses if asks_announced else (),
        access_advice=_EMBEDDED_ACCESS_ADVICE if config.is_embedded else _ACCESS_ADVICE,
    )
    now = asyncio.get_running_loop().time
    began_at = now()
    log_at = began_at + _LOG_WAIT_AFTER_S
    doubt, origin = "", founding.origin
    while not founding.has_data:
        # Decided before asking: this machine may be paused until the others have started.
        has_waited = now() >= began_at + patience_s
        await inquiry.ask()
        if config.is_embedded:
            _check_can_rejoin(running)
        if inquiry.doubt not in ("", doubt):
            log.warning("the first election waits: %s", inquiry.doubt)
        doubt = inquiry.doubt
        running.links.review_founding(has_waited=has_waited and not doubt)
        if founding.origin != origin:
            origin = founding.origin
            _log_omitted(founding, identity)
        if now() >= log_at and not doubt and not founding.has_data:
            log_at = now() + _REPEAT_WARNING_S
            _log_wait(founding, identity, patience_s, is_embedded=config.is_embedded)
        await asyncio.sleep(_ASK_AFTER_REFUSAL_S if doubt else _ASK_MEMBERS_EVERY_S)


def _check_can_rejoin(running: RunningNode) -> None:
    """Stops an embedded node that has lost its data, if there is no port for its way back."""
    config, founding = running.config, running.node.founding
    if not founding.members_with_data:
        return
    refusing = [
        link.to
        for link in running.node.status().links
        if link.is_refused and reports_lost_data(link.trouble, config.node)
    ]
    if refusing and (not config.rejoins or founding.lack_client_address([*map(NodeId, refusing)])):
        raise StartError(
            f"cluster {running.store.identity.cluster_id!r} exists already, as node {refusing[0]} "
            f"says, and the data of node {config.node} are not in {config.data_dir}. Start the "
            'node on its own directory. If that is lost, start every node with admin="HOST:PORT", '
            "the others first: this one then rejoins by itself"
        )


def _log_omitted(founding: Founding, identity: Identity) -> None:
    omitted = [
        member.id for member in identity.members if member.id not in founding.origin.founders
    ]
    if omitted and identity.node not in omitted and not founding.members_with_data:
        log.warning(
            "beginning cluster %s without an answer of %s. If it is not new, stop this node",
            identity.cluster_id,
            _addresses(identity, omitted),
        )


def _log_wait(
    founding: Founding, identity: Identity, patience_s: float, *, is_embedded: bool
) -> None:
    silent = founding.silent_members(monotonic_us())
    if founding.members_with_data:
        log.info(
            "this node has no data, and node %d has: it waits for a leader to send them",
            founding.members_with_data[0],
        )
    elif silent:
        option = "admin=" if is_embedded else "--rejoin"
        limit = (
            f": with {option}, a cluster begins only when all its members run"
            if math.isinf(patience_s)
            else f", {patience_s:g} s at most if a majority runs"
        )
        log.log(  # a program shows only warnings by default
            logging.WARNING if is_embedded and math.isinf(patience_s) else logging.INFO,
            "the first election of cluster %s waits for %s%s",
            identity.cluster_id,
            _addresses(identity, silent),
            limit,
        )


def _addresses(identity: Identity, nodes: Sequence[NodeId]) -> str:
    members = (member for member in identity.members if member.id in nodes)
    return ", ".join(member.client_address or member.peer_address for member in members)


async def _ask_member(server: str, access: Access, refusals: dict[str, str]) -> NodeStatus | None:
    """Returns the status of a member, if it answers, and updates its entry in `refusals`."""
    try:
        status = await read_status(server, timeout_s=_ANSWER_TIMEOUT_S, access=access)
    except NoAnswerError as error:
        # Without a leader, or after many failures, a wrong password is not checked.
        if isinstance(error, AccessRefusedError | UncheckedLoginError):
            refusals[server] = str(error)
        # Only a refused connection shows that the member has stopped: a login may be throttled.
        elif isinstance(error.__cause__, ConnectionRefusedError):
            refusals.pop(server, None)
        return None
    refusals.pop(server, None)
    return status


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


def _reason_of_other_cluster(status: NodeStatus, cluster_id: str, own: Member) -> str:
    there, here = status.client_address, own.client_address
    return (
        f"cluster {cluster_id} is not begun, because its member at {there} has the data of cluster "
        f"{status.cluster_id}. If that cluster has replaced {cluster_id}, start this node on an "
        f"empty directory with `--join {there} --client {here} --peer {own.peer_address}` in place "
        f"of --initialize and --member, and let it in with `quorate member add {here} --servers "
        f"{there}`; with --rejoin, give `--initialize {status.cluster_id}`. If not, correct "
        "--member"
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
        StartError: a node refuses the password or TLS, and no other one answers.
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
                refusal = str(answer).rstrip(".")
                raise StartError(f"cannot join: {refusal}. {_ACCESS_ADVICE}") from answer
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
