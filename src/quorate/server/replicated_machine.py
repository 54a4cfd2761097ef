"""Runs a user's own state machine on several nodes, inside the user's process.

Each node is a complete Quorate node, with Raft, log, snapshots and sessions, but without a client
port. Calls come from this process.
"""

import asyncio
import contextlib
import logging
import os
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Generic, Self, TypeVar

import msgspec

from quorate.client.core.errors import NotExecutedError, OutcomeUnknownError, exception_of
from quorate.kv.data.event_stream import KeyInterest
from quorate.kv.data.key_counts import KeyCounts
from quorate.kv.data.settings import DEFAULT_SETTINGS
from quorate.kv.figures import Figures
from quorate.node.calls.request_sizes import REQUEST_BYTES
from quorate.node.calls.requests import Read, Request, Write
from quorate.node.node import Node
from quorate.node.service import Service
from quorate.node.settings import NodeSettings
from quorate.protocol.replies import ErrorReply
from quorate.protocol.status import NodeInfo
from quorate.raft.configuration import Member, NodeId
from quorate.replica.failures import ApplyError
from quorate.replica.state_machine import StateMachine
from quorate.runtime.files.data_directory import check_needed_files
from quorate.runtime.files.disk import DirectoryDisk
from quorate.runtime.tls_settings import TlsSettings
from quorate.server.config import ServerConfig
from quorate.server.driver import Driver
from quorate.server.founding import attend_founding
from quorate.server.ports.listening import listen
from quorate.server.ports.node_tls import NodeTls
from quorate.server.process.finding_log import warn_without_leader
from quorate.server.process.setup import running_tasks
from quorate.server.running_node import RunningNode, initialize_store, open_store
from quorate.storage.identity import Identity, has_identity, load_identity
from quorate.wire.resp_client import ReceivedReply, ReplyParser
from quorate.wire.resp_reply import RespVersion, encode_reply

FOUNDING_PATIENCE_S = 0.5
"""How long a new cluster waits for members that do not answer. Its first calls wait meanwhile."""

_log = logging.getLogger("quorate")

QueryT = TypeVar("QueryT")
ResultT = TypeVar("ResultT")


