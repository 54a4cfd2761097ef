"""A server process: sockets, data directory, clock and signals around a node."""

import asyncio
import contextlib
import logging
import math
import os
import random
import secrets
import time
from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial
from importlib.metadata import version
from typing import TypeVar

import msgspec
import uvloop

from quorate.client.connection.access import Access
from quorate.client.connection.ask import AccessRefusedError
from quorate.codec import crc32c
from quorate.compilation import BUILD, advice_on_speed
from quorate.kv.lua.self_check import check_lua
from quorate.node.findings.own_addresses import is_hidden_from_peers, unreachable_reason
from quorate.node.memory_plan import MemoryPlan
from quorate.node.node import Node
from quorate.node.settings import NodeSettings
from quorate.protocol.levels import Since
from quorate.protocol.status import NodeInfo, NodeStatus
from quorate.raft.configuration import Member, NodeId
from quorate.replica.settings import NEVER
from quorate.runtime.clock import SliceClock, monotonic_us, wall_clock_ms
from quorate.runtime.files.free_space import FreeSpace
from quorate.runtime.tls_settings import TlsSettings
from quorate.server.archiving.service import ArchiveService
from quorate.server.archiving.settings import ArchiveSettings
from quorate.server.clock_exchange import reading_clocks
from quorate.server.disk.backup_worker import BackupWorker
from quorate.server.disk.log_writer import LogWriter
from quorate.server.disk.snapshot_worker import SnapshotWorker
from quorate.server.driver import Driver
from quorate.server.file_checks.next_start import NextStart
from quorate.server.file_checks.watch import FileWatch
from quorate.server.founding import (
    ACCESS_ADVICE,
    PATIENCE_S,
    ClusterExistsError,
    Inquiry,
    StartError,
    attend_founding,
    cluster_to_join,
    has_data,
)
from quorate.server.ports.client_protocol import PLAIN_TEXT_REFUSAL, ClientProtocol
from quorate.server.ports.connection_log import ConnectionLog
from quorate.server.ports.handshakes import Handshakes
from quorate.server.ports.listening import Listeners, listen
from quorate.server.ports.member_inquiry import inquire_when_needed
from quorate.server.ports.node_tls import NodeTls
from quorate.server.ports.peer_links import PeerLinks
from quorate.server.ports.spool import SpoolSpace
from quorate.server.process.environment import ServerEnvironment
from quorate.server.process.finding_log import logging_findings
from quorate.server.process.memory import UNKNOWN_MEMORY, Memory, resident_bytes
from quorate.server.process.setup import (
    fatal_error,
    fit_open_files,
    handle_signals,
    handshake_limit,
    limit_garbage_collection,
    report_failure,
    reuse_memory_of_large_values,
)
from quorate.server.web.port import serving_http
from quorate.server.web.site import Site
from quorate.server.web.visit import RunningNode
from quorate.storage.disk import Disk
from quorate.storage.errors import StorageError
from quorate.storage.identity import Identity, has_identity, load_identity
from quorate.storage.segments import DEFAULT_SEGMENT_SIZE, segment_size_for
from quorate.storage.store import Store
from quorate.wire.announcement import FEATURES
from quorate.wire.peer_hello import Hello
from quorate.wire.resp_limits import MIB

log = logging.getLogger("quorate")

ResultT = TypeVar("ResultT")


class ServerConfig(msgspec.Struct, frozen=True, kw_only=True):
    """How one server is started.

    Attributes:
        node: its id.
        data_dir: its data directory.
        client_address: where clients connect to it, `HOST:PORT`.
        peer_address: where other servers connect to it, `HOST:PORT`.
        listen_client: where it listens for clients, each `HOST:PORT`; `client_address` if empty.
        listen_peer: where it listens for other servers; `peer_address` if empty.
        listen_http: where it listens for HTTP; nowhere if empty.
        members: all members of a new cluster, this one included. If the data directory exists, its
            log names the members, and these only add addresses at which they may be.
        initialize: the id of a new cluster, of which this node is made a member if it has no data.
        join: client addresses of nodes of an existing cluster, `HOST:PORT`. This node is made one
            of that cluster if it has no data.
        rejoins: a new cluster begins only with all members, and the server ends with
            `ClusterExistsError` whenever the cluster turns out to exist without it.
            `cli.serve.rejoining` does the rest.
        settings: limits and timeouts.
        tls: None for plain text.
        exposure: what other machines can reach without protection, for a warning; empty if nothing.
        archive: None for no archive.
        memory: what the process may use; `settings` are within that.
        next_start: reads the options again; None if they come from no command line.
    """

    node: NodeId
    data_dir: str
    client_address: str
    peer_address: str
    listen_client: tuple[str, ...] = ()
    listen_peer: tuple[str, ...] = ()
    listen_http: tuple[str, ...] = ()
    members: tuple[Member, ...] = ()
    initialize: str | None = None
    join: tuple[str, ...] = ()
    rejoins: bool = False
    settings: NodeSettings = NodeSettings()
    tls: TlsSettings | None = None
    exposure: str = ""
    archive: ArchiveSettings | None = None
    memory: Memory = UNKNOWN_MEMORY
    next_start: NextStart | None = None

    @property
    def login_password(self) -> bytes | None:
        """For other nodes: the admin password as its file has it now."""
        present = None if self.next_start is None else self.next_start.admin_password
        return present or self.settings.admin_password

    @property
    def segment_size(self) -> int:
        """Bytes of each new segment of the log."""
        bound = self.settings.snapshots.max_raft_state
        return DEFAULT_SEGMENT_SIZE if bound == NEVER else segment_size_for(bound)


