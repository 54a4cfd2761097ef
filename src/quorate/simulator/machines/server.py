"""A simulated server: a machine with a clock and a disk, on which processes start and stop.

Each process runs one production node through `driver`. The process can be killed or paused, and the
machine can lose power in the middle of a disk operation. A new process recovers from whatever is
left on the disk.
"""

import random
from collections import Counter
from collections.abc import Callable, Mapping
from functools import partial
from itertools import count

import msgspec

from quorate.kv.machine import KeyValueMachine
from quorate.node.node import Node
from quorate.node.service import TABLE
from quorate.protocol.status import NodeInfo
from quorate.raft.configuration import Member, NodeId
from quorate.raft.messages import InstallSnapshot, PeerMessage, RequestVote, RequestVoteAnswer
from quorate.raft.ready import Envelope
from quorate.raft.server_state import ServerState
from quorate.replica.replicated_state import UnknownLevelError
from quorate.simulator.machines.driver import MemoryDriver
from quorate.simulator.machines.memory_disk import StoppedError
from quorate.simulator.machines.network import ClientStream, Network
from quorate.simulator.machines.peer_links import SimulatedLinks
from quorate.simulator.machines.process import Process, ProcessFailure
from quorate.simulator.machines.scheduler import Scheduler, ServerClock
from quorate.simulator.machines.server_disk import (
    CLUSTER_ID,
    AppliedState,
    CheckedDriver,
    ServerDisk,
)
from quorate.simulator.machines.timing import DrawnTiming, Processor, Slices, Timing
from quorate.simulator.settings import ServerSettings
from quorate.storage.errors import StorageError
from quorate.storage.store import Store
from quorate.wire.announcement import FEATURES, RELEASE_PREFIX
from quorate.wire.peer_hello import Hello

_SLICED_TABLE = msgspec.structs.replace(
    TABLE, new_machine=partial(KeyValueMachine, steps_per_pause=1)
)
"""A key/value service that can pause wherever it counts work, as simulated commands are small."""


class Hardware(msgspec.Struct, frozen=True, kw_only=True):
    """The properties that differ between the machines of a cluster."""

    clock_start_us: int
    clock_rate_permille: int = 1000
    """How many microseconds pass on this machine's clock per 1,000 virtual microseconds."""
    rng: random.Random
    slices: Slices | None = None
    """Decides where commands pause. With None, they never pause."""
    step_ns: int | None = None
    """The initial `Processor.step_ns`. With None, applying entries never takes time."""


