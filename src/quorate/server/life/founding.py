"""Lets a node without data bootstrap ("found") a new cluster, or find the cluster to join.

Two other modules make the decisions, and this module supplies their input:

- `cluster.founding` decides from the members' *hellos* (handshake messages) whether to
  bootstrap. This module tells it when a sole initial member has waited long enough.
- `rejoining` decides from the members' statuses whether the cluster already exists. This module
  requests the statuses once before the data directory is created. It then keeps polling while the
  log is empty, because other members may start later after a power failure.

A member that rejects this node's password or TLS setup might know that the cluster exists. Before
the directory is created, such a rejection aborts startup. Afterwards the node logs it, and waits.

Embedded nodes learn each other's admin addresses from the hellos. Without admin ports they cannot
request a status, and learn of their lost data only when a member rejects their link.

A node that joins an existing cluster polls until it gets an answer, because that cluster may start
later.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence
from functools import partial

from quorate.client.connection.access import Access
from quorate.client.connection.ask import AccessRefusedError, NoAnswerError, UncheckedLoginError
from quorate.cluster.founding import Founding
from quorate.protocol.status import NodeStatus
from quorate.raft.configuration import Member, NodeId
from quorate.runtime.clock import monotonic_us
from quorate.server.config import ServerConfig, ServerEnvironment, StartError
from quorate.server.life.rejoining import (
    check_embedded_can_rejoin,
    check_need_to_rejoin,
    is_initialized,
)
from quorate.server.life.running_node import RunningNode
from quorate.server.peers.links import LONGEST_BACKOFF_S
from quorate.server.peers.queries import status_or_error
from quorate.server.ports.node_tls import NodeTls
from quorate.storage.identity import Identity

_ACCESS_ADVICE = (
    "A new node needs the current password of the user `default` (--admin-password-file), and with "
    "TLS a certificate of the cluster's authority (--tls-dir)"
)
_EMBEDDED_ACCESS_ADVICE = (
    "Give all nodes the same admin_password, and tls= certificates from the same CA"
)

_PATIENCE_ALONE_S = 1.5 * LONGEST_BACKOFF_S
"""How long a sole initial member waits before it bootstraps.

If the cluster already exists and has grown, every running member connects within this time.
"""
_MAX_SLOW_LOGINS = 5
"""How often a login may time out before it counts as rejected. A starting member can be slow."""
_ASK_MEMBERS_EVERY_S = 0.25
_ASK_AFTER_REFUSAL_S = 1.0
_LOG_WAIT_AFTER_S = 1.0
_ASK_CLUSTER_EVERY_S = 0.5
_REPEAT_WARNING_S = 30.0

log = logging.getLogger("quorate")


# --------------------------------------------------------------------- a new cluster


class Inquiry:
    """Asks the other initial members whether the cluster already exists.

    Args:
        data_id: the id of this node's data directory; empty if there is none yet.
        announced: returns additional client addresses of members. Embedded nodes' addresses are
            known only from their hellos.
        access_advice: the advice to show if a member rejects this node.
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
        self._refusals: dict[str, NoAnswerError] = {}

    @property
    def doubt(self) -> str:
        """Why the cluster's existence is unknown; empty unless a member rejects this node."""
        if not self._refusals:
            return ""
        refusal = min(map(str, self._refusals.values())).rstrip(".")
        question = f"whether cluster {self._cluster_id} exists already"
        return f"cannot tell {question}: {refusal}. {self._access_advice}"

    async def ask(self) -> None:
        """Asks each member once.

        Raises:
            ClusterExistsError: the cluster exists, and does not know this directory.
            StartError: a member has the data of another cluster.
        """
        servers = tuple(filter(None, dict.fromkeys((*self._servers, *self._announced()))))
        answers = list(filter(None, await asyncio.gather(*map(self._ask_member, servers))))
        for status in answers:
            if status.cluster_id == self._cluster_id:
                check_need_to_rejoin(status, self._own, self._data_id, servers)
        # If any member has this cluster's data, this is not a bootstrap.
        with_data = [status for status in answers if status.last_index]
        if with_data and all(status.cluster_id != self._cluster_id for status in with_data):
            raise StartError(_reason_of_other_cluster(with_data[0], self._cluster_id, self._own))

    async def ask_patiently(self) -> None:
        """Like `ask`, but asks again if the only doubts come from logins that have timed out."""
        for _ in range(_MAX_SLOW_LOGINS):
            await self.ask()
            causes = [refusal.__cause__ for refusal in self._refusals.values()]
            if not causes or not all(isinstance(cause, TimeoutError) for cause in causes):
                return

    async def _ask_member(self, server: str) -> NodeStatus | None:
        answer = await status_or_error(server, self._access())
        # Without a leader, or after many failures, a wrong password is not checked.
        if isinstance(answer, AccessRefusedError | UncheckedLoginError):
            self._refusals[server] = answer
        # Only a refused connection shows that the member has stopped: a login may be throttled.
        elif isinstance(answer, NodeStatus) or isinstance(answer.__cause__, ConnectionRefusedError):
            self._refusals.pop(server, None)
        return answer if isinstance(answer, NodeStatus) else None


async def check_is_new(
    config: ServerConfig, environment: ServerEnvironment, tls: NodeTls | None
) -> None:
    """Raises `StartError` if the cluster to be bootstrapped already exists, or might exist.

    This runs before the node listens, so new nodes that start together do not wait for each other.
    Embedded nodes skip the check, because they do not yet know which addresses to ask.
    """
    if (
        config.initialize is None
        or config.is_embedded
        or is_initialized(config.data_dir, environment)
    ):
        return
    if not any(member.id == config.node for member in config.members):
        raise StartError(f"node {config.node} is not among the members of the new cluster")
    inquiry = Inquiry(
        config.initialize, config.node, config.members, access=partial(config.access, tls)
    )
    await inquiry.ask_patiently()
    if inquiry.doubt:
        raise StartError(inquiry.doubt)