class HealingOrderedError(Exception):
    """The server has ended, to begin again without data (`cli.healing`).

    Attributes:
        servers: the client addresses of the other members.
    """

    def __init__(self, node: Node) -> None:
        super().__init__()
        others = (each for each in node.raft.configuration.members if each.id != node.raft.me)
        self.servers = tuple(each.client_address for each in others if each.client_address)


class _Stop:
    """Whether the server has to stop, and because of which failure."""

    def __init__(self) -> None:
        self._requested = asyncio.Event()
        self._is_urgent = asyncio.Event()
        self.failure: BaseException | None = None
        self.is_signalled = False

    def request(self) -> None:
        """Stops the server; a second request stops it at once."""
        self.is_signalled = True
        if self._requested.is_set():
            self._is_urgent.set()
        self._requested.set()

    def fail(self, error: BaseException) -> None:
        """Stops the server at once because of a failure."""
        if self.failure is None:
            self.failure = error
        self._requested.set()
        self._is_urgent.set()

    async def wait(self) -> None:
        """Waits until the server has to stop."""
        await self._requested.wait()

    async def wait_until_urgent(self) -> None:
        """Waits until the server has to stop at once."""
        await self._is_urgent.wait()


def run_server(config: ServerConfig, surroundings: ServerEnvironment) -> None:
    """Runs a server until SIGTERM or SIGINT.

    Raises:
        CannotListenError: it cannot listen on its addresses. Nothing was written.
        CertificateError: its files for TLS cannot be used. Nothing was written.
        HealingOrderedError: see there.
        LuaDiffersError: scripts would give other results here. Nothing was written.
        StartError: its configuration or environment is wrong. Nothing was written.
        StorageError: the data directory cannot be used, or failed while the server ran. Everything
            that was acknowledged is durable.
    """
    check_lua()
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(_serve(config, surroundings))


async def _serve(config: ServerConfig, surroundings: ServerEnvironment) -> None:
    stop = _Stop()
    tls = None if config.tls is None else NodeTls(config.tls, config.node, config.peer_address)
    handle_signals(stop.request, log.info, None if tls is None else tls.reload)
    site = Site(tls, (config.client_address, config.peer_address, *config.listen_http))
    try:
        # First, so that a node which waits for its cluster answers health checks.
        async with serving_http(config.listen_http, site.answer, tls):
            await _open_and_run(config, surroundings, tls, site, stop)
    except ClusterExistsError:
        if not (config.rejoins and stop.is_signalled):  # or the caller would start the server again
            raise
    except HealingOrderedError:
        if not stop.is_signalled:
            raise


async def _open_and_run(
    config: ServerConfig,
    surroundings: ServerEnvironment,
    tls: NodeTls | None,
    site: Site,
    stop: _Stop,
) -> None:
    loop = asyncio.get_running_loop()
    await _check_is_new(config, tls, surroundings)
    with (
        contextlib.closing(
            await listen(config.listen_client or (config.client_address,), kind="client")
        ) as clients,
        contextlib.closing(
            await listen(config.listen_peer or (config.peer_address,), kind="peer")
        ) as peers,
        surroundings.open_disk(
            config.data_dir, create=config.initialize is not None or bool(config.join)
        ) as disk,
        contextlib.closing(await _open_store(config, tls, disk, stop)) as store,
        contextlib.closing(
            LogWriter(store, loop, on_failure=stop.fail, on_warning=log.warning)
        ) as log_writer,
        contextlib.closing(
            SnapshotWorker(
                store.snapshots,
                loop,
                on_failure=stop.fail,
                on_warning=log.warning,
                warns_of_failed_snapshots=False,
            )
        ) as snapshot_worker,
    ):
        connect_address = partial(surroundings.connect_address, config.node)
        await _run(
            config,
            tls,
            connect_address,
            store,
            log_writer,
            snapshot_worker,
            clients,
            peers,
            site,
            stop,
        )


