"""Detects that a node has lost its data, and rejoins it to its cluster without an operator.

Rejoining is enabled by `quorate serve --rejoin`, or by the `admin` argument of an embedded node.
Without that option, the node stops with advice for the operator. The node takes the steps that an
operator would, but only while its directory contains no log entry or snapshot. So no data is ever
discarded, and a removed member that still has its data stays removed.

1. `check_need_to_rejoin`: the node starts as an initial member of a new cluster, and stops if a
   member reports that the cluster exists. If the members are down, that may happen later
   (`founding` keeps asking). The node does not vote in the meantime.
2. `become_joining`: the directory gets a new identity without members, as with `--join`. Such a
   node does not vote.
3. `request_admission`: the node restarts, and runs `quorate member rejoin` as a client
   (`admin.members`).

After a crash, a node with the new identity and an empty log resumes at step 3. It resumes at step 1
if it must first contact the members to learn their admin addresses. A node that has log entries has
already been added, and the leader promotes it to a voter automatically.
"""

import asyncio
import contextlib
import logging
import secrets
from collections.abc import Iterator

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.leader_client import LeaderClient
from quorate.admin.members import START_ADVICE, check_new_node, rejoin_member
from quorate.client.connection.access import Access
from quorate.protocol.status import LinkFailure, NodeStatus
from quorate.raft.configuration import Member, NodeId
from quorate.server.config import ServerConfig, ServerEnvironment, StartError
from quorate.server.life.running_node import RunningNode
from quorate.storage.errors import NoDataError, StorageError
from quorate.storage.identity import Identity, has_identity, load_identity, save_identity
from quorate.storage.recovery import recover_log
from quorate.storage.snapshots import named_snapshots
from quorate.storage.store import Store
from quorate.wire.peer_hello import reports_lost_data

_ATTEMPT_S = 15.0
"""How long one attempt waits for a leader, or for this node to catch up."""
_PAUSE_S = 2.0
_REPEAT_LINE_S = 30.0

log = logging.getLogger("quorate")


# --------------------------------------------------------------------- step 1


class ClusterExistsError(StartError):
    """The node has no data and was about to bootstrap a cluster that already exists."""

    def __init__(self, text: str, servers: tuple[str, ...]) -> None:
        super().__init__(text)
        self.servers = servers
        """The client addresses of the members that were asked."""


def check_need_to_rejoin(
    status: NodeStatus, own: Member, data_id: str, servers: tuple[str, ...]
) -> None:
    """Uses another member's status to decide whether a node without data must rejoin.

    Raises:
        ClusterExistsError: the cluster exists, and this node is either not a member or is
            registered with a different `data_id`.
    """
    member = next((member for member in status.members if member.id == own.id), None)
    if not status.members or (member is not None and member.data_id in {"", data_id}):
        return
    command = "add" if member is None else "rejoin"
    there, here = status.client_address, own.client_address
    raise ClusterExistsError(
        f"cluster {status.cluster_id} exists already, as node {status.id} says, and the data of "
        f"node {own.id} is missing. Put it back, or, if it is lost, start this node on an "
        f"empty directory with `--join {there} --client {here} --peer {own.peer_address}` in place "
        f"of --initialize and --member, and let it in with `quorate member {command} {here} "
        f"--servers {there}`",
        servers,
    )


def check_embedded_can_rejoin(running: RunningNode) -> None:
    """Stops an embedded node that lost its data and cannot rejoin for lack of an `admin` port."""
    config, founding = running.config, running.node.founding
    if not founding.members_with_data:
        return
    refusing = [
        link.to for link in running.node.status().links if link.failure == LinkFailure.DATA_LOST
    ]
    if refusing and (not config.rejoins or founding.lack_client_address([*map(NodeId, refusing)])):
        raise StartError(
            f"cluster {running.store.identity.cluster_id!r} exists already, as node {refusing[0]} "
            f"says, and the data of node {config.node} are not in {config.data_dir}. Start the "
            'node on its own directory. If that is lost, start every node with admin="HOST:PORT", '
            "the others first: this one then rejoins by itself"
        )


# --------------------------------------------------------------------- step 2


def become_joining(config: ServerConfig, environment: ServerEnvironment) -> bool:
    """Takes step 2; returns False, and changes nothing, if the node may not rejoin or has data."""
    if not config.rejoins:
        return False
    is_empty = not is_initialized(config.data_dir, environment)
    if not is_empty and _identity_without_data(config, environment) is None:
        return False
    _renew_identity(config, environment, ())
    return True


def resume_after_crash(config: ServerConfig, environment: ServerEnvironment) -> None:
    """Returns a node to step 1 if it crashed in step 3 and has no address to ask.

    Raises:
        StartError: no other member is configured, so step 1 would bootstrap a second cluster.
    """
    if not config.rejoins or config.join:
        return
    identity = _identity_without_data(config, environment)
    if identity is None or not _is_joining(identity):
        return
    if len(config.members) == 1:
        advice = (
            'members= names no other node: give join=["HOST:PORT"] with the admin address of a '
            "member"
            if config.is_embedded
            else "--member names no other node: give a --member for each node of the cluster"
        )
        raise StartError(
            f"node {config.node} was about to join cluster {identity.cluster_id!r}, and {advice}"
        )
    _renew_identity(config, environment, config.members)


