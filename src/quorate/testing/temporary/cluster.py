"""`TemporaryCluster`: real nodes for the length of a `with` block."""

import contextlib
import shlex
import tempfile
from collections.abc import Callable, Iterable, Iterator, Mapping
from os import PathLike
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, NamedTuple, Self

from quorate.client.clerk.blocking import Clerk
from quorate.raft.configuration import MAX_MEMBERS
from quorate.testing.temporary.loop_thread import LoopThread
from quorate.testing.temporary.node import TemporaryNode
from quorate.testing.temporary.supervisor import TIMEOUT_S, Supervisor

if TYPE_CHECKING:
    from quorate.client.redis_py.blocking import Redis

_OWN_OPTIONS = frozenset(
    {"--id", "--data-dir", "--client", "--peer", "--member", "--listen-client", "--listen-peer"}
    | {"--initialize", "--join", "--rejoin"}
)
_LOCKING_OPTIONS = ("--tls-", "--admin-password-file", "--reset-admin")
_TIMING_OPTIONS = ("--election-timeout-ms", "--heartbeat-ms", "--config")
_QUICK_ELECTION = ("--election-timeout-ms", "100", "--heartbeat-ms", "50")
"""For a single node, which waits for one election timeout at its start."""


class _StartedCluster(NamedTuple):
    supervisor: Supervisor
    loop: LoopThread
    nodes: tuple[TemporaryNode, ...]
    resources: contextlib.ExitStack


class TemporaryCluster:
    """A new cluster of real processes, on free ports and in a temporary directory.

        with TemporaryCluster() as cluster:
            store = cluster.redis()
            store.set("greeting", "hello")
            cluster.leader().kill()
            assert store.get("greeting") == b"hello"

    Entering the context waits until all nodes serve. Leaving it kills them and removes their data;
    an exception gets the ends of their logs as a note. The nodes also end if this process is
    killed. All methods block, and work in any thread and inside a running event loop.

    Args:
        nodes: the number of nodes.
        serve_options: options of `quorate serve` for all nodes, as a list or as one string.
        parent_dir: where to make the temporary directory; by default in that of the system.

    Raises:
        LocalClusterError: on entering, if a node does not start; the text says why.
    """

    def __init__(
        self,
        nodes: int = 3,
        *,
        serve_options: str | Iterable[str | int | PathLike[str]] = (),
        parent_dir: str | PathLike[str] | None = None,
    ) -> None:
        if type(nodes) is not int or not 1 <= nodes <= MAX_MEMBERS:
            raise ValueError(f"nodes is a number from 1 to {MAX_MEMBERS}, not {nodes!r}")
        self._size = nodes
        self._serve_options = _parse_options(serve_options)
        if nodes == 1 and not any(word.startswith(_TIMING_OPTIONS) for word in self._serve_options):
            self._serve_options += _QUICK_ELECTION
        self._parent_dir = parent_dir
        self._client_closers: list[Callable[[], object]] = []
        self._started: _StartedCluster | None = None

    def __enter__(self) -> Self:
        if self._started is not None:
            raise RuntimeError("the cluster runs already: make another TemporaryCluster")
        with contextlib.ExitStack() as stack:
            folder = tempfile.TemporaryDirectory(prefix="quorate-", dir=self._parent_dir)
            directory = Path(stack.enter_context(folder)).absolute()
            supervisor = Supervisor(directory, self._size, self._serve_options)
            loop = stack.enter_context(contextlib.closing(LoopThread()))
            loop.call(supervisor.open_proxies)
            stack.callback(loop.call, supervisor.close)
            stack.callback(self._close_clients, keep=0)
            nodes = tuple(
                TemporaryNode(node, supervisor, loop, self._client_closers)
                for node in supervisor.members
            )
            self._started = _StartedCluster(supervisor, loop, nodes, stack.pop_all())
        try:
            loop.call(supervisor.found)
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
        """`redis://HOST:PORT,HOST:PORT,...`, for `quorate.Redis`; plain clients need a node's."""
        return f"redis://{self.servers}"

    @property
    def celery_url(self) -> str:
        """`redis://HOST:PORT;redis://HOST:PORT;...`, for Celery's `broker_url`."""
        return ";".join(node.url for node in self.nodes)

    @property
    def sentinels(self) -> list[tuple[str, int]]:
        """The host and port of each node, for `redis.Sentinel`; the service is `mymaster`."""
        return [(node.host, node.port) for node in self.nodes]

    def clerk(self, **options: Any) -> Clerk:  # noqa: ANN401 - those of `Clerk`
        """Returns a `Clerk` for all nodes, which is closed for you."""
        clerk = Clerk(self.servers, **options)
        self._client_closers.append(clerk.close)
        return clerk

    def redis(self, **options: Any) -> "Redis":  # noqa: ANN401 - those of redis-py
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
        """Waits until the nodes that form a majority follow one leader, and returns it.

        A node that is down, paused or cut off from the majority is never returned.

        Raises:
            LocalClusterError: at once if there is no majority, or after `timeout` seconds.
        """
        supervisor, loop, nodes, _ = self._running
        return nodes[loop.call(supervisor.wait_for_leader, timeout).id - 1]

    def followers(self) -> list[TemporaryNode]:
        """Waits for a leader, and returns the other nodes that have a process."""
        leader = self.leader()
        return [node for node in self.nodes if node is not leader and node.is_running]

    def cut_off(self, *nodes: TemporaryNode) -> None:
        """Cuts the links between these nodes and all others. Clients still reach every node.

        Nothing is refused or closed: as in a real network, the data does not arrive.
        """
        supervisor, loop, own, _ = self._running
        for node in nodes:
            if node not in own:
                raise ValueError(
                    f"{node!r} is no node of this cluster: give nodes such as cluster.leader() or "
                    "cluster.nodes[0], each as an argument of its own"
                )
        if not 0 < len(set(nodes)) < len(own):
            raise ValueError(
                "cut_off needs at least one node on each side; to make a node unreachable for "
                "clients, pause it"
            )
        loop.call(supervisor.cut_off, {node.id for node in nodes})

    def heal(self) -> None:
        """Restores all links."""
        self._running.loop.call(self._running.supervisor.heal)

    # ------------------------------------------------------------------ one test of many

    @contextlib.contextmanager
    def fresh(self) -> Iterator[Self]:
        """A context for one of many tests that share the cluster.

        Entering it ends all faults and connections, removes keys, scripts, functions and users, and
        restores the settings. If the members were changed or the user `default` was locked out, a
        new cluster starts at the same addresses. Leaving it closes the clients made inside.
        """
        self._running.loop.call(self._running.supervisor.reset)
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