async def _run(
    config: ServerConfig,
    tls: NodeTls | None,
    connect_address: Callable[[str], str],
    store: Store,
    log_writer: LogWriter,
    snapshot_worker: SnapshotWorker,
    clients: Listeners,
    peers: Listeners,
    site: Site,
    stop: _Stop,
) -> None:
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(lambda _loop, context: _handle_loop_error(stop, context))
    identity = store.identity
    if config.exposure:
        log.warning("--insecure: %s", config.exposure)
    for warning in store.warnings:
        log.warning(warning)
    if not crc32c.IS_NATIVE:
        log.info(
            "checksums are computed in Python, 5 ms for each MB: google-crc32c has no wheel for "
            "this system. On one with glibc, such as Debian, it has"
        )
    rng = random.Random(secrets.randbits(64))
    info = _node_info(config, tls, identity, clients, peers)
    durable = store.take_durable_state()
    node = Node(
        identity,
        durable=durable,
        rng=rng,
        now=monotonic_us(),
        settings=fit_open_files(
            config.settings, tls_ports=0 if tls is None else 2, has_http=bool(config.listen_http)
        ),
        raft_state_bytes=store.raft_state_bytes,
        info=info,
        users=store.users,
        quarantine=store.quarantine,
        timer=SliceClock(),
    )
    del durable  # or its entries would stay in memory after a snapshot has replaced them
    node.meter.disk.measure_snapshot_wait_ms = snapshot_worker.measure_wait_ms
    _log_address_advice(config, node.status())
    links = PeerLinks(
        _hello(config, identity, node),
        node.raft.membership,
        store=store,
        rng=rng,
        founding=node.founding,
        given_addresses={member.id: member.peer_address for member in config.members},
        connect_address=connect_address,
        tls=tls,
    )
    driver = Driver(
        node,
        loop,
        peers=links,
        log=log_writer,
        snapshots=snapshot_worker,
        backups=BackupWorker(store, loop),
        save_users=store.remember_users,
        save_quarantine=store.mark_quarantined,
        on_healing=lambda: stop.fail(HealingOrderedError(node)),
        tls=tls,
    )
    archiving = ArchiveService(config.archive, node, store)
    log_writer.start(driver.written)
    snapshot_worker.start(driver)
    links.start(driver)
    spools = SpoolSpace(
        config.data_dir, config.settings.limits.at_level(Since.FITTED_MEMORY), stop.fail
    )
    limit_garbage_collection()
    if config.settings.levels.highest > 1:
        reuse_memory_of_large_values(config.memory.size)
    with (
        _maintaining_tls(config, tls, node, links),
        reading_clocks(node, links),
        FileWatch(node, store, tls, config.next_start, connect_address).running(),
        logging_findings(node),
        site.serving(RunningNode(node, driver.clients, store)),
    ):
        async with _accepting_clients(clients, tls, driver, spools):
            await peers.accept(links.incoming_protocol)
            _log_start(info, identity.node, config.memory)
            driver.start()
            archiving.start()
            if identity.members:
                await _found(config, node, links, partial(_access, config, tls), identity, stop)
            await stop.wait()
    await _leave(driver, stop, timeout_s=config.settings.stop_timeout_s)
    driver.stop()
    spools.close()
    peers.close()
    await links.close()
    await archiving.stop(writes_rest=stop.failure is None)
    if stop.failure is not None:
        raise stop.failure
    log.info("node %d has stopped", identity.node)


@contextlib.asynccontextmanager
async def _accepting_clients(
    listeners: Listeners, tls: NodeTls | None, driver: Driver, spools: SpoolSpace
) -> AsyncIterator[None]:
    new_protocol = partial(ClientProtocol, driver.clients, spools)
    with contextlib.ExitStack() as stack:
        stack.callback(listeners.close)
        if tls is None:
            await listeners.accept(new_protocol)
        else:
            handshakes = Handshakes(
                lambda: tls.contexts.from_clients,
                new_protocol,
                plain_refusal=None if tls.accepts_plain_text else PLAIN_TEXT_REFUSAL,
                limit=handshake_limit(),
                log=ConnectionLog("client"),
            )
            stack.callback(handshakes.close)
            await listeners.accept(handshakes.new_protocol)
        yield