class ReplicatedMachine(Generic[QueryT, ResultT]):
    """A state machine of which each node of a cluster holds a copy.

    All nodes execute the same commands, in the same order and exactly once. Use it as an
    asynchronous context manager:

        async with ReplicatedMachine(Counter, node=1, members=MEMBERS, directory="one") as counter:
            await counter.apply(b"5")

    Args:
        new_machine: creates the machine in its initial state; usually its class.
        node: the id of this node.
        members: the address `HOST:PORT` of every node, this one included, by id. It is the same on
            all nodes.
        directory: keeps this node's data. Never start two nodes on copies of one directory.
        cluster: the name of the cluster. Nodes of clusters with different names refuse each other.
        settings: limits and timeouts.
        tls: the certificates that authenticate and encrypt the links; None for plain text.
    """

    def __init__(
        self,
        new_machine: Callable[[], StateMachine[QueryT, ResultT]],
        *,
        node: int,
        members: Mapping[int, str],
        directory: str | os.PathLike[str],
        cluster: str = "machine",
        settings: NodeSettings | None = None,
        tls: TlsSettings | None = None,
    ) -> None:
        if node not in members:
            raise ValueError(f"node {node} is not among the members {sorted(members)}")
        self._service = Service(lambda: _Machine(new_machine()), _encode_machine_reply)
        self._config = ServerConfig(
            node=NodeId(node),
            data_dir=os.fspath(directory),
            client_address="",
            peer_address=members[node],
            members=tuple(Member(NodeId(each), members[each]) for each in sorted(members)),
            initialize=cluster,
            settings=settings or NodeSettings(),
            tls=tls,
        )
        self._cluster = cluster
        self._stack = contextlib.AsyncExitStack()
        self._node: Node | None = None
        self._driver: Driver | None = None
        self._is_leaving = False
        self._client = _LocalClient()
        self._connection = 0

    # ------------------------------------------------------------------ calls

    async def apply(self, command: bytes) -> bytes:
        """Executes a command once on every node; returns the machine's reply.

        Raises:
            NotExecutedError: there was no leader in time. The command will never be executed.
            OutcomeUnknownError: the command was executed once or not at all.
        """
        limit = self._config.settings.limits.max_value_bytes
        if len(command) > limit:
            raise ValueError(f"a command has at most {limit} bytes, not {len(command)}")
        reply = await self._call(Write(_as_bytes(command)), size=len(command))
        assert isinstance(reply, bytes)
        return reply

    async def query(self, query: QueryT) -> ResultT:
        """Answers a query from a state that includes every command finished before this call.

        Raises:
            UnavailableError: there was no leader in time.
            Exception: whatever the machine raises.
        """
        answers: list[ResultT | _QueryError] = []
        # The result stays in this process, so it is not encoded.
        await self._call(Read(query, answers.append), size=0)
        answer = answers[0]
        if isinstance(answer, _QueryError):
            raise answer.error
        return answer

    @property
    def leader(self) -> int | None:
        """The id of the node that leads, as far as this node knows."""
        return None if self._node is None else self._node.raft.leader

    async def _call(self, request: Request, *, size: int) -> ReceivedReply:
        if self._client.failure is not None:
            raise self._client.failure
        if self._driver is None or self._is_leaving:
            raise NotExecutedError("the node is not running: use it within `async with`")
        future: asyncio.Future[ReceivedReply] = asyncio.get_running_loop().create_future()
        self._client.waiting.append(future)
        self._driver.clients.request(self._connection, request, size=REQUEST_BYTES + size)
        reply = await future
        if isinstance(reply, ErrorReply):
            raise exception_of(reply.code)(f"{reply.code} {reply.text}")
        return reply

    # ------------------------------------------------------------------ the node

    async def __aenter__(self) -> Self:
        """Starts the node.

        Raises:
            CannotListenError: its address is in use or does not belong to this machine.
            StorageError: its data directory cannot be used.
            ValueError: the directory belongs to another node or cluster, or the files for TLS
                cannot be used.
        """
        async with self._stack:
            await self._start()
            self._stack = self._stack.pop_all()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Hands leadership over and stops the node."""
        await self._stack.aclose()

    async def _start(self) -> None:
        config, enter = self._config, self._stack.enter_context
        tls = None
        if config.tls is not None:
            tls = NodeTls(config.tls, config.node, config.peer_address)
            tls.set_cluster(self._cluster)
        peers = enter(closing(await listen((config.peer_address,), kind="peer")))
        check_needed_files(Path(config.data_dir))
        disk = enter(DirectoryDisk(config.data_dir, create=True))
        if not has_identity(disk):
            initialize_store(config, disk, tls, self._cluster)
        self._check_owner(load_identity(disk))
        store = enter(closing(open_store(config, disk, tls)))
        running = RunningNode(
            config, self._service, store, peers, tls=tls, process=NodeInfo(), on_failure=self._fail
        )
        enter(closing(running))
        self._stack.push_async_callback(running.stop)
        self._node, self._driver, self._client = running.node, running.driver, _LocalClient()
        self._connection = running.driver.clients.connected(self._client)
        self._stack.push_async_callback(self._leave, running.driver)
        await running.start()
        founding = attend_founding(running, patience_s=FOUNDING_PATIENCE_S)
        enter(running_tasks(founding, warn_without_leader(running.node.raft)))

    def _check_owner(self, identity: Identity) -> None:
        config = self._config
        if (identity.node, identity.cluster_id) != (config.node, self._cluster):
            raise ValueError(
                f"{config.data_dir} belongs to node {identity.node} of cluster "
                f"{identity.cluster_id!r}: give node {config.node} of cluster "
                f"{self._cluster!r} a directory of its own"
            )

    async def _leave(self, driver: Driver) -> None:
        self._is_leaving = True
        self._client.disconnect = partial(driver.clients.lost, self._connection)
        try:
            if self._client.failure is None:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(self._config.settings.stop_timeout_s):
                        await driver.leave()
        finally:  # also if the program cancels the wait
            self._driver, self._is_leaving = None, False
            self._client.end(OutcomeUnknownError("the node was stopped"))

    def _fail(self, error: BaseException) -> None:
        """Stops the node after an error of its disk or machine.

        Its state is unknown then, so it must not go on. Every call raises the error from now on.
        """
        _log.error("node %d has stopped: %r", self._config.node, error, exc_info=error)
        if self._driver is not None:
            self._driver.stop()
        if isinstance(error, ApplyError):
            error = error.original  # callers catch the exceptions of their own machine
        self._client.failure = error
        self._client.end(error)


class _QueryError(msgspec.Struct, frozen=True):
    """An error that a machine has raised in `query`."""

    error: Exception


def _as_bytes(data: bytes | bytearray | memoryview) -> bytes:
    """Accepts a bytearray or a memoryview too, which the compiled core would refuse."""
    return data if isinstance(data, bytes) else bytes(memoryview(data))


class _Machine(Generic[QueryT, ResultT]):
    """A user's machine. An error in `query` goes to the caller, and does not stop the node."""

    def __init__(self, machine: StateMachine[QueryT, ResultT]) -> None:
        self._machine = machine

    def apply(self, command: bytes) -> bytes:
        return _as_bytes(self._machine.apply(command))

    def query(self, query: QueryT, /) -> ResultT | _QueryError:
        try:
            return self._machine.query(query)
        except Exception as error:  # noqa: BLE001 - passed on to the caller
            return _QueryError(error)

    def snapshot(self) -> Iterator[bytes]:
        return map(_as_bytes, self._machine.snapshot())

    def restore(self, section: bytes) -> None:
        self._machine.restore(section)

    def dismantle(self) -> Iterator[None]:
        return self._machine.dismantle()

    def digest(self) -> bytes:
        return self._machine.digest()

    def listen(self) -> None:
        """Does nothing: such a machine has no events."""

    def report_keys(self, interest: KeyInterest) -> None:
        """Does nothing: such a machine has no keys."""

    def count_keys(self, counts: KeyCounts) -> None:
        """Does nothing: such a machine has no keys."""

    def take_events(self) -> tuple[()]:
        return ()

    def figures(self, *, is_entry_open: bool) -> Figures:  # noqa: ARG002 - it has no keys
        return Figures([], 0, DEFAULT_SETTINGS)


