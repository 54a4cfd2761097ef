"""The main loop: feeds a sans-I/O node with network, disk and timer events, and does its I/O.

First, everything that arrives in one event loop iteration is passed to the node. Then the driver
runs one *turn*, in which it sends the node's messages, makes one log write and sends the replies.
Requests that arrive together therefore share one round of messages, one write and one fsync.

While clients are still sending, their requests wait briefly to form a batch (`Batcher`). A follower
without clients does only the urgent part of most turns (`Postponer`).
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable
from typing import Final, Protocol

from quorate.kv.acl.users import Users
from quorate.node.backup_tasks import BackupResult
from quorate.node.node import Node
from quorate.node.ready import NodeReady
from quorate.protocol.replies import Reply
from quorate.protocol.status import LinkFailure, Quarantine
from quorate.raft.configuration import Configuration, Membership, NodeId
from quorate.raft.messages import PeerMessage
from quorate.raft.ready import Acknowledged, ChunkToSend, Envelope, LogWrite, ReceivedChunk
from quorate.raft.server_state import ServerState
from quorate.replica.replica import ReplicaReady
from quorate.runtime.clock import monotonic_us, wall_clock_ms
from quorate.server.batching import Batcher, Postponer
from quorate.server.clients.clients import Clients
from quorate.server.disk.restoring import restore_sections
from quorate.server.disk.snapshot_worker import BackupWorker
from quorate.server.peers.queries import RelayClient
from quorate.server.ports.node_tls import NodeTls
from quorate.storage.identity import ReportedFailure
from quorate.storage.snapshots import SnapshotPart, StoredSnapshot
from quorate.wire.peer_hello import Hello

HAND_OVER_AFTER_S: Final = 0.25
"""After this time, a stopping leader hands its leadership over even if clients still wait."""
CLIENT_CLOSE_GRACE_S: Final = 0.25
"""How long a stopping node waits for clients to close their connections after the last reply.

Idle clients may not notice the end of the connection.
"""
SHORTEST_TIMER_US: Final = 1_000
"""uvloop rounds shorter delays to 0, which would make the node spin until the deadline."""

log = logging.getLogger("quorate")


class Peers(Protocol):
    """The links to the other nodes, as the driver sees them."""

    def send(self, to: NodeId, messages: list[PeerMessage]) -> None:
        """Sends messages, or drops them if there is no link."""

    def members_changed(self, membership: Membership) -> None:
        """Handles a member list that is new, or newly known to be committed."""

    def level_raised(self, level: int) -> None:
        """Handles a rise of the cluster's feature level."""

    def log_begun(self) -> None:
        """Handles the node's first entry or snapshot."""


class Log(Protocol):
    """The durable log, as the driver sees it."""

    @property
    def raft_state_bytes(self) -> int:
        """The size of the Raft state on the disk."""

    def write(self, write: LogWrite) -> bool:
        """Starts a write. Returns True if it is already durable; otherwise `written` follows."""


class SnapshotKeeper(Protocol):
    """Reads and writes snapshots on disk. Each call reports its completion to the driver."""

    def write(self, part: SnapshotPart) -> None:
        """Writes a part of a snapshot: `Driver.part_written` or `part_failed` follows."""

    def read(self, chunk: ChunkToSend) -> None:
        """Reads a piece of a snapshot: `Driver.chunk_read` or `snapshot_damaged` follows."""

    def receive(self, chunk: ReceivedChunk) -> None:
        """Writes a piece of the leader's snapshot: `Driver.chunk_written` follows."""

    def restore(self) -> None:
        """Reads the newest snapshot: `Driver.sections_read` follows repeatedly."""