@contextlib.contextmanager
def _maintaining_tls(
    config: ServerConfig, tls: NodeTls | None, node: Node, links: PeerLinks
) -> Iterator[None]:
    """Keeps the certificates up to date, and the members' list that they are compared with."""
    if tls is None:
        yield
        return

    def servers() -> list[str]:
        members = (member.client_address for member in node.raft.configuration.members)
        return sorted({*config.join, *members} - {config.client_address, ""})

    cluster_id, access = node.overview.info.cluster_id, partial(_access, config, tls)
    inquiring = asyncio.create_task(inquire_when_needed(links, cluster_id, servers, access))
    inquiring.add_done_callback(report_failure)
    if not node.raft.configuration.members:
        links.has_unknown_host.set()  # before the leader is refused
    tls.watch(links.end_revoked_links)
    try:
        yield
    finally:
        tls.close()
        inquiring.cancel()


def _access(config: ServerConfig, tls: NodeTls | None) -> Access:
    """Returns how this node logs in at the client ports of other nodes."""
    context = None if tls is None else tls.as_client()
    return Access(password=config.login_password, tls=context)


def _node_info(
    config: ServerConfig,
    tls: NodeTls | None,
    identity: Identity,
    clients: Listeners,
    peers: Listeners,
) -> NodeInfo:
    return NodeInfo(
        client_address=config.client_address,
        peer_address=config.peer_address,
        cluster_id=identity.cluster_id,
        data_id=identity.data_id,
        pid=os.getpid(),
        version=version("quorate"),
        build=BUILD,
        started_ms=wall_clock_ms(),
        memory_bytes=config.memory.size,
        read_monotonic_us=monotonic_us,
        read_wall_clock_ms=wall_clock_ms,
        measure_memory=resident_bytes,
        measure_free_space=FreeSpace(config.data_dir).read,
        has_listen_options=bool(config.listen_client or config.listen_peer),
        measure_processor_s=time.process_time,
        client_sockets=clients.addresses,
        peer_sockets=peers.addresses,
        tls_mode="off" if tls is None else tls.settings.mode,
        list_certificates=tuple if tls is None else tls.statuses,
    )


def _hello(config: ServerConfig, identity: Identity, node: Node) -> Hello:
    return Hello(
        cluster_id=identity.cluster_id,
        sender=identity.node,
        to=None,
        data_id=identity.data_id,
        boot=identity.boot,
        client_address=config.client_address,
        peer_address=config.peer_address,
        life=secrets.token_hex(8),
        has_joined=not identity.members,
        levels=config.settings.levels,
        features=FEATURES,
        first_term=node.raft.current_term,
        first_index=node.raft.last_index,
        memory_bytes=config.memory.size,
    )


def _log_start(info: NodeInfo, node: NodeId, memory: Memory) -> None:
    log.info(
        "node %d of cluster %s serves clients on %s and peers on %s",
        node,
        info.cluster_id,
        info.client_address,
        info.peer_address,
    )
    if (info.client_sockets, info.peer_sockets) != ((info.client_address,), (info.peer_address,)):
        listening = (", ".join(info.client_sockets), ", ".join(info.peer_sockets))
        log.info("it listens on %s for clients and on %s for peers", *listening)
    if info.tls_mode != "off":
        log.info("it uses TLS, in the mode `%s`", info.tls_mode)
    if memory.size:
        log.info(
            "it may use %d MiB of memory (%s), which is enough for a maxmemory of %dmb",
            memory.size // MIB,
            memory.source,
            MemoryPlan(memory.size).max_memory // MIB,
        )
    for line in advice_on_speed():
        log.info(line)


async def _found(
    config: ServerConfig,
    node: Node,
    links: PeerLinks,
    access: Callable[[], Access],
    identity: Identity,
    stop: _Stop,
) -> None:
    """Attends the founding until the node has data; stops the node if it has no place there."""
    inquiry = Inquiry(
        identity.cluster_id,
        identity.node,
        identity.members,
        data_id=identity.data_id,
        access=access,
    )
    patience_s = math.inf if config.rejoins else PATIENCE_S
    attending = attend_founding(
        node.founding, links, identity, patience_s=patience_s, inquiry=inquiry
    )
    try:
        await _unless_stopped(asyncio.create_task(attending), stop)
    except (StartError, StorageError) as error:
        stop.fail(error)


async def _unless_stopped(task: asyncio.Task[ResultT], stop: _Stop) -> ResultT | None:
    """Returns the result of a task; None if the server has to stop before."""
    stopping = asyncio.create_task(stop.wait())
    await asyncio.wait((task, stopping), return_when=asyncio.FIRST_COMPLETED)
    try:
        return task.result() if task.done() else None
    finally:
        task.cancel()
        stopping.cancel()
        await asyncio.gather(task, stopping, return_exceptions=True)


