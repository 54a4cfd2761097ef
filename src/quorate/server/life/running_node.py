"""Assembles a node with its store, disk threads, peer links and driver.

`cycle` creates one `RunningNode` per run, for both servers and embedded nodes.
"""

import asyncio
import contextlib
import logging
import os
import random
import re
import secrets
from collections.abc import Callable
from importlib.metadata import version

import msgspec

from quorate.admin.automatic_raise import AutomaticRaise
from quorate.client.connection.access import Access
from quorate.cluster.peer_admission import MAX_PENDING_HANDSHAKES
from quorate.compilation import BUILD
from quorate.node.node import Node
from quorate.node.service import Service
from quorate.protocol.addresses import parse_address
from quorate.protocol.status import NodeInfo
from quorate.runtime.clock import SliceClock, monotonic_us, thread_cpu_us, wall_clock_ms
from quorate.runtime.files.directories import FreeSpace
from quorate.runtime.process import (
    find_platform,
    peak_resident_bytes,
    processor_times,
    resident_bytes,
)
from quorate.server.config import ServerConfig, check_identity
from quorate.server.disk.log_writer import LogWriter
from quorate.server.disk.snapshot_worker import BackupWorker, SnapshotWorker
from quorate.server.driver import Driver
from quorate.server.life.healing import HealingRequestedError
from quorate.server.life.history import HistoryKeeper, keep_quarantined_files
from quorate.server.peers.links import PeerLinks
from quorate.server.ports.listening import Listeners
from quorate.server.ports.node_tls import NodeTls
from quorate.storage.disk import Disk
from quorate.storage.errors import StorageError
from quorate.storage.identity import UNNAMED_MACHINE, Identity, load_identity, save_identity
from quorate.storage.store import Store
from quorate.wire.announcement import COMPARISON, FEATURES, RELEASE_PREFIX
from quorate.wire.peer_hello import Hello

log = logging.getLogger("quorate")


