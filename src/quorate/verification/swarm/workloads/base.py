"""The base classes for workloads and their clients.

A `Workload` owns some clients, and checks their replies against the final state. Most clients use
one connection at a time (`ConnectingClient`), and the simplest follow a script on each connection
(`ScriptedClient`). To add a workload, subclass `Workload` and list the subclass in `World`.
"""

import random
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Generator, Iterator, Sequence
from functools import partial
from typing import ClassVar, NamedTuple

from quorate.kv.reads import read
from quorate.node.node import Node
from quorate.simulator.checks.history import NumberedWrite
from quorate.simulator.client_drivers import Client
from quorate.simulator.cluster import SimulatedCluster, address_of
from quorate.simulator.machines.network import ZONES, ClientStream, Dial, StreamClient
from quorate.simulator.machines.scheduler import Scheduler
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.settings import RunOptions
from quorate.wire.resp_client import ReceivedReply, ReplyParser, encode_command

Script = Generator[Sequence[str] | int, list[ReceivedReply]]
"""A generator that controls one connection.

It yields commands to send together and receives their replies, or yields the maximum length of a
random pause. The script is dropped if its connection breaks. When the script returns, the
connection is closed.
"""

_RECONNECT_US = 100_000


class ClientSetup(NamedTuple):
    """The arguments that every client needs."""

    servers: list[str]
    """The server addresses. The client picks one at random for each connection."""
    dial: Dial
    scheduler: Scheduler
    rng: random.Random


class Workload(ABC):
    """The clients that test one feature in a run, and the check on their results."""

    name: ClassVar[str]
    """The workload's name, which seeds `rng` and prefixes the event names in the report."""

    def __init__(self, cluster: SimulatedCluster, dial: Dial, options: RunOptions) -> None:
        self.cluster = cluster
        self.scheduler = cluster.scheduler
        self._dial = dial
        self._zone = random.Random(f"first zone of {self.name} in {options.seed}").randrange(ZONES)
        self.options = options
        self.rng = random.Random(f"{self.name} of {options.seed}")
        self.clients: dict[str, Client] = {}
        """The clients by name. The world starts and stops them."""
        self.counts = Counter[str]()
        """How often each event has happened, by name."""
        self.writes = 0
        """How many numbered writes have begun."""

    @property
    def now(self) -> int:
        return self.scheduler.now

    @property
    def may_lack_commands(self) -> bool:
        """Whether the cluster starts below the latest level, and rightly rejects newer commands."""
        return self.options.upgrade or self.cluster.has_lost_first_level

    def is_too_early(self, code: str) -> bool:
        """Whether an error code may only mean that the cluster's level lacks the command."""
        return self.may_lack_commands and code == "ERR"

    def place_client(self) -> Dial:
        """Returns the `Dial` for a new client, which is in the zone after the previous client's."""
        self._zone += 1
        return self.cluster.dial_from(self._zone, self._dial)

    def setup(
        self, servers: list[str] | None = None, *, rng: random.Random | None = None
    ) -> ClientSetup:
        """Returns a client's setup; by default with all servers and the workload's generator."""
        return ClientSetup(
            servers or self.cluster.addresses, self.place_client(), self.scheduler, rng or self.rng
        )

    def scripted(
        self, new_script: Callable[[str], Script], servers: Sequence[SimulatedServer] = ()
    ) -> Client:
        """Returns a client of these servers; by default of all, including non-members."""
        return ScriptedClient(self.setup([address_of(each.id) for each in servers]), new_script)

    def begin_write(self) -> NumberedWrite:
        self.writes += 1
        return NumberedWrite(self.writes, self.now)

    def wind_down(self, _members: list[SimulatedServer], /) -> Iterator[Callable[[], str]]:
        """Shuts down the clients that keep running after `stop`, once the cluster is healthy.

        After each stage of the shutdown, this yields a function that describes what is still
        missing. The world runs until that function returns "".
        """
        return iter(())

    @abstractmethod
    def check(self, node: Node, /) -> None:
        """Compares all replies with a node's final state, or raises `HistoryError`."""

    @property
    def memory_in_keys(self) -> int:
        """The memory that a node may use for this workload, as an equivalent number of keys."""
        return 0

    @property
    def happened(self) -> dict[str, int]:
        """This workload's part of `RunReport.happened`."""
        return {f"{self.name}: {event}": times for event, times in self.counts.items()}


def value_at(node: Node, key: bytes) -> bytes:
    """Returns a string from a node's own state; empty if the key is missing."""
    value = node.state.query(read(b"GET", key))
    assert value is None or isinstance(value, bytes)
    return value or b""


class ConnectingClient(StreamClient):
    """The base class for clients with one plain connection at a time, to a random server."""

    def __init__(self, setup: ClientSetup) -> None:
        self._servers, self._dial, self._scheduler, self._rng = setup
        self._address = ""
        self._stream: ClientStream | None = None
        self._parser = ReplyParser()
        self._stopped = False

    def start(self) -> None:
        if not self._stopped:
            self._connect()

    def stop(self) -> None:
        self._stopped = True

    def break_connection(self) -> None:
        if self._stream is not None:
            self._stream.close()

    def _connect(self) -> None:
        self._address, self._parser = self._rng.choice(self._servers), ReplyParser()
        self._stream = self._dial(self._address, self)


class ScriptedClient(ConnectingClient):
    """Follows a script on each of its connections. `new_script` gets the server's address."""

    def __init__(self, setup: ClientSetup, new_script: Callable[[str], Script]) -> None:
        super().__init__(setup)
        self._new_script = new_script
        self._script: Script | None = None
        self._replies: list[ReceivedReply] = []
        self._awaited = 0

    @property
    def is_idle(self) -> bool:
        return self._stream is None

    def _advance(self, script: Script | None, replies: list[ReceivedReply]) -> None:
        if script is None or script is not self._script:
            return
        assert self._stream is not None
        try:
            step = script.send(replies) if replies else next(script)
        except StopIteration:
            step = None
        if step is None or self._stopped:
            self._stream.close()
        elif isinstance(step, int):
            self._scheduler.after(self._rng.randrange(1, step), partial(self._advance, script, []))
        else:
            self._awaited, self._replies = len(step), []
            self._stream.send_to_server(b"".join(encode_command(*line.split(" ")) for line in step))

    # ------------------------------------------------------------------ called by its stream

    def connected(self) -> None:
        self._script = self._new_script(self._address)
        self._advance(self._script, [])

    def data_received(self, data: bytes) -> None:
        self._replies += self._parser.receive(data)
        if len(self._replies) == self._awaited:
            self._advance(self._script, self._replies)

    def connection_lost(self) -> None:
        self._stream = self._script = None
        self._scheduler.after(self._rng.randrange(1, _RECONNECT_US), self.start)