class SimulatedServer:
    """One server of a simulated cluster.

    Args:
        founders: the cluster's initial members; empty if this server joins later.
        servers: all servers of the cluster, by id.
        handshakes: whether servers exchange hellos and may reject each other, as in production.
            Without handshakes, all servers talk to each other, and no data ids are known.
    """

    def __init__(
        self,
        member: Member,
        founders: tuple[Member, ...],
        hardware: Hardware,
        *,
        scheduler: Scheduler,
        network: Network,
        settings: ServerSettings,
        servers: Mapping[NodeId, SimulatedServer],
        handshakes: bool = False,
    ) -> None:
        self.id = member.id
        self.has_acted = False
        """Whether anything has happened on this server since `Invariants` reset the flag."""
        self.levels = settings.node.levels
        """The supported feature levels. A change takes effect at the next start."""
        self.service = TABLE if hardware.slices is None else _SLICED_TABLE
        """The replicated service. A change takes effect at the next start."""
        self.founders = founders
        self.clock = ServerClock(
            scheduler, start=hardware.clock_start_us, rate_permille=hardware.clock_rate_permille
        )
        self.node: Node | None = None
        """The running node; None while the server is down."""
        self.driver: MemoryDriver | None = None
        self.failure: str | None = None
        """The error that made the server stop itself, if any."""
        self.why_down = ""
        """Why the server is down; empty if it is running or was never started."""
        self.happened: Counter[str] = Counter()
        """How often each event has happened, by name."""
        self._member = member
        self._scheduler = scheduler
        self._network = network
        self._rng = rng = hardware.rng
        self._settings = settings
        self._servers = servers
        self._process = self._new_process()
        self._handshakes = handshakes
        self._slices = hardware.slices
        self._processor = (
            None if hardware.step_ns is None else Processor(hardware.step_ns, hardware.slices)
        )
        self.slice_us = 0 if hardware.slices is None else hardware.slices.duration_us
        """How long a slice of a long command takes; 0 if commands are not sliced."""
        self._states: list[AppliedState] = []
        self._links: SimulatedLinks | None = None
        self._timing: Timing | None = None
        self._connections: dict[ClientStream, int] = {}
        self._is_leaving = False
        self._client_hosts = count()
        self._vote_asked_at: dict[tuple[NodeId, int], int] = {}  # by voter and term
        self.disk = ServerDisk(member.id, founders, scheduler=scheduler, rng=rng, settings=settings)
        network.attach(self.id, self)

    @property
    def is_up(self) -> bool:
        return self.node is not None

    @property
    def raft(self) -> ServerState:
        """The Raft state of the running node."""
        assert self.node is not None, f"node {self.id} is down"
        return self.node.raft

    @property
    def is_paused(self) -> bool:
        return self.node is not None and self._process.is_paused

    @property
    def is_behind(self) -> bool:
        """Whether events are queued, waiting for a pause to end."""
        return self.node is not None and self._process.is_behind

    @property
    def clients(self) -> int:
        """The actual number of connected clients, regardless of the node's own count."""
        return len(self._connections)

    @property
    def has_applied_all(self) -> bool:
        """Whether the server is running and has applied its whole log."""
        return self.node is not None and self.node.state.last_applied == self.node.raft.last_index

    @property
    def works_on_snapshots(self) -> bool:
        return self.driver is not None and bool(self.driver.disk_tasks)

    @property
    def lacks_its_snapshot(self) -> bool:
        """Whether its snapshot is damaged and was not replaced yet."""
        return self.disk.record.lacks_snapshot

    def has_data_of(self, data_id: str) -> bool:
        """Whether the server still has this data directory. An initial member's id may be empty."""
        return data_id == self.disk.data_id if data_id else bool(self.founders)

    def take_snapshot_states(self) -> list[AppliedState]:
        """Returns and clears the states recorded when a snapshot was started or restored."""
        states = self._states.copy()
        self._states.clear()
        return states

    # ------------------------------------------------------------------ start and stop

    def start(self) -> None:
        """Starts a process, which recovers its state from the disk."""
        assert self.node is None
        self._process = self._new_process()
        self._client_hosts = count()
        self._is_leaving = False
        self._vote_asked_at.clear()
        self._note_activity()
        self.failure = None
        try:
            store = self.disk.open_store(release=str(self.levels))
        except StoppedError:
            self.happened["stopped in its start"] += 1
            self._lose_power("at an operation of its disk, while it started")
            return
        except StorageError as error:
            self._stop_by_itself(error)
            return
        self.happened["started"] += 1
        self.why_down = ""
        self.driver = self._new_driver(store)
        self.node = self.driver.node
        self._timing = timing = self._new_timing(self.driver)
        if self._handshakes:
            self._start_links(self.node, store, timing)
        else:
            for other in self._others:
                self.node.comparer.announced(other, takes_reports=True)
            self._notify_peers(up=True)
        timing.schedule_turn()

    def _new_process(self) -> Process:
        return Process(
            self._scheduler, before_each=self._note_activity, on_failure=self._process_failed
        )

    def _new_driver(self, store: Store) -> MemoryDriver:
        durable = store.take_durable_state()
        self.happened["started without its snapshot"] += durable.snapshot_is_lost
        if self.disk.record.recovered(durable):
            self.happened["found an unsynced write"] += 1
        node = Node(
            store.identity,
            durable=durable,
            rng=self._rng,
            now=self.clock.now,
            settings=msgspec.structs.replace(self._settings.node, levels=self.levels),
            info=NodeInfo(
                client_address=self._member.client_address,
                cluster_id=CLUSTER_ID,
                data_id=self.disk.data_id if self._handshakes else "",
                version="0",
                started_ms=self.clock.unix_ms,
            ),
            raft_state_bytes=store.raft_state_bytes,
            users=store.users,
            service=self.service,
            timer=self._processor or self._slices,
        )
        if self._processor is not None:
            self._processor.attach(node.replica.history)
        return CheckedDriver(
            node,
            store,
            self.clock,
            self._transmit,
            disk=self.disk,
            happened=self.happened,
            may_send_damaged=lambda peer, index: self._servers[peer].disk.may_send_damaged(index),
            states=self._states,
        )

    def _new_timing(self, driver: MemoryDriver) -> Timing:
        return DrawnTiming(
            driver,
            self._process,
            clock=self.clock,
            rng=self._rng,
            draw_sync_time=self.disk.draw_sync_time,
            turn_us=self._settings.turn_us,
            slice_us=self.slice_us,
            processor=self._processor,
            turn_ended=partial(self._turn_ended, driver.node),
        )

    def _start_links(self, node: Node, store: Store, timing: Timing) -> None:
        hello = Hello(
            cluster_id=CLUSTER_ID,
            sender=self.id,
            to=None,
            data_id=self.disk.data_id,
            boot=store.identity.boot,
            client_address=self._member.client_address,
            peer_address=f"server:{100 + self.id}",
            has_joined=not self.founders,
            life=f"{self.id}-{self.happened['started']}",
            levels=self.levels,
            features=(*FEATURES, RELEASE_PREFIX + node.overview.info.version),
            first_term=node.raft.current_term,
            first_index=node.raft.last_index,
            machine=self.service.announced,
        )
        self._links = SimulatedLinks(
            hello,
            node,
            owner=self,
            store=store,
            network=self._network,
            draw_pause=partial(self._rng.randrange, 1, self._settings.call_pause_us),
            peer=lambda peer: self._servers[peer]._links,  # noqa: SLF001 - of this class
            process=self._process,
            schedule_turn=timing.schedule_turn,
        )
        self._links.start()

    def learn_levels_and_clocks(self) -> None:
        """Gives a node without handshakes what it must know to raise the cluster's level."""
        if self.node is not None and not self._handshakes:
            for server in self._servers.values():
                self.node.level.announced(server.id, server.levels)
                self.node.level.dates.read(server.id, server.clock.unix_ms, self.clock.now)

    def leave(self) -> None:
        """Starts a shutdown: the node answers what it has read, and runs until it is killed."""
        self._is_leaving = True
        self.feed(Node.leave)
        for stream in list(self._connections):
            self.stream_ended(stream)

    def kill(self, *, power: bool) -> None:
        """Kills the process. `power` also cuts the power, so unsynced data may be lost."""
        if self.node is None:
            return
        if power:
            self._lose_power()
        else:
            self.why_down = "killed"
            self._end()
            self.disk.files.kill()

    def _lose_power(self, when: str = "") -> None:
        self.why_down = f"lost power {when}".rstrip()
        self._end()
        self.disk.files.crash(self._rng)

    def _stop_by_itself(self, error: StorageError | UnknownLevelError) -> None:
        self.happened["stopped by itself"] += 1
        self.failure = self.why_down = str(error)
        self._end()
        self.disk.files.kill()

    def _end(self) -> None:
        self.happened["ended"] += 1
        self._note_activity()
        self._process.end()
        if self._links is not None:
            self._links.end()
        if self.node is not None:
            self.happened["ended in an open entry"] += self.node.state.is_entry_open
            self.node.stop()
        self.node = self.driver = self._timing = self._links = None
        self._states.clear()
        streams, self._connections = self._connections, {}
        for stream in streams:
            stream.close()
        if not self._handshakes:
            for other in self._others:
                self._network.connection_lost(self.id, other)
            self._notify_peers(up=False)

    @property
    def _others(self) -> list[NodeId]:
        return [node for node in self._servers if node != self.id]

    def _notify_peers(self, *, up: bool) -> None:
        for other in self._others:
            report = partial(self._servers[other].link_changed, self.id, up=up)
            self._scheduler.after(self._network.latency(), report)

    def _note_activity(self) -> None:
        self.has_acted = True

    # ------------------------------------------------------------------ faults

    def pause(self, duration_us: int) -> None:
        """Stops the process for a while, as by SIGSTOP."""
        self._process.pause(duration_us)

    def suspend(self, duration_us: int) -> None:
        """Suspends the machine and its clock for a while, so the process cannot notice."""
        self.clock.stop_for(duration_us)
        self._process.pause(duration_us)

    def set_speed(self, *, step_ns: int) -> None:
        """Changes `Hardware.step_ns`, which must not be None."""
        assert self._processor is not None
        self._processor.step_ns = step_ns

    def jump_ahead(self, duration_us: int) -> None:
        """Makes the clock jump ahead, as if the machine had been suspended."""
        self.clock.jump(duration_us)
        self._reset_alarm()

    def correct_clock(self) -> None:
        """Makes the clock run at the correct rate from now on."""
        self.clock.correct_rate()
        self._reset_alarm()

    def _reset_alarm(self) -> None:
        if self._timing is not None:
            self._timing.schedule_alarm()

    def lose_disk(self, *, founds_again: bool = False) -> None:
        """Replaces the disk with an empty one. The node must then join or bootstrap again."""
        self.kill(power=False)
        self.why_down = "its disk is lost"
        self.founders = self.founders if founds_again else ()
        self.disk.replace(self.founders)
        self.failure = None

    def break_link(self, peer: NodeId) -> None:
        """Closes the connections to another server."""
        if self._links is None:
            self._network.connection_lost(self.id, peer)
            self.link_changed(peer, up=False)
        else:
            self._links.break_with(peer)

    def restore_link(self, peer: NodeId) -> None:
        """Undoes `break_link`; with handshakes, the servers connect again by themselves."""
        if self._links is None:
            self.link_changed(peer, up=True)

    # ------------------------------------------------------------------ events

    def feed(self, action: Callable[[Node], None], *, schedules_turn: bool = True) -> None:
        """Runs an action on the node if it is running, and by default schedules a turn."""
        node, timing = self.node, self._timing
        if node is None or timing is None:
            return

        def act() -> None:
            action(node)
            if schedules_turn:
                timing.schedule_turn()

        self._process.do(act)

    def received(self, sender: NodeId, message: PeerMessage) -> None:
        node, timing = self.node, self._timing
        if node is not None and timing is not None:
            self._process.do(partial(self._receive, node, timing, sender, message))

    def _receive(self, node: Node, timing: Timing, sender: NodeId, message: PeerMessage) -> None:
        if self._links is not None and not self._links.listens_to(sender):
            return
        if isinstance(message, InstallSnapshot):
            self.disk.record.offered(sender, message)
        elif isinstance(message, RequestVoteAnswer):
            self._note_wait_of_vote(sender, message)
        if node.replica.receive(sender, message, self.clock.now):
            timing.message_received(message)

    def link_changed(self, peer: NodeId, *, up: bool) -> None:
        self.feed(lambda node: node.replica.link_changed(peer, up=up, now=self.clock.now))

    def link_carries(self, peer: NodeId, *, is_carrying: bool) -> None:
        def report(node: Node) -> None:
            node.replica.link_carries(peer, is_carrying=is_carrying, now=self.clock.now)

        self.feed(report, schedules_turn=False)

    def sign_of_life(self, peer: NodeId) -> None:
        def report(node: Node) -> None:
            node.replica.sign_of_life(peer, self.clock.now)

        self.feed(report, schedules_turn=False)

    def stream_opened(self, stream: ClientStream) -> bool:
        if self.driver is None or self._timing is None or self._is_leaving:
            return False
        # Each connection gets its own host, so that failed logins do not slow down other clients.
        address = f"client-{next(self._client_hosts)}:1"
        self._connections[stream] = self.driver.open_connection(stream, address)
        self._timing.schedule_turn()
        return True

    def stream_data(self, stream: ClientStream, data: bytes) -> None:
        def feed(node: Node) -> None:
            if stream in self._connections:
                node.gateway.clients.client_data(self._connections[stream], data, self.clock.now)

        self.feed(feed)

    def stream_ended(self, stream: ClientStream) -> None:
        def finish(node: Node) -> None:
            if stream in self._connections:
                node.gateway.clients.finish_connection(self._connections[stream])

        self.feed(finish)

    def stream_lost(self, stream: ClientStream) -> None:
        def close(_node: Node) -> None:
            if self.driver is not None and stream in self._connections:
                self.driver.close_connection(self._connections.pop(stream))

        self.feed(close)

    # ------------------------------------------------------------------ called by the process

    def _transmit(self, envelope: Envelope) -> None:
        if isinstance(envelope.message, RequestVote):
            asked = envelope.to, envelope.message.term
            self._vote_asked_at.setdefault(asked, self._scheduler.now)
        if self._links is not None:
            self._links.send(envelope.to, envelope.message)
        else:
            deliver = partial(self._deliver, envelope.to)
            self._network.send(self.id, envelope.to, envelope.message, deliver)

    def _note_wait_of_vote(self, voter: NodeId, vote: RequestVoteAnswer) -> None:
        """Records how long a vote took if this candidate needs the vote's cluster time."""
        asked_at = self._vote_asked_at.pop((voter, vote.term), None)
        lacks_time = not self.raft.time_ms(self.clock.now)
        if asked_at is not None and vote.vote_granted and vote.time_ms and lacks_time:
            self._network.note_wait(since=asked_at)

    def _deliver(self, to: NodeId, sender: NodeId, message: PeerMessage) -> None:
        self._servers[to].received(sender, message)

    def _turn_ended(self, node: Node) -> None:
        if node.replica.tasks.is_busy:
            self.happened["job paused"] += 1
        if self._links is not None:
            self._links.turn_ended()

    def _process_failed(self, error: ProcessFailure) -> None:
        if isinstance(error, StoppedError):
            self._lose_power("in an operation of its disk")
        else:
            self._stop_by_itself(error)