class Driver:
    """Runs one node. `LinkListener` and `SnapshotListener` document the events that it handles.

    Args:
        backups: reads the files for backups, and is closed by `stop`. None if no client will
            request a backup.
        on_failure: called with a fatal error. By default the event loop reports the error.
        save_users: saves the users for the next start.
        save_quarantine: marks the data directory as quarantined.
        save_failure: saves a failure of the application's replicated class.
        save_checksums: saves the checksums of an embedded node's new replies.
        on_healing: called when an operator has asked the node to restart without data.
        tls: secures the commands that are relayed to other members.
    """

    def __init__(  # noqa: PLR0913 - keywords
        self,
        node: Node,
        loop: asyncio.AbstractEventLoop,
        *,
        peers: Peers,
        log: Log,
        snapshots: SnapshotKeeper,
        backups: BackupWorker | None = None,
        on_failure: Callable[[Exception], None] | None = None,
        save_users: Callable[[Users], None] | None = None,
        save_quarantine: Callable[[Quarantine], None] | None = None,
        save_failure: Callable[[ReportedFailure], None] | None = None,
        save_checksums: Callable[[], None] | None = None,
        on_healing: Callable[[], None] | None = None,
        tls: NodeTls | None = None,
    ) -> None:
        self.after_turn: Callable[[], None] | None = None
        """A callback with which an embedding application collects its results."""
        self._node = node
        self._replica = node.replica
        self._meter = node.meter
        self._loop = loop
        self._peers = peers
        self._log = log
        self._snapshots = snapshots
        self._backups = backups
        self._on_failure = on_failure
        self._save_users = save_users
        self._save_quarantine = save_quarantine
        self._save_failure = save_failure
        self._save_checksums = save_checksums
        self._on_healing = on_healing
        self._serving = node.overview.serving
        self._relay = RelayClient(tls, self._relay_answered)
        self._leadership = _LeadershipLog(node.raft)
        self._membership = node.raft.membership
        self._settled: Configuration | None = None  # `_membership`'s, once committed
        self._clients = Clients(
            node.gateway, on_data=self._client_sent, on_event=self._schedule_turn
        )
        self._batcher = Batcher()
        self._postponer = Postponer(node.raft)
        self._level = 1
        self._highest_level = node.level.levels.highest
        self._is_log_empty = node.raft.last_index == 0
        self._needs_turn = False
        self._is_check_scheduled = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_us = 0
        self._stopped = False
        self._awaited: tuple[Callable[[], bool], asyncio.Future[None]] | None = None

    @property
    def clients(self) -> Clients:
        return self._clients

    def start(self) -> None:
        self._schedule_turn()

    def stop(self) -> None:
        """Ignores everything that arrives from now on."""
        self._stopped = True
        self._node.stop()
        self._relay.close()
        if self._timer is not None:
            self._timer.cancel()
        if self._backups is not None:
            self._backups.close()

    async def leave(self) -> None:
        """Stops reading from clients, answers what was read, and transfers leadership.

        As a result, a command that has no reply when its connection closes was never executed. This
        can take as long as a command may run, and longer if a client does not read its replies.
        Each connection closes as soon as its own commands are answered.
        """
        clients = self._clients
        self._node.leave()
        clients.leave()
        # Answer first, because pending commands would have to restart after a leader change.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(HAND_OVER_AFTER_S):
                await self._until(self._has_answered)
        await self.hand_over()
        clients.finish_all()
        await self._until(lambda: self._has_answered() and clients.have_read_all)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLIENT_CLOSE_GRACE_S):
                await self._until(lambda: clients.are_gone)
        await self.hand_over()  # this node may have been elected meanwhile

    def _has_answered(self) -> bool:
        return self._node.gateway.is_idle and self._clients.have_all_answers

    async def hand_over(self) -> None:
        """Tries to transfer leadership while this node leads and another node could."""
        raft = self._node.raft
        while raft.is_transferring or self._node.transfer_leadership(monotonic_us()):
            await self._until(lambda: not raft.is_transferring)

    async def _until(self, condition: Callable[[], bool]) -> None:
        """Waits for the turn after which the condition holds."""
        future = self._loop.create_future()
        self._awaited = condition, future
        self._schedule_turn()
        await future

    # ------------------------------------------------------------------ as `LinkListener`

    def received(self, sender: NodeId, messages: list[PeerMessage]) -> None:
        if self._stopped:
            return
        now, needs_turn = monotonic_us(), False
        for message in messages:
            needs_turn |= self._replica.receive(sender, message, now)
        if not needs_turn:
            return
        if self._is_check_scheduled or not self._postponer.may_postpone(messages, now):
            self._schedule_turn()
            return
        try:
            self._do_urgent_work()
        except Exception as error:  # noqa: BLE001 - reported
            self._report_failure(error)

    def link_changed(self, peer: NodeId, *, up: bool) -> None:
        if not self._stopped:
            self._replica.link_changed(peer, up=up, now=monotonic_us())
            self._schedule_turn()

    def link_carries(self, peer: NodeId, *, is_carrying: bool) -> None:
        if not self._stopped:
            self._replica.link_carries(peer, is_carrying=is_carrying, now=monotonic_us())

    def sign_of_life(self, peer: NodeId) -> None:
        if not self._stopped:
            self._replica.sign_of_life(peer, monotonic_us())

    def link_made(self, peer: NodeId) -> None:
        self._node.overview.link_made(peer)

    def link_failed(self, peer: NodeId, failure: str, code: LinkFailure) -> None:
        self._node.overview.link_failed(peer, failure, code)

    def peer_announced(self, hello: Hello) -> None:
        if not self._stopped:
            self._node.peer_announced(hello, wall_clock_ms(), monotonic_us())

    def peer_identified(self, peer: NodeId, data_id: str) -> None:
        if not self._stopped:
            self._node.members.identified(peer, data_id)
            self._schedule_turn()

    def removed(self) -> None:
        if not self._stopped:
            self._node.removed()
            self._schedule_turn()

    def acknowledged_by(self, peer: NodeId) -> Acknowledged | None:
        return self._node.raft.acknowledged_by(peer)

    # ------------------------------------------------------------------ the disk

    def written(self, number: int) -> None:
        """Notes that a write to the log is durable."""
        if not self._stopped:
            self._persisted(number)
            self._schedule_turn()

    def part_written(self, stored: StoredSnapshot | None) -> None:
        if not self._stopped:
            self._replica.snapshot_written(stored, monotonic_us())
            self._schedule_turn()

    def part_failed(self) -> None:
        if not self._stopped:
            self._replica.snapshot_failed(monotonic_us())
            self._schedule_turn()

    def chunk_read(self, envelope: Envelope | None) -> None:
        if envelope is not None and not self._stopped:
            self._peers.send(envelope.to, [envelope.message])

    def snapshot_damaged(self, index: int) -> None:
        if not self._stopped:
            self._replica.snapshot_damaged(index, monotonic_us())
            self._schedule_turn()

    def chunk_written(self, chunk: ReceivedChunk, next_offset: int) -> None:
        if not self._stopped:
            self._replica.chunk_written(chunk, next_offset, monotonic_us())
            self._schedule_turn()

    def sections_read(self, sections: list[bytes]) -> bool:
        if self._stopped:
            return False
        try:
            has_more = restore_sections(self._replica, sections, monotonic_us())
        except Exception as error:  # noqa: BLE001 - reported
            self._report_failure(error)
            return False
        self._schedule_turn()
        return has_more

    # ------------------------------------------------------------------ the turn

    def request_turn(self) -> None:
        """Schedules a turn after the node was changed outside one, such as by `Node.local`."""
        self._schedule_turn()

    def _client_sent(self) -> None:
        if self._batcher.has_many_clients:  # with few clients, spare the check a clock read
            self._batcher.data_arrived()
        self._postponer.data_arrived()
        if not self._is_check_scheduled:
            self._schedule_check()

    def _schedule_turn(self) -> None:
        self._needs_turn = True
        self._schedule_check()

    def _schedule_check(self) -> None:
        """Checks whether a turn is due, after everything that has arrived is handled."""
        if not self._is_check_scheduled:
            self._is_check_scheduled = True
            self._loop.call_soon(self._run_turn_if_due)

    def _run_turn_if_due(self) -> None:
        self._is_check_scheduled = False
        if self._stopped:
            return
        waits = self._batcher.needs_check and self._batcher.should_wait(monotonic_us())
        if waits and not (
            self._needs_turn or self._clients.has_unprocessed_data or self._node.gateway.has_answers
        ):
            self._schedule_check()
        else:
            self._needs_turn = False
            try:
                self._run_turn(submits=not waits)
            except Exception as error:  # noqa: BLE001 - reported
                self._report_failure(error)
            except BaseException as interruption:  # Ctrl-C: the application may resume its loop
                self._report_failure(RuntimeError(f"{interruption!r} has interrupted the node"))
                raise

    def _report_failure(self, error: Exception) -> None:
        self.stop()  # an entry may have been applied in part
        if self._on_failure is None:
            raise error
        self._on_failure(error)

    def _do_urgent_work(self) -> None:
        """Does only the work that the leader is waiting for."""
        while self._replica.has_urgent:
            ready = self._replica.take_urgent(monotonic_us())
            assert ready is not None
            self._send_messages(ready.messages)
            self._use_disk(ready)

    def _run_turn(self, *, submits: bool) -> None:
        clients = self._clients
        clients.begin_turn()
        self._do_urgent_work()
        began_at = now = monotonic_us()
        replies = 0
        has_more = True
        while has_more:
            # A follower's clients wait for a leader's read index or offer, which needs no turn.
            if messages := self._replica.take_messages():
                self._send_messages(messages)
                now = monotonic_us()  # sending may have told Raft of a lost link, at a later time
            ready = self._node.take_ready(now, submits=submits)
            self._save_marks(ready)
            self._send_messages(ready.replica.messages)
            replies += len(ready.clients.replies)
            if ready.clients.users is not None and self._save_users is not None:
                self._save_users(ready.clients.users)
            clients.carry_out(ready.clients)
            for ticket, address, command in ready.clients.relays:
                self._relay.send(ticket, address, command)
            for task in ready.clients.backup_tasks:
                assert self._backups is not None, "a node with clients has a worker for backups"
                self._backups.do(task, self._backup_task_done)
            has_more = self._use_disk(ready.replica)
            now = monotonic_us()
        self._batcher.replies_sent(replies)
        if self._batcher.needs_check:
            self._schedule_check()
        self._note_membership()
        if self._is_log_empty and self._node.raft.last_index > 0:
            self._is_log_empty = False
            self._peers.log_begun()
        level = self._node.level
        if self._level < self._highest_level and level.present != self._level:
            self._level = level.present
            self._peers.level_raised(self._level)
        self._leadership.note()
        clients.end_turn()
        if self._serving.is_healing_requested and self._on_healing is not None:
            self._on_healing()
        self._postponer.turn_ended(began_at, now, awaits_commits=self._replica.awaits_commits)
        self._set_timer(now)
        if self.after_turn is not None:
            self.after_turn()
        if self._awaited is not None and self._awaited[0]():
            future, self._awaited = self._awaited[1], None
            if not future.done():
                future.set_result(None)

    def _save_marks(self, ready: NodeReady) -> None:
        """Saves what the next start must know, before peers or callers learn of it."""
        if self._save_checksums is not None:
            self._save_checksums()
        if ready.quarantine is not None and self._save_quarantine is not None:
            self._save_quarantine(ready.quarantine)
        if ready.replica.failure is not None:
            assert self._save_failure is not None, "a node with a class has a store"
            self._save_failure(ready.replica.failure)

    def _relay_answered(self, ticket: int, reply: Reply) -> None:
        self._node.gateway.relay_answered(ticket, reply)
        self._schedule_turn()

    def _backup_task_done(self, result: BackupResult) -> None:
        self._node.gateway.backup_task_done(result)
        self._schedule_turn()

    def _note_membership(self) -> None:
        raft, known = self._node.raft, self._membership
        if raft.configuration is self._settled:
            return
        self._membership = raft.membership
        self._settled = raft.configuration if self._membership.is_committed else None
        if self._membership != known:
            self._peers.members_changed(self._membership)

    def _send_messages(self, messages: list[Envelope]) -> None:
        if not messages:
            return
        if len(messages) == 1:
            self._peers.send(messages[0].to, [messages[0].message])
            return
        by_peer: dict[NodeId, list[PeerMessage]] = {}
        for envelope in messages:
            by_peer.setdefault(envelope.to, []).append(envelope.message)
        for peer, batch in by_peer.items():
            self._peers.send(peer, batch)

    def _use_disk(self, ready: ReplicaReady) -> bool:
        """Works on snapshots and writes to the log.

        Returns:
            Whether the write is durable already and the node has more to do because of it.
        """
        if ready.snapshot_part is not None:
            self._snapshots.write(ready.snapshot_part)
        for to_send in ready.chunks_to_send:
            self._snapshots.read(to_send)
        for received in ready.received_chunks:
            self._snapshots.receive(received)
        if ready.restore_from is not None:
            self._snapshots.restore()
        if ready.write is None:
            return False
        self._meter.sync_began(ready.write, monotonic_us())
        if not self._log.write(ready.write):
            return False
        self._persisted(ready.write.number)
        return self._replica.has_ready

    def _persisted(self, number: int) -> None:
        now = monotonic_us()
        self._meter.sync_ended(now)
        self._replica.persisted(number, now, raft_state_bytes=self._log.raft_state_bytes)

    # ------------------------------------------------------------------ the clock

    def _set_timer(self, now: int) -> None:
        due = self._node.deadline(now)
        if due is None:
            return
        delay_us = max(due - now, SHORTEST_TIMER_US) if due > now else 0
        if self._timer is not None:
            if self._timer_us <= now + delay_us:
                return  # the timer fires early, which is harmless, and is then set again
            self._timer.cancel()
        self._timer_us = now + delay_us
        self._timer = self._loop.call_later(delay_us / 1e6, self._wake)

    def _wake(self) -> None:
        self._timer = None
        if not self._stopped:
            self._replica.wake(monotonic_us())
            self._schedule_turn()


class _LeadershipLog:
    """Logs the leader whenever it has changed."""

    def __init__(self, raft: ServerState) -> None:
        self._raft = raft
        self._me = raft.me
        self._logged_term = raft.current_term
        self._logged_leader: NodeId | None = None

    def note(self) -> None:
        """Logs what has changed since the last call."""
        term, leader = self._raft.current_term, self._raft.leader
        if leader == self._logged_leader and (leader is None or term == self._logged_term):
            return
        if self._logged_leader == self._me:
            log.warning("node %d lost the leadership of term %d", self._me, self._logged_term)
        if leader == self._me:
            log.info("node %d became leader of term %d", self._me, term)
        elif leader is not None:
            log.info("node %d follows node %d, the leader of term %d", self._me, leader, term)
        elif self._logged_leader != self._me:
            log.info("node %d no longer knows a leader", self._me)
        self._logged_term, self._logged_leader = term, leader
