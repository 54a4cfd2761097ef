"""`TemporaryCluster` and `TemporaryNode`: the public API for testing against real nodes.

The node processes run for the duration of a `with` block. All methods block. They delegate to the
`Supervisor`, which runs on an event loop in a background thread.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shlex
import tempfile
import threading
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from os import PathLike
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, NamedTuple, Self

import uvloop

from quorate.client.clerk.blocking import Clerk
from quorate.client.core.settings import ClerkSettings
from quorate.protocol.addresses import parse_address
from quorate.raft.configuration import MAX_MEMBERS, NodeId
from quorate.testing.temporary.supervisor import TIMEOUT_S, Supervisor

if TYPE_CHECKING:
    from redis import Redis as PlainRedis

    from quorate.client.redis_py.blocking import Redis


_TAIL_LINES = 20

_OWN_OPTIONS = frozenset(
    {"--id", "--data-dir", "--client", "--peer", "--member", "--listen-client", "--listen-peer"}
    | {"--initialize", "--join", "--rejoin"}
)
_LOCKING_OPTIONS = ("--tls-", "--admin-password-file", "--reset-admin")
_TIMING_OPTIONS = ("--election-timeout-ms", "--heartbeat-ms", "--config")
_QUICK_ELECTION = ("--election-timeout-ms", "100", "--heartbeat-ms", "50")
"""Short timeouts for a single-node cluster, which waits for one election timeout at startup."""


class TemporaryNode:
    """A node in a `TemporaryCluster`.

    A method raises `RuntimeError` if the node is in the wrong state for it, for example if you
    resume a node that is not paused.

    Attributes:
        id: the node id: 1, 2, 3, ...
        host: the host that clients connect to.
        port: the client port, which stays the same when the node restarts.
        address: `HOST:PORT`.
        url: `redis://HOST:PORT`, for redis-py, Celery and any other client.
    """

    def __init__(
        self,
        node: NodeId,
        supervisor: Supervisor,
        loop: _LoopThread,
        client_closers: list[Callable[[], object]],
    ) -> None:
        self.id = node
        self.address = supervisor.servers[node - 1]
        self.host, self.port = parse_address(self.address)
        self.url = f"redis://{self.address}"
        self._supervisor = supervisor
        self._loop = loop
        self._client_closers = client_closers

    def __repr__(self) -> str:
        return f"<TemporaryNode {self.id} at {self.address}>"

    # ------------------------------------------------------------------ clients

    def clerk(self) -> Clerk:
        """Returns a `Clerk` that uses only this node, and is closed for you."""
        clerk = Clerk(self.address, settings=ClerkSettings(learns_servers=False))
        self._client_closers.append(clerk.close)
        return clerk

    def redis(self, **options: Any) -> PlainRedis:  # noqa: ANN401 - those of redis-py
        """Returns a plain `redis.Redis` that uses only this node, and is closed for you."""
        from redis import Redis  # noqa: PLC0415 - an optional package

        client = Redis(self.host, self.port, **options)
        self._client_closers.append(client.close)
        return client

    # ------------------------------------------------------------------ the process

    @property
    def is_running(self) -> bool:
        """Whether the node's process is alive. A paused node counts as running."""
        return self._loop.call(lambda: self.id in self._supervisor.running)

    def kill(self) -> None:
        """Kills the process with SIGKILL, to simulate a crash."""
        self._loop.call(self._supervisor.kill_node, self.id)

    def stop(self) -> None:
        """Stops the process with SIGTERM, as a deployment would. A leader hands over first."""
        self._loop.run(self._supervisor.stop_node, self.id)

    def start(self) -> None:
        """Restarts the node with its data. Waits for a leader if the node is in a majority."""
        self._loop.run(self._supervisor.start_nodes, self.id)

    def pause(self) -> None:
        """Freezes the process with SIGSTOP. Connections stay open, but get no replies."""
        self._loop.call(self._supervisor.pause_node, self.id)

    def resume(self) -> None:
        """Lets a paused process continue."""
        self._loop.call(self._supervisor.resume_node, self.id)

    def log(self) -> str:
        """Returns the node's log output since the cluster started or `fresh` last reset it."""
        return self._loop.call(self._supervisor.log, self.id)

    def report(self) -> str:
        """Returns the node's state and the end of its log, as a failed test shows them."""
        state = self._loop.call(self._supervisor.describe, self.id)
        lines = self.log().splitlines()[-_TAIL_LINES:]
        heading = "its log ends with:" if lines else "it has logged nothing"
        return "\n    ".join([f"Quorate {state}, at {self.address}; {heading}", *lines])