async def attend_founding(running: RunningNode) -> None:
    """Drives the bootstrap until the node has data, and logs what the node is waiting for.

    Raises:
        StartError: the cluster exists without this node, or a member belongs to another cluster.
    """
    founding, identity = running.node.founding, running.store.identity
    config = running.config
    asks_announced = founding.waits_alone or (config.is_embedded and config.rejoins)
    inquiry = Inquiry(
        identity.cluster_id,
        identity.node,
        identity.members,
        data_id=identity.data_id,
        access=running.access,
        announced=lambda: founding.client_addresses if asks_announced else (),
        access_advice=_EMBEDDED_ACCESS_ADVICE if config.is_embedded else _ACCESS_ADVICE,
    )
    now = asyncio.get_running_loop().time
    began_at = now()
    log_at = began_at + _LOG_WAIT_AFTER_S
    doubt = ""
    while not founding.has_data:
        # Check the time before asking: this machine could be paused after the inquiry, while the
        # other members start.
        has_waited = now() >= began_at + _PATIENCE_ALONE_S
        await inquiry.ask()
        if config.is_embedded:
            check_embedded_can_rejoin(running)
        if inquiry.doubt not in ("", doubt):
            log.warning("the first election is delayed: %s", inquiry.doubt)
        doubt = inquiry.doubt
        if has_waited:
            founding.stop_waiting_alone()
        running.links.review_founding()
        if now() >= log_at and not doubt and not founding.has_data:
            log_at = now() + _REPEAT_WARNING_S
            _log_wait(founding, identity, is_embedded=config.is_embedded)
        await asyncio.sleep(_ASK_AFTER_REFUSAL_S if doubt else _ASK_MEMBERS_EVERY_S)


def _log_wait(founding: Founding, identity: Identity, *, is_embedded: bool) -> None:
    silent = founding.silent_members(monotonic_us())
    if founding.members_with_data:
        log.info(
            "this node has no data, but node %d does: waiting for a leader to send the data",
            founding.members_with_data[0],
        )
    elif silent:
        log.log(  # applications show only warnings by default
            logging.WARNING if is_embedded else logging.INFO,
            "the first election of cluster %s waits for %s: a cluster starts only when all its "
            "members are up",
            identity.cluster_id,
            _addresses(identity, silent),
        )


def _addresses(identity: Identity, nodes: Sequence[NodeId]) -> str:
    members = (member for member in identity.members if member.id in nodes)
    return ", ".join(member.client_address or member.peer_address for member in members)


def _reason_of_other_cluster(status: NodeStatus, cluster_id: str, own: Member) -> str:
    there, here = status.client_address, own.client_address
    return (
        f"cluster {cluster_id} was not bootstrapped, because its member at {there} has the data of "
        f"cluster {status.cluster_id}. If that cluster has replaced {cluster_id}, start this node "
        f"on an empty directory with `--join {there} --client {here} --peer {own.peer_address}` in "
        f"place of --initialize and --member, and let it in with `quorate member add {here} "
        f"--servers {there}`; with --rejoin, give `--initialize {status.cluster_id}`. If not, "
        "correct --member"
    )


# --------------------------------------------------------------------- an existing cluster


async def cluster_to_join(config: ServerConfig, tls: NodeTls | None) -> str:
    """Returns the id of the cluster, as soon as one of the nodes in `config.join` answers.

    Raises:
        StartError: a node refuses the password or TLS, and no other one answers.
    """
    servers, own = config.join, config.client_address
    log.info("asking %s which cluster this is", ", ".join(servers))
    now = asyncio.get_running_loop().time
    logged, logged_at = "", 0.0
    while True:
        answers = await asyncio.gather(
            *(_status_or_reason(server, config.access(tls), own=own) for server in servers)
        )
        for answer in answers:
            if isinstance(answer, NodeStatus):
                _log_advice(answer, config.node, own)
                return answer.cluster_id
        for answer in answers:
            if isinstance(answer, AccessRefusedError):
                refusal = str(answer).rstrip(".")
                raise StartError(f"cannot join: {refusal}. {_ACCESS_ADVICE}") from answer
        reasons = "; ".join(map(str, answers))
        if reasons != logged or now() - logged_at >= _REPEAT_WARNING_S:
            log.warning(
                "no node of a cluster was found to join: %s. Retrying; if that is not what you "
                "meant, stop this node and correct --join",
                reasons,
            )
            logged, logged_at = reasons, now()
        await asyncio.sleep(_ASK_CLUSTER_EVERY_S)


async def _status_or_reason(server: str, access: Access, *, own: str) -> NodeStatus | NoAnswerError:
    if server == own:
        return NoAnswerError(f"{server} is this node's own address")
    return await status_or_error(server, access)


def _log_advice(status: NodeStatus, node: NodeId, client_address: str) -> None:
    if any(member.id == node for member in status.members):
        log.warning(
            "cluster %s already has a member %d, with other data. If that data is lost, "
            "`quorate member rejoin %s` lets this node in; if not, choose another --id, and an "
            "empty data directory",
            status.cluster_id,
            node,
            client_address,
        )
    if status.leader is None:
        log.warning(
            "cluster %s has no leader now, and cannot add a node without one: `quorate explain "
            "--servers %s` says why",
            status.cluster_id,
            status.client_address,
        )
