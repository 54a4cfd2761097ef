"""`quorate serve --rejoin`: a node without data rejoins its cluster without an operator.

The node does what an operator would do, and only while its directory has neither an entry nor a
snapshot. So no data is ever discarded, and a member that was removed stays out with its data.

1. The node starts as a founder of a new cluster, and stops when a member says that the cluster
   exists: at once, or later if the members were down (`server.founding`). It has no vote meanwhile.
2. The directory gets a new identity without members, as `--join` makes it. Such a node has no vote.
3. The node starts again, and a thread takes the steps of `quorate member rejoin` as a client.

After a crash, a directory with that identity and an empty log continues with step 3. Once the node
has entries it was added, and the leader makes it a voter without its help.
"""

import asyncio
import contextlib
import logging
import secrets
import signal
import sys
import threading
from collections.abc import Callable, Coroutine, Iterator
from functools import partial

import msgspec

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.leader_client import LeaderClient
from quorate.admin.member_steps import rejoin_member
from quorate.admin.new_member import START_ADVICE, check_new_node
from quorate.client.connection.access import Access
from quorate.runtime.tls_settings import CertificateError
from quorate.server.config import ServerConfig
from quorate.server.errors import ClusterExistsError
from quorate.server.founding import has_data
from quorate.server.ports.node_tls import NodeTls
from quorate.server.process.environment import ServerEnvironment
from quorate.server.serve import run_server
from quorate.storage.identity import Identity, has_identity, load_identity, save_identity
from quorate.storage.recovery import recover_log
from quorate.storage.snapshots import named_snapshots
from quorate.storage.store import Store

_ATTEMPT_S = 15.0
"""How long one attempt waits for a leader, or for this node to catch up."""
_PAUSE_S = 2.0
_REPEAT_LINE_S = 30.0

log = logging.getLogger("quorate")


def run_rejoining(config: ServerConfig, environment: ServerEnvironment) -> None:
    """Like `run_server`, with the same errors, but rejoins the cluster if the node has no data."""
    others = [member.client_address for member in config.members if member.id != config.node]
    config = msgspec.structs.replace(config, rejoins=True, join=tuple(others))
    log.addFilter(partial(_cut_advice_on_lost_data, config.node))
    identity = _identity_without_data(config, environment)
    if identity is None or identity.members:
        try:
            run_server(config, environment)
        except ClusterExistsError:
            # The server's handler is gone, and process 1 of a container has no default one.
            signal.signal(signal.SIGTERM, lambda _number, _frame: sys.exit())
            is_empty = not has_data(config.data_dir, environment)
            if not is_empty and _identity_without_data(config, environment) is None:
                raise
        else:
            return
        identity = _make_joining_identity(config, environment)
    log.warning(
        "cluster %s exists, and the data of node %d are not here: it rejoins by itself",
        identity.cluster_id,
        identity.node,
    )
    with _in_thread(partial(_rejoin, config, identity.data_id)):
        run_server(config, environment)


def _cut_advice_on_lost_data(node: int, record: logging.LogRecord) -> bool:
    """Shortens the refusals by other members, which cannot know that this node rejoins itself."""
    message = record.getMessage()
    if f"node {node} has lost its data" in message:
        record.msg, record.args = message.partition(". Start it on")[0], ()
    return True


# --------------------------------------------------------------------- the directory


def _identity_without_data(config: ServerConfig, environment: ServerEnvironment) -> Identity | None:
    """Returns the directory's identity if it is this node's, and has no entry and no snapshot."""
    if not has_data(config.data_dir, environment):
        return None
    with environment.open_disk(config.data_dir, create=False) as disk:
        identity = load_identity(disk)
        is_own = (identity.cluster_id, identity.node) == (config.initialize, config.node)
        if not is_own or identity.foundation is not None or named_snapshots(disk):
            return None
        contents = recover_log(disk).contents
        return None if contents.entries or contents.start.index else identity


def _make_joining_identity(config: ServerConfig, environment: ServerEnvironment) -> Identity:
    assert config.initialize is not None
    cluster_id, node, data_id = config.initialize, config.node, secrets.token_hex(16)
    identity = Identity(cluster_id=cluster_id, node=node, data_id=data_id, members=())
    with environment.open_disk(config.data_dir, create=True) as disk:
        if has_identity(disk):
            save_identity(disk, identity)
        else:
            Store.initialize(
                disk,
                cluster_id=cluster_id,
                node=node,
                data_id=data_id,
                members=(),
                segment_size=config.segment_size,
            )
    return identity


# --------------------------------------------------------------------- the steps


async def _rejoin(config: ServerConfig, data_id: str) -> None:
    """Repeats the steps until they succeed: a leader may be missing, or the old member may run."""
    now = asyncio.get_running_loop().time
    logged, repeat_at = "", 0.0
    while True:
        try:
            log.info(await _attempt(config, data_id))
        except (CommandFailure, CertificateError) as error:
            obstacle = _obstacle(error)
            if obstacle != logged or now() >= repeat_at:
                logged, repeat_at = obstacle, now() + _REPEAT_LINE_S
                log.warning("node %d has not rejoined yet, and goes on: %s", config.node, obstacle)
            await asyncio.sleep(_PAUSE_S)
        else:
            return


def _obstacle(error: CommandFailure | CertificateError) -> str:
    """Returns why an attempt has failed, without the advice for users of `quorate member`."""
    if not isinstance(error, CommandFailure):
        return str(error)
    if error.status is ExitStatus.OUTCOME_UNKNOWN:
        return "it is still copying the data, or the change of members waits for a majority"
    first_sentence = str(error).partition(". ")[0]
    return first_sentence.removesuffix(START_ADVICE)


async def _attempt(config: ServerConfig, data_id: str) -> str:
    leader = LeaderClient(config.join, timeout_s=_ATTEMPT_S, access=_access(config))
    new = await check_new_node(config.client_address, leader, lambda _complaint: None)
    if new.data_id != data_id:
        raise CommandFailure(
            f"another process answers at its address {config.client_address}: stop that one, or "
            "correct --id"
        )
    return await rejoin_member(leader, new, force=False, watch=lambda _status: None)


def _access(config: ServerConfig) -> Access:
    """Returns how this node logs in, with its current certificates."""
    tls = None if config.tls is None else NodeTls(config.tls, config.node, config.peer_address)
    return config.access(tls)


@contextlib.contextmanager
def _in_thread(work: Callable[[], Coroutine[None, None, None]]) -> Iterator[None]:
    """Runs a coroutine in a new thread and event loop, until it ends or the context is left."""
    loop = asyncio.new_event_loop()
    task = loop.create_task(work())

    def run() -> None:
        with contextlib.suppress(asyncio.CancelledError):
            loop.run_until_complete(task)

    thread = threading.Thread(target=run, name="rejoin", daemon=True)
    thread.start()
    try:
        yield
    finally:
        loop.call_soon_threadsafe(task.cancel)
        thread.join()
        loop.close()
