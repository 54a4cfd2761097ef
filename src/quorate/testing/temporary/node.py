"""One node of a `TemporaryCluster`."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from quorate.client.clerk.blocking import Clerk
from quorate.client.core.settings import ClerkSettings
from quorate.protocol.addresses import parse_address
from quorate.raft.configuration import NodeId
from quorate.testing.temporary.loop_thread import LoopThread
from quorate.testing.temporary.supervisor import Supervisor

if TYPE_CHECKING:
    from redis import Redis

_TAIL_LINES = 20


class TemporaryNode:
    """A node of a `TemporaryCluster`. A method that does not fit its state raises `RuntimeError`.

    Attributes:
        id: 1, 2, 3, ...
        host: the host for clients.
        port: the port for clients; it stays the same when the node starts again.
        address: `HOST:PORT`.
        url: `redis://HOST:PORT`, for redis-py, Celery and any other client.
    """

    def __init__(
        self,
        node: NodeId,
        supervisor: Supervisor,
        loop: LoopThread,
        client_closers: list[Callable[[], object]],
    ) -> None:
        self.id = node
        self.address = supervisor.members[node].client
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

    def redis(self, **options: Any) -> "Redis":  # noqa: ANN401 - those of redis-py
        """Returns a plain `redis.Redis` that uses only this node, and is closed for you."""
        from redis import Redis  # noqa: PLC0415 - an optional package

        client = Redis(self.host, self.port, **options)
        self._client_closers.append(client.close)
        return client

    # ------------------------------------------------------------------ the process

    @property
    def is_running(self) -> bool:
        """Whether it has a process, which may be paused."""
        return self._loop.call(self._supervisor.is_running, self.id)

    def kill(self) -> None:
        """Ends the process with SIGKILL, as in a crash."""
        self._loop.call(self._supervisor.kill, self.id)

    def stop(self) -> None:
        """Ends the process with SIGTERM, as in a deployment: a leader hands over first."""
        self._loop.call(self._supervisor.stop, self.id)

    def start(self) -> None:
        """Starts the node again with its data. If it is part of a majority, waits for a leader."""
        self._loop.call(self._supervisor.start, self.id)

    def pause(self) -> None:
        """Freezes the process with SIGSTOP: its connections stay open, and nothing answers."""
        self._loop.call(self._supervisor.pause, self.id)

    def resume(self) -> None:
        """Lets a paused process continue."""
        self._loop.call(self._supervisor.resume, self.id)

    def log(self) -> str:
        """Returns what the node has logged since the cluster was started or last made `fresh`."""
        return self._loop.call(self._supervisor.log, self.id)

    def report(self) -> str:
        """Returns the node's state and the end of its log, as a failed test shows them."""
        state = self._loop.call(self._supervisor.describe, self.id)
        lines = self.log().splitlines()[-_TAIL_LINES:]
        heading = "its log ends with:" if lines else "it has logged nothing"
        return "\n    ".join([f"Quorate {state}, at {self.address}; {heading}", *lines])