class RunningNode:
    """A node on the current event loop. Call `start`, `driver.leave`, `stop`, then `close`.

    Args:
        store: the result of `open_store`. The caller closes it after closing this node.
        peers: the sockets on which the node listens for other nodes.
        startup_bytes: the process's memory usage before it loaded any data.
        on_failure: called with a fatal error.
        connect_address: maps a peer's address to the address to connect to.
    """

    def __init__(
        self,
        config: ServerConfig,
        service: Service,
        store: Store,
        peers: Listeners,
        *,
        tls: NodeTls | None,
        client_sockets: tuple[str, ...],
        startup_bytes: int,
        on_failure: Callable[[BaseException], None],
        connect_address: Callable[[str], str],
    ) -> None:
        self.config, self.store, self.tls = config, store, tls
        self.connect_address = connect_address
        self._service, self._peers = service, peers
        loop, rng = asyncio.get_running_loop(), random.Random(secrets.randbits(64))
        self._on_failure = on_failure
        with contextlib.ExitStack() as threads:
            self._snapshots = SnapshotWorker(
                store.snapshots, loop, on_failure=self._fail, on_warning=log.warning
            )
            threads.callback(self._snapshots.close)
            self.log_writer = LogWriter(
                store,
                loop,
                on_failure=self._fail,
                on_warning=log.warning,
                is_deleting=self._snapshots.is_deleting,
            )
            threads.callback(self.log_writer.close)
            self.node = self._new_node(self._info(client_sockets, startup_bytes), rng)
            self.node.founding.waits_alone = _may_have_grown(config, store.identity)
            self.node.meter.disk.measure_snapshot_wait_ms = self._snapshots.measure_wait_ms
            self.links = PeerLinks(
                self._hello(),
                self.node.raft.membership,
                store=store,
                rng=rng,
                founding=self.node.founding,
                given_addresses={member.id: member.peer_address for member in config.members},
                connect_address=connect_address,
                on_failure=self._fail,
                tls=tls,
            )
            self.node.meter.peer_traffic = self.links.traffic
            self.history: HistoryKeeper | None = None
            if not service.has_keys:
                self.history = HistoryKeeper(self.node, store, self._wake)
                threads.callback(self.history.close)
            self.driver = Driver(
                self.node,
                loop,
                peers=self.links,
                log=self.log_writer,
                snapshots=self._snapshots,
                backups=BackupWorker(store, loop),
                on_failure=self._fail,
                save_users=store.remember_users,
                save_quarantine=(self.history or store).mark_quarantined,
                save_checksums=None if self.history is None else self.history.save_checksums,
                save_failure=store.remember_failure,
                on_healing=self._restart_without_data,
                tls=tls,
            )
            self._threads = threads.pop_all()
        self.raiser = AutomaticRaise(self.node, store, monotonic_us())
        self.log_writer.start(self.driver.written)
        self._snapshots.start(self.driver)
        self.links.start(self.driver)

    def start(self) -> None:
        """Accepts the connections of other nodes, and schedules the first turn."""
        if self.tls is not None:
            self.tls.watch(self.links.end_distrusted_links)
        self._peers.accept(self.links.incoming_protocol, lambda: MAX_PENDING_HANDSHAKES)
        self.driver.start()

    async def stop(self) -> None:
        """Stops the node at once, and closes its connections to clients and other nodes."""
        self.driver.stop()
        self.driver.clients.abort_all()
        if self.tls is not None:
            self.tls.close()
        self._peers.close()
        await self.links.close()

    def close(self) -> None:
        """Waits for the writes in progress, and stops the threads."""
        self._threads.close()

    def advance_grace_period(self) -> None:
        """Counts the time that the node has run, and raises the feature level if that is due."""
        try:
            if self.raiser.advance(monotonic_us()):
                self._wake()
        except StorageError as error:
            self._fail(error)

    def access(self) -> Access:
        """Returns this node's current credentials for logging in to other nodes."""
        return self.config.access(self.tls)

    def other_servers(self) -> tuple[str, ...]:
        """Returns the client addresses of the other members."""
        others = (m for m in self.node.raft.configuration.members if m.id != self.config.node)
        return tuple(member.client_address for member in others if member.client_address)

    def _wake(self) -> None:
        self.driver.request_turn()

    def _restart_without_data(self) -> None:
        self._on_failure(HealingRequestedError(self.other_servers(), self.node.comparer.offered))

    def _fail(self, error: BaseException) -> None:
        self.driver.stop()
        self._on_failure(error)

    def _info(self, client_sockets: tuple[str, ...], startup_bytes: int) -> NodeInfo:
        config, store = self.config, self.store
        return NodeInfo(
            pid=os.getpid(),
            version=version("quorate"),
            build=BUILD,
            client_sockets=client_sockets,
            unix_socket="" if config.unix_socket is None else config.unix_socket.path,
            read_monotonic_us=monotonic_us,
            read_wall_clock_ms=wall_clock_ms,
            read_cpu_us=thread_cpu_us,
            measure_memory=resident_bytes,
            measure_free_space=FreeSpace(config.data_dir).read,
            measure_peak_memory=peak_resident_bytes,
            measure_processor_times=processor_times,
            platform=find_platform(config.config_file),
            startup_bytes=startup_bytes,
            client_address=config.client_address,
            peer_address=config.peer_address,
            cluster_id=store.identity.cluster_id,
            data_id=store.identity.data_id,
            started_ms=wall_clock_ms(),
            memory_bytes=config.memory.size,
            has_listen_options=bool(config.listen_client or config.listen_peer),
            http_address=config.http_address,
            peer_sockets=self._peers.addresses,
            tls_mode="off" if self.tls is None else self.tls.settings.mode,
            list_certificates=tuple if self.tls is None else self.tls.statuses,
            is_embedded=config.is_embedded,
        )

    def _new_node(self, info: NodeInfo, rng: random.Random) -> Node:
        config, store = self.config, self.store
        return Node(
            store.identity,
            durable=store.take_durable_state(),
            rng=rng,
            now=monotonic_us(),
            settings=config.settings,
            raft_state_bytes=store.raft_state_bytes,
            info=info,
            service=self._service,
            users=store.users,
            quarantine=store.quarantine,
            timer=SliceClock(),
        )

    def _hello(self) -> Hello:
        config, identity, raft = self.config, self.store.identity, self.node.raft
        omitted = (COMPARISON,) if self._service.new_hash is None else ()
        release = RELEASE_PREFIX + self.node.overview.info.version
        bound = parse_address(self._peers.addresses[0])  # a wildcard address comes first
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
            features=(*(feature for feature in FEATURES if feature not in omitted), release),
            first_term=raft.current_term,
            first_index=raft.last_index,
            memory_bytes=config.memory.size,
            machine=self._service.announced,
            is_embedded=config.is_embedded,
            hosts={} if bound.is_wildcard else {identity.node: bound.host},
        )


def initialize_store(
    config: ServerConfig, disk: Disk, tls: NodeTls | None, cluster_id: str
) -> None:
    """Initializes an empty directory for an initial member, or for a node that will be added."""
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


def open_store(config: ServerConfig, service: Service, disk: Disk, tls: NodeTls | None) -> Store:
    """Opens the data directory. For an embedded node, records the state machine's name there.

    Raises:
        CertificateError: the certificate's node or cluster differs from the directory's.
        StartError: the directory belongs to another node or cluster, or has another kind of data.
    """
    # Check first, because opening the store writes to disk: it increments the boot count.
    identity = load_identity(disk)
    check_identity(config, identity)
    if tls is not None:
        tls.set_cluster(identity.cluster_id)
    if config.is_embedded and not identity.machine:
        name = UNNAMED_MACHINE if service.announced is None else service.announced.name
        save_identity(disk, msgspec.structs.replace(identity, machine=name))
    if not service.has_keys:
        keep_quarantined_files(disk)
    return Store.open(disk, segment_size=config.segment_size, release=version("quorate"))


def _may_have_grown(config: ServerConfig, identity: Identity) -> bool:
    """Whether this node is the only initial member of a cluster that may have others by now."""
    # `quorate up` and `--single` generate such an id for one bootstrap, so no cluster has it yet.
    is_generated = re.fullmatch(r"local-[0-9a-f]{8}", identity.cluster_id) is not None
    # Members are added through the client port, which an embedded node may lack.
    return len(identity.members) == 1 and bool(config.client_address) and not is_generated