def is_initialized(data_dir: str, environment: ServerEnvironment) -> bool:
    """Whether a directory has a node's identity. Writes nothing."""
    try:
        with environment.open_disk(data_dir, create=False) as disk:
            return has_identity(disk)
    except NoDataError:
        return False


def _is_joining(identity: Identity) -> bool:
    """Whether a directory was made for a node that is added to a running cluster."""
    return not identity.members and identity.foundation is None


def _identity_without_data(config: ServerConfig, environment: ServerEnvironment) -> Identity | None:
    """Returns the directory's identity if it is this node's, and has no entry and no snapshot."""
    if not is_initialized(config.data_dir, environment):
        return None
    with environment.open_disk(config.data_dir, create=False) as disk:
        identity = load_identity(disk)
        is_own = (identity.cluster_id, identity.node) == (config.initialize, config.node)
        if not is_own or identity.foundation is not None or named_snapshots(disk):
            return None
        contents = recover_log(disk).contents
        return None if contents.entries or contents.start.index else identity


def _renew_identity(
    config: ServerConfig, environment: ServerEnvironment, members: tuple[Member, ...]
) -> None:
    assert config.initialize is not None
    cluster_id, node, data_id = config.initialize, config.node, secrets.token_hex(16)
    with environment.open_disk(config.data_dir, create=True) as disk:
        if has_identity(disk):
            identity = Identity(cluster_id=cluster_id, node=node, data_id=data_id, members=members)
            save_identity(disk, identity)
        else:
            Store.initialize(
                disk,
                cluster_id=cluster_id,
                node=node,
                data_id=data_id,
                members=members,
                segment_size=config.segment_size,
            )


# --------------------------------------------------------------------- step 3


def needs_admission(running: RunningNode) -> bool:
    """Whether this run has to take step 3."""
    is_new = _is_joining(running.store.identity) and not running.node.founding.has_data
    return running.config.rejoins and is_new


async def request_admission(running: RunningNode) -> None:
    """Retries step 3 until it succeeds. There may be no leader, or the old member may be up."""
    config, identity = running.config, running.store.identity
    if config.members:
        log.warning(
            "cluster %s exists, but the data of node %d is missing: it rejoins automatically",
            identity.cluster_id,
            identity.node,
        )
    now = asyncio.get_running_loop().time
    logged, repeat_at = "", 0.0
    while True:
        try:
            log.info(await _attempt(config, identity.data_id, running.access()))
        except CommandFailure as error:
            reason = _reason_of(error)
            if reason != logged or now() >= repeat_at:
                logged, repeat_at = reason, now() + _REPEAT_LINE_S
                verb = "rejoined" if config.members else "joined"
                log.warning(
                    "node %d has not %s yet, and keeps trying: %s", config.node, verb, reason
                )
            await asyncio.sleep(_PAUSE_S)
        else:
            return


def _reason_of(error: CommandFailure) -> str:
    """Returns why an attempt has failed, without the advice for users of `quorate member`."""
    if error.status is ExitStatus.OUTCOME_UNKNOWN:
        return "it is still copying the data, or the change of members waits for a majority"
    first_sentence = str(error).partition(". ")[0]
    return first_sentence.removesuffix(START_ADVICE)


async def _attempt(config: ServerConfig, data_id: str, access: Access) -> str:
    leader = LeaderClient(config.join, timeout_s=_ATTEMPT_S, access=access)
    new = await check_new_node(config.client_address, leader, lambda _complaint: None)
    if new.data_id != data_id:
        raise CommandFailure(
            f"another process answers at its address {config.client_address}: stop that one, or "
            f"correct {'node=' if config.is_embedded else '--id'}"
        )
    return await rejoin_member(leader, new, force=False, watch=lambda _status: None)


# --------------------------------------------------------------------- advice


@contextlib.contextmanager
def fitting_advice(config: ServerConfig) -> Iterator[None]:
    """Adapts the rejoin advice from peers and storage, which do not know this node's options."""

    def cut_refusal(record: logging.LogRecord) -> bool:
        message = record.getMessage()
        if reports_lost_data(message, config.node):
            record.msg, record.args = message.partition(". Start it on")[0], ()
        return True

    if config.rejoins:
        log.addFilter(cut_refusal)
    try:
        yield
    except StorageError as error:
        if config.is_embedded and "--join" in str(error):
            error.add_note(
                "An embedded node needs no `quorate serve`: if all nodes have admin=, it rejoins "
                "by itself when it is started on an empty directory"
            )
        raise
    finally:
        log.removeFilter(cut_refusal)
