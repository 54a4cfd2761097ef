"""Clients that connect straight to a node without a session, and announce their libraries.

A node decides by a client's library how long a write may wait, and when it is rejected
(`protocol.client_libraries`). These clients send at a given rate, however slowly the node answers.
Some of them disconnect, or close only their side, while they wait. None retries a write.

Each write appends to a key of its own, so the final state shows how often it was executed:

- An acknowledged write was executed exactly once, and one that was rejected never.
- A write was executed at most once if its reply was `UNKNOWN`, was muted or was lost.
- A read sees the acknowledged writes that came before it in its pipeline, and no later write.
- Overload rejects neither a job, nor the write of a client that waits without a limit.
"""

import enum
import random
from collections import Counter, deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, NamedTuple

import msgspec

from quorate.kv.work import TOO_MUCH_WORK
from quorate.node.node import Node
from quorate.protocol.client_libraries import NO_RESEND, SIDEKIQ_JOB_FIELD
from quorate.protocol.overload import OVERLOADED
from quorate.protocol.replies import ErrorReply
from quorate.simulator.cluster import SECOND_US, SimulatedCluster, address_of
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.base import value_at
from quorate.wire.resp_client import ReceivedReply, ReplyParser, encode_command


class Library(NamedTuple):
    """What a client announces, and how it behaves."""

    name: bytes = b""
    version: bytes = b""
    client_name: bytes = b""
    gives_up_us: int = 0
    """After how long without a reply the client closes its connection; 0 for never."""
    shares_connection: bool = False
    """Whether the client sends further calls on a connection that awaits replies."""
    is_patient: bool = False
    """Whether the node knows that the client neither times out nor resends."""


LIBRARIES: Final = (
    Library(),
    Library(b"ioredis", b"5.4.1", shares_connection=True, is_patient=True),
    Library(b"redis-py", b"7.0.1"),
    Library(b"redis-py", b"8.0.0", gives_up_us=5 * SECOND_US),
    Library(b"Lettuce", b"6.5.0", shares_connection=True),
    Library(b"redis-py", b"8.0.0", b"worker-" + NO_RESEND, is_patient=True),
)
_MAX_CONNECTIONS: Final = 200
_JOBS: Final = 0.08
"""The fraction of calls whose writes look like Sidekiq's jobs."""
_MUTED: Final = 0.08
"""The fraction of calls in which some writes are muted."""
_WITH_READS: Final = 0.3
_ABANDONED: Final = 0.12
"""The fraction of calls whose connection is closed at a random time, unless they are answered."""
_ABANDONED_WITHIN_US: Final = 5 * SECOND_US


class Outcome(enum.Enum):
    """What a client knows about a write. The value is how often it may have been executed."""

    ACKNOWLEDGED = (1,)
    NOT_EXECUTED = (0,)
    UNKNOWN = (0, 1)


class UniqueWrite(msgspec.Struct, eq=False):
    """Appends `value` to a key that no other write uses."""

    key: bytes
    value: bytes
    script: bytes | None
    """A script that appends its argument to its key; None for a plain `APPEND`."""
    outcome: Outcome = Outcome.UNKNOWN

    @property
    def words(self) -> list[bytes]:
        start = [b"APPEND"] if self.script is None else [b"EVAL", self.script, b"1"]
        return [*start, self.key, self.value]