class _LocalClient:
    """The calls of this process, as one client of the node.

    Attributes:
        waiting: one future for each call without a reply, in order.
        failure: why the node does not run any more.
        disconnect: closes the connection. Set during a stop, which would otherwise wait for that.
    """

    def __init__(self) -> None:
        self.waiting: deque[asyncio.Future[ReceivedReply]] = deque()
        self.failure: BaseException | None = None
        self.disconnect: Callable[[], None] | None = None
        self._parser = ReplyParser()

    def end(self, error: BaseException) -> None:
        """Raises an error in all unanswered calls."""
        while self.waiting:
            future = self.waiting.popleft()
            if not future.done():
                future.set_exception(error)

    # ------------------------------------------------------------------ as a `ClientConnection`

    def send(self, data: bytes) -> None:
        """Completes the oldest calls with these replies."""
        for reply in self._parser.receive(data):
            future = self.waiting.popleft()
            if not future.done():  # else the call was cancelled
                future.set_result(reply)

    @property
    def unsent_bytes(self) -> int:
        """Always 0: replies are taken at once."""
        return 0

    def close_when_sent(self) -> None:
        """Fails the calls that the node has not answered."""
        self.end(OutcomeUnknownError("the node has ended the connection"))
        if self.disconnect is not None:
            asyncio.get_running_loop().call_soon(self.disconnect)

    finish_when_sent = abort = close_when_sent

    def pause_reading(self) -> None:
        """Does nothing: calls wait for their replies."""

    def resume_reading(self) -> None:
        """Does nothing: calls wait for their replies."""


def _encode_machine_reply(reply: bytes, _version: RespVersion) -> bytes:
    return encode_reply(reply, 2)