class TemporaryCluster:
    """A new cluster of real processes, on free ports and in a temporary directory.

        with TemporaryCluster() as cluster:
            store = cluster.redis()
            store.set("greeting", "hello")
            cluster.leader().kill()
            assert store.get("greeting") == b"hello"

    Entering the context waits until all nodes are serving. Leaving it kills the nodes and deletes
    their data. If the block raises an exception, the last lines of each node's log are attached as
    a note. The nodes also exit if this process is killed.

    All methods block. You can call them from any thread, and from inside a running event loop.

    Args:
        nodes: the number of nodes.
        serve_options: `quorate serve` options for all nodes, as a list or as one string.
        parent_dir: where to create the cluster's directory. Defaults to the system's temporary
            directory.

    Raises:
        LocalClusterError: on entering, if a node fails to start. The message says why.
    """

    def __init__(
        self,
        nodes: int = 3,
        *,
        serve_options: str | Iterable[str | int | PathLike[str]] = (),
        parent_dir: str | PathLike[str] | None = None,
    ) -> None:
        if type(nodes) is not int or not 1 <= nodes <= MAX_MEMBERS:
            raise ValueError(f"nodes must be a number from 1 to {MAX_MEMBERS}, not {nodes!r}")
        self._size = nodes
        self._serve_options = _parse_options(serve_options)
        if nodes == 1 and not any(word.startswith(_TIMING_OPTIONS) for word in self._serve_options):
            self._serve_options += _QUICK_ELECTION
        self._parent_dir = parent_dir
        self._client_closers: list[Callable[[], object]] = []
        self._started: _StartedCluster | None = None

    def __enter__(self) -> Self:
        if self._started is not None:
            raise RuntimeError("the cluster is already running: create another TemporaryCluster")
        with contextlib.ExitStack() as stack:
            temporary = tempfile.TemporaryDirectory(prefix="quorate-", dir=self._parent_dir)
            directory = Path(stack.enter_context(temporary)).absolute()
            supervisor = Supervisor(directory, self._size, self._serve_options)
            loop = stack.enter_context(contextlib.closing(_LoopThread()))
            loop.run(supervisor.open_proxies)
            stack.callback(loop.run, supervisor.close)
            stack.callback(self._close_clients, keep=0)
            nodes = tuple(
                TemporaryNode(node, supervisor, loop, self._client_closers)
                for node in supervisor.nodes
            )
            self._started = _StartedCluster(supervisor, loop, nodes, stack.pop_all())
        try:
            loop.run(supervisor.found)
        except BaseException as error:
            self.__exit__(type(error), error, error.__traceback__)
            raise
        return self

    def __exit__(
        self,
        exception_type: type[BaseException] | None,
        exception: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        with self._running.resources:
            try:
                if exception is not None and not isinstance(exception, KeyboardInterrupt):
                    exception.add_note(self.report())
            finally:
                self._started = None

    @property
    def _running(self) -> _StartedCluster:
        if self._started is None:
            raise RuntimeError(
                "the cluster does not run: use it inside `with TemporaryCluster() as cluster:`"
            )
        return self._started

    # ------------------------------------------------------------------ addresses and clients

    @property
    def nodes(self) -> tuple[TemporaryNode, ...]:
        """All nodes, running or not, in the order of their ids."""
        return self._running.nodes

    @property
    def servers(self) -> str:
        """`HOST:PORT,HOST:PORT,...`, for a Clerk and for `--servers`."""
        return ",".join(node.address for node in self.nodes)

    @property
    def url(self) -> str:
        """`redis://HOST:PORT,HOST:PORT,...`, for `quorate.Redis`. Plain clients use `node.url`."""
        return f"redis://{self.servers}"

    @property
    def celery_url(self) -> str:
        """`redis://HOST:PORT/0;redis://HOST:PORT/0;...`, for Celery's `broker_url`."""
        return ";".join(f"{node.url}/0" for node in self.nodes)

    @property
    def sentinels(self) -> list[tuple[str, int]]:
        """The host and port of each node, for `redis.Sentinel`; the service is `mymaster`."""
        return [(node.host, node.port) for node in self.nodes]

    def clerk(self, **options: Any) -> Clerk:  # noqa: ANN401 - those of `Clerk`
        """Returns a `Clerk` for all nodes, which is closed for you."""
        clerk = Clerk(self.servers, **options)
        self._client_closers.append(clerk.close)
        return clerk

    def redis(self, **options: Any) -> Redis:  # noqa: ANN401 - those of redis-py
        """Returns a `quorate.Redis` for all nodes, which is closed for you."""
        from quorate import Redis  # noqa: PLC0415 - it needs an optional package

        client = Redis(self.servers, **options)
        self._client_closers.append(client.close)
        return client

    def _close_clients(self, *, keep: int) -> None:
        while len(self._client_closers) > keep:
            self._client_closers.pop()()

    # ------------------------------------------------------------------ roles and faults

    def leader(self, *, timeout: float = TIMEOUT_S) -> TemporaryNode:
        """Waits until the nodes in the majority agree on a leader, and returns the leader.

        A node that is down, paused or partitioned from the majority is never returned.

        Raises:
            LocalClusterError: immediately if there is no majority, or after `timeout` seconds.
        """
        supervisor, loop, nodes, _ = self._running
        return nodes[loop.run(supervisor.wait_for_leader, timeout).id - 1]

    def followers(self) -> list[TemporaryNode]:
        """Waits for a leader, and returns the other running nodes, including paused ones."""
        leader = self.leader()
        return [node for node in self.nodes if node is not leader and node.is_running]

    def cut_off(self, *nodes: TemporaryNode) -> None:
        """Partitions these nodes from all other nodes. Clients can still reach every node.

        No connection is refused or closed. As in a real partition, the data simply does not arrive.
        """
        supervisor, loop, own, _ = self._running
        for node in nodes:
            if node not in own:
                raise ValueError(
                    f"{node!r} is not a node of this cluster: pass nodes such as cluster.leader() "
                    "or cluster.nodes[0], each as a separate argument"
                )
        if not 0 < len(set(nodes)) < len(own):
            raise ValueError(
                "cut_off needs at least one node on each side; to make a node unreachable for "
                "clients, pause it"
            )
        loop.call(supervisor.cut_off, {node.id for node in nodes})

    def heal(self) -> None:
        """Removes all network partitions."""
        self._running.loop.call(self._running.supervisor.heal)

    # ------------------------------------------------------------------ sharing between tests

    @contextlib.contextmanager
    def fresh(self) -> Iterator[Self]:
        """Returns a context manager that resets a shared cluster for the next test.

        Entering the context repairs all faults, closes all connections, deletes keys, scripts,
        functions and users, and restores the settings. If the membership was changed or the
        `default` user was locked out, a new cluster starts at the same addresses. Leaving the
        context closes the clients that were created inside it.
        """
        self._running.loop.run(self._running.supervisor.reset)
        earlier_clients = len(self._client_closers)
        try:
            yield self
        finally:
            self._close_clients(keep=earlier_clients)

    def report(self) -> str:
        """Returns the state of each node and the end of its log, as a failed test shows them."""
        return "\n".join(node.report() for node in self.nodes)


def _parse_options(given: str | Iterable[str | int | PathLike[str]]) -> list[str]:
    if isinstance(given, Mapping):
        raise TypeError('serve_options is a list or a string, such as "--maxmemory 64MiB"')
    options = shlex.split(given) if isinstance(given, str) else [str(word) for word in given]
    for name in (option.partition("=")[0] for option in options):
        if name in _OWN_OPTIONS:
            raise ValueError(f"the cluster chooses {name} itself: remove it from serve_options")
        if name.startswith(_LOCKING_OPTIONS):
            raise ValueError(
                f"a temporary cluster has no TLS and no administrator's password: remove {name} "
                "from serve_options. To test logins, add a user with ACL SETUSER"
            )
    return options


class _LoopThread:
    """A background event loop that keeps the cluster's proxies running, whatever the test does.

    It uses uvloop, whose timers keep running even if a test freezes Python's clocks.
    """

    def __init__(self) -> None:
        self._pid = os.getpid()
        self._loop = uvloop.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="quorate", daemon=True)
        self._thread.start()

    def run[**Arguments, Result](
        self,
        function: Callable[Arguments, Coroutine[Any, Any, Result]],
        *arguments: Arguments.args,
        **options: Arguments.kwargs,
    ) -> Result:
        """Runs a coroutine function on the loop, and waits for its result."""
        if self._loop.is_closed():
            raise RuntimeError("the cluster has ended: use it only inside its `with` block")
        if os.getpid() != self._pid:
            raise RuntimeError(
                "only the process that started a cluster can control it: pass its addresses to a "
                "forked process"
            )
        future = asyncio.run_coroutine_threadsafe(function(*arguments, **options), self._loop)
        try:
            return future.result()
        finally:
            future.cancel()  # in case of Ctrl-C or a test timeout

    def call[**Arguments, Result](
        self,
        function: Callable[Arguments, Result],
        *arguments: Arguments.args,
        **options: Arguments.kwargs,
    ) -> Result:
        """Calls a plain function on the loop, and waits for its result."""

        async def work() -> Result:
            return function(*arguments, **options)

        return self.run(work)

    def close(self) -> None:
        self.run(_cancel_other_tasks)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


async def _cancel_other_tasks() -> None:
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


class _StartedCluster(NamedTuple):
    supervisor: Supervisor
    loop: _LoopThread
    nodes: tuple[TemporaryNode, ...]
    resources: contextlib.ExitStack