class DirectClients:
    """The connections of all libraries to one cluster, and the record of their writes."""

    def __init__(self, cluster: SimulatedCluster, rng: random.Random) -> None:
        self.counts = Counter[str]()
        """How often each event has happened, by name."""
        self._cluster = cluster
        self._rng = rng
        self._writes: list[UniqueWrite] = []
        self._connections: list[_Connection] = []

    @property
    def is_idle(self) -> bool:
        """Whether every open connection has all its replies."""
        return not any(each.awaited for each in self._connections)

    def new_write(
        self, script: bytes | None, *, value: bytes = b"x", is_job: bool = False
    ) -> UniqueWrite:
        """Returns a write that `check` covers. The caller sends it, and sets its outcome."""
        key = b"%b%d" % (SIDEKIQ_JOB_FIELD if is_job else b"write:", len(self._writes))
        self._writes.append(UniqueWrite(key, value, script))
        return self._writes[-1]

    def call(
        self, server: SimulatedServer, scripts: Sequence[bytes | None], *, value: bytes = b"x"
    ) -> None:
        """Lets a random library send a pipeline, with a write for each of the `scripts`."""
        rng = self._rng
        connection = self._take_connection(server, rng.choice(LIBRARIES))
        if connection is None:
            return
        is_job, has_muted, has_reads = (rng.random() < x for x in (_JOBS, _MUTED, _WITH_READS))
        for script in scripts:
            write = self.new_write(script, value=value, is_job=is_job)
            if has_reads and rng.random() < 0.4:
                connection.add([b"GET", write.key], partial(self._take_earlier_read, write))
            if has_muted and rng.random() < 0.6:
                connection.add([b"CLIENT", b"REPLY", b"SKIP"], None)
                connection.add(write.words, None)
                self.counts["muted writes"] += 1
            else:
                connection.add(write.words, partial(self._take_reply, connection.library, write))
            if has_reads and rng.random() < 0.2:
                connection.add([b"GET", write.key], partial(self._take_later_read, write))
        connection.flush()
        if rng.random() < _ABANDONED:
            self._give_up_after(rng.randrange(1, _ABANDONED_WITHIN_US), connection)
        elif connection.library.gives_up_us:
            self._give_up_after(connection.library.gives_up_us, connection)

    def check(self, node: Node) -> None:
        """Compares all replies with a node's final state, or raises `HistoryError`."""
        for write in self._writes:
            times = len(value_at(node, write.key)) // len(write.value)
            if times not in write.outcome.value:
                raise HistoryError(
                    f"a write whose outcome was {write.outcome.name} was executed {times} times: "
                    f"{write.key!r}"
                )

    def _take_connection(self, server: SimulatedServer, library: Library) -> _Connection | None:
        self._connections = [each for each in self._connections if each.is_open or each.awaited]
        shares = library.shares_connection and self._rng.random() < 0.5
        for each in reversed(self._connections):
            fits = each.library is library and each.server is server and each.is_open
            if fits and (shares or not each.awaited):
                return each
        if len(self._connections) >= _MAX_CONNECTIONS:
            return None
        self._connections.append(_Connection(self._cluster, server, library))
        return self._connections[-1]

    def _give_up_after(self, delay_us: int, connection: _Connection) -> None:
        def give_up() -> None:
            if connection.is_open and connection.awaited and connection.calls == calls:
                only_its_side = self._rng.random() < 0.7
                self.counts["half-closed" if only_its_side else "disconnected"] += 1
                connection.close(only_its_side=only_its_side)

        calls = connection.calls
        self._cluster.scheduler.after(delay_us, give_up)

    def _take_reply(self, library: Library, write: UniqueWrite, reply: ReceivedReply) -> None:
        match reply:
            case int(length) if length == len(write.value):
                write.outcome, event = Outcome.ACKNOWLEDGED, "acknowledged"
            case ErrorReply("NOTEXECUTED", text) if text == OVERLOADED:
                if library.is_patient or write.key.startswith(SIDEKIQ_JOB_FIELD):
                    raise HistoryError(f"overload has rejected {write.key!r} of {library}")
                write.outcome, event = Outcome.NOT_EXECUTED, "rejected for overload"
            case ErrorReply("NOTEXECUTED" | "NOTLEADER"):
                write.outcome, event = Outcome.NOT_EXECUTED, "not executed"
            case ErrorReply(_, text) if TOO_MUCH_WORK in text:
                write.outcome, event = Outcome.NOT_EXECUTED, "rolled back"
            case ErrorReply("UNKNOWN"):
                event = "unknown"
            case _:
                raise HistoryError(f"the write of {write.key!r} was answered {reply!r}")
        self.counts[f"writes {event}"] += 1

    @staticmethod
    def _take_earlier_read(write: UniqueWrite, reply: ReceivedReply) -> None:
        if isinstance(reply, bytes):
            raise HistoryError(f"a read has seen the write behind it, of {write.key!r}")

    @staticmethod
    def _take_later_read(write: UniqueWrite, reply: ReceivedReply) -> None:
        if reply is None and write.outcome is Outcome.ACKNOWLEDGED:
            raise HistoryError(f"a read has missed the write before it, of {write.key!r}")


class _Connection:
    """One connection of a library. It never reconnects."""

    def __init__(
        self, cluster: SimulatedCluster, server: SimulatedServer, library: Library
    ) -> None:
        self.server = server
        self.library = library
        self.is_open = True
        """Whether the client can still send."""
        self.calls = 0
        self.awaited: deque[Callable[[ReceivedReply], None]] = deque()
        """The receiver of each missing reply."""
        self._parser = ReplyParser()
        self._unsent: list[bytes] = []
        self._stream = cluster.dial(address_of(server.id), self)
        if library.name:
            self.add([b"CLIENT", b"SETINFO", b"LIB-NAME", library.name], _expect_ok)
            self.add([b"CLIENT", b"SETINFO", b"LIB-VER", library.version], _expect_ok)
        if library.client_name:
            self.add([b"CLIENT", b"SETNAME", library.client_name], _expect_ok)

    def add(self, words: list[bytes], on_reply: Callable[[ReceivedReply], None] | None) -> None:
        """Adds a command to the next call. `on_reply` is None if the command gets no reply."""
        self._unsent.append(encode_command(*words))
        if on_reply is not None:
            self.awaited.append(on_reply)

    def flush(self) -> None:
        self.calls += 1
        self._stream.send_to_server(b"".join(self._unsent))
        self._unsent.clear()

    def close(self, *, only_its_side: bool) -> None:
        self.is_open = False
        if only_its_side:
            self._stream.end_input()
        else:
            self._stream.close()

    # ------------------------------------------------------------------ called by its stream

    def connected(self) -> None:
        """Does nothing: `flush` does not wait for the connection."""

    def data_received(self, data: bytes) -> None:
        for reply in self._parser.receive(data):
            if not self.awaited:
                raise HistoryError(f"{reply!r} answers no command")
            self.awaited.popleft()(reply)

    def connection_lost(self) -> None:
        self.is_open = False
        self.awaited.clear()


def _expect_ok(reply: ReceivedReply) -> None:
    if reply != b"OK":
        raise HistoryError(f"a library was announced, and the reply was {reply!r}")