async def _leave(driver: Driver, stop: _Stop, *, timeout_s: float) -> None:
    """Has the driver finish its clients' commands and hand over leadership, within a time limit."""
    leaving = asyncio.create_task(driver.leave())
    urgent = asyncio.create_task(stop.wait_until_urgent())
    await asyncio.wait((leaving, urgent), timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
    if leaving.done():
        leaving.result()
    elif stop.failure is None:
        log.warning("ending before all clients have what they wait for")
    for task in (leaving, urgent):
        task.cancel()
    await asyncio.gather(leaving, urgent, return_exceptions=True)


def _handle_loop_error(stop: _Stop, context: dict[str, object]) -> None:
    failure = fatal_error(context)
    if failure is not None:
        stop.fail(failure)
    else:
        log.warning("a connection or look-up failed after its time: %s", context["exception"])


async def _check_is_new(
    config: ServerConfig, tls: NodeTls | None, surroundings: ServerEnvironment
) -> None:
    """Checks that a cluster which is to be made does not exist yet.

    This node does not listen yet, so new nodes that start together do not wait for each other.
    """
    if config.initialize is None or has_data(config.data_dir, surroundings):
        return
    if not any(member.id == config.node for member in config.members):
        raise StartError(f"node {config.node} is not among the members of the new cluster")
    access = partial(_access, config, tls)
    inquiry = Inquiry(config.initialize, config.node, config.members, access=access)
    await inquiry.ask()
    if inquiry.doubt:
        raise StartError(inquiry.doubt)


async def _open_store(config: ServerConfig, tls: NodeTls | None, disk: Disk, stop: _Stop) -> Store:
    if not has_identity(disk) and (config.initialize is not None or config.join):
        cluster_id = config.initialize or await _cluster_to_join(config, tls, stop)
        if tls is not None:
            tls.set_cluster(cluster_id)
        Store.initialize(
            disk,
            cluster_id=cluster_id,
            node=config.node,
            data_id=secrets.token_hex(16),
            members=config.members if config.initialize is not None else (),
            segment_size=config.segment_size,
        )
    # Checked first, because opening the store writes: it counts the start.
    identity = load_identity(disk)
    check_identity(config, identity)
    if tls is not None:
        tls.set_cluster(identity.cluster_id)
    return Store.open(disk, segment_size=config.segment_size)


def check_identity(config: ServerConfig, identity: Identity) -> None:
    """Raises `StartError` if the options contradict the data directory."""
    if identity.node != config.node:
        raise StartError(
            f"{config.data_dir} is the data directory of node {identity.node}, not of node "
            f"{config.node}: start that node here, or give this one its own directory"
        )
    if config.initialize not in {None, identity.cluster_id}:
        raise StartError(
            f"{config.data_dir} is the data directory of a node of cluster {identity.cluster_id}, "
            f"not of {config.initialize}: correct --initialize, or give the new cluster's node a "
            "directory of its own"
        )


async def _cluster_to_join(config: ServerConfig, tls: NodeTls | None, stop: _Stop) -> str:
    """Returns the id of the cluster that this node is to join.

    Raises:
        StartError: that cluster refuses the server, or the server was stopped before an answer.
    """
    asking = asyncio.create_task(
        cluster_to_join(
            config.join, config.node, config.client_address, partial(_access, config, tls)
        )
    )
    try:
        cluster_id = await _unless_stopped(asking, stop)
    except AccessRefusedError as error:
        raise StartError(f"cannot join: {str(error).rstrip('.')}. {ACCESS_ADVICE}") from error
    if cluster_id is None:
        raise StartError(f"stopped before any of {', '.join(config.join)} could be reached")
    return cluster_id


def _log_address_advice(config: ServerConfig, status: NodeStatus) -> None:
    """Logs what the operator has to do so that other nodes can reach this one."""
    is_member = any(member.id == config.node for member in status.members)
    if not is_member and not config.rejoins:
        log.info(
            "this node is no member of the cluster yet as far as it knows: `quorate member add %s` "
            "makes it one, or `quorate member rejoin %s` if that member has lost its data",
            config.client_address,
            config.client_address,
        )
    if status.has_listen_options or (is_member and is_hidden_from_peers(status)):
        return  # the finding `address-unreachable` tells
    others = [*config.join, *(member.peer_address for member in config.members)]
    if advice := unreachable_reason(status, others):
        log.warning("%s; %s", *advice)
