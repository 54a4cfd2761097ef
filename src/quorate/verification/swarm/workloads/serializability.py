"""A workload that runs transactions on a few shared keys, and checks strict serializability."""

import random
from collections.abc import Callable, Sequence

from quorate.checker.transactions import Executed, NotSerializableError, check_transactions
from quorate.node.node import Node
from quorate.protocol.replies import ErrorReply
from quorate.simulator.client_drivers import Command
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.machines.network import Dial
from quorate.simulator.settings import RunOptions
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.base import ClientSetup, ConnectingClient, Workload
from quorate.wire.resp_client import ReceivedReply, encode_command

_CLIENTS = 3
_PAUSE_US = 60_000
"""The longest pause between two transactions of a client."""

_KEYS = ("red", "green", "blue")
_COUNTER = "count"
TRANSACTED_KEYS = (*_KEYS, _COUNTER)
_CERTAIN = {"ERR", "EXECABORT", "NOTEXECUTED", "NOTLEADER", "UNAVAILABLE", "WRONGTYPE"}
"""Errors after which nothing was executed."""


class TransactionWorkload(Workload):
    name = "transactions"

    def __init__(self, cluster: SimulatedCluster, dial: Dial, options: RunOptions) -> None:
        super().__init__(cluster, dial, options)
        self._histories: list[list[Executed]] = [[] for _ in range(_CLIENTS)]
        """For each client, the transactions that were executed, or may have been."""
        for number, history in enumerate(self._histories):
            name = f"transactions-{number}"
            rng = random.Random(f"transactions {number} of {options.seed}")
            self.clients[name] = _TransactionClient(self.setup(rng=rng), name, history)

    def check(self, _node: Node) -> None:
        try:
            check_transactions([each for history in self._histories for each in history])
        except NotSerializableError as error:
            raise HistoryError(str(error), *error.transactions) from error

    @property
    def happened(self) -> dict[str, int]:
        return {"transactions": sum(map(len, self._histories))}


class _TransactionClient(ConnectingClient):
    """Executes transactions one at a time, each on a new connection to a random server.

    Some transactions read and write between `MULTI` and `EXEC`. Some watch and read their keys
    first. Others are a single command: a conditional write, or a read of all keys. Every value that
    the client writes starts with the client's name.
    """

    def __init__(self, setup: ClientSetup, name: str, history: list[Executed]) -> None:
        super().__init__(setup)
        self._name = name
        self._history = history
        self._is_over = True
        self._rounds = 0
        self._replies: list[ReceivedReply] = []
        self._awaited = 0
        self._first: Sequence[Command] = ()
        self._then: Callable[[], None] = self.start
        # The current transaction. It counts for the history once its last commands are sent.
        self._is_sent = False
        self._begun = 0
        self._read: dict[str, str | None] = {}
        self._written: dict[str, str] = {}
        self._counts = False

    @property
    def is_idle(self) -> bool:
        return self._is_over

    def start(self) -> None:
        """Begins the next transaction."""
        self._is_over = self._stopped
        if self._is_over:
            return
        self._rounds += 1
        self._is_sent, self._read, self._written, self._counts = False, {}, {}, False
        begin = self._rng.choice((self._all_at_once, self._watch, self._compare, self._look))
        begin()

    # ------------------------------------------------------------------ kinds of transactions

    def _draw_keys(self) -> list[str]:
        return self._rng.sample(_KEYS, self._rng.randrange(1, len(_KEYS) + 1))

    def _draw_values(self, keys: list[str]) -> None:
        """Decides what to set: at least one key, and only keys that were read."""
        written = keys[: self._rng.randrange(1, len(keys) + 1)]
        self._written = dict.fromkeys(written, f"{self._name}.{self._rounds}")

    def _all_at_once(self) -> None:
        keys = self._draw_keys()
        self._draw_values(keys)
        self._counts = True
        reads: list[Command] = [("GET", key) for key in keys]
        sets: list[Command] = [("SET", key, value) for key, value in self._written.items()]
        commands = [("MULTI",), *reads, *sets, ("INCR", _COUNTER), ("EXEC",)]
        self._dial_and_send(commands, then=lambda: self._take_exec(keys), is_last=True)

    def _watch(self) -> None:
        keys = self._draw_keys()
        commands = [("WATCH", *keys), *[("GET", key) for key in keys]]
        self._dial_and_send(commands, then=lambda: self._change_watched(keys))

    def _change_watched(self, keys: list[str]) -> None:
        self._note_read(keys, self._replies[1:])
        self._draw_values(keys)
        sets: list[Command] = [("SET", key, value) for key, value in self._written.items()]
        self._send([("MULTI",), *sets, ("EXEC",)], then=lambda: self._take_exec([]), is_last=True)

    def _compare(self) -> None:
        key = self._rng.choice(_KEYS)
        self._dial_and_send([("GET", key)], then=lambda: self._replace(key))

    def _replace(self, key: str) -> None:
        self._note_read([key], self._replies)
        self._draw_values([key])
        old = self._read[key]
        condition: Command = ("NX",) if old is None else ("IFEQ", old)
        command = ("SET", key, self._written[key], *condition)
        self._send([command], then=self._take_set, is_last=True)

    def _look(self) -> None:
        self._dial_and_send([("MGET", *_KEYS)], then=self._take_values, is_last=True)

    # ------------------------------------------------------------------ their replies

    def _note_read(self, keys: Sequence[str], values: Sequence[ReceivedReply]) -> None:
        for key, value in zip(keys, values, strict=True):
            assert value is None or isinstance(value, bytes)
            self._read[key] = None if value is None else value.decode()

    def _take_exec(self, keys: list[str]) -> None:
        found = self._replies[-1]
        if found is None:  # a watched key has changed
            self._is_sent = False
            return
        assert isinstance(found, list)
        self._note_read(keys, found[: len(keys)])
        total = found[-1]
        counted = {_COUNTER: total} if self._counts and isinstance(total, int) else {}
        self._note(self._scheduler.now, counted)

    def _take_set(self) -> None:
        if self._replies == [b"OK"]:
            self._note(self._scheduler.now)
        self._is_sent = False

    def _take_values(self) -> None:
        (values,) = self._replies
        assert isinstance(values, list)
        self._note_read(_KEYS, values)
        self._note(self._scheduler.now)

    def _note(self, ended: int | None, counted: dict[str, int] | None = None) -> None:
        self._is_sent = False
        self._history.append(
            Executed(
                client=self._name,
                begun=self._begun,
                ended=ended,
                read=self._read,
                written=self._written,
                counted=counted or {},
                counting=(_COUNTER,) if self._counts and not counted else (),
            )
        )

    # ------------------------------------------------------------------ commands

    def _dial_and_send(
        self, commands: Sequence[Command], *, then: Callable[[], None], is_last: bool = False
    ) -> None:
        self._first = commands
        self._then = then
        self._is_sent = is_last
        self._connect()

    def _send(
        self, commands: Sequence[Command], *, then: Callable[[], None], is_last: bool = False
    ) -> None:
        assert self._stream is not None
        self._then, self._is_sent = then, is_last
        self._awaited, self._replies = len(commands), []
        self._begun = self._scheduler.now
        self._stream.send_to_server(b"".join([encode_command(*command) for command in commands]))

    def connected(self) -> None:
        self._send(self._first, then=self._then, is_last=self._is_sent)

    def data_received(self, data: bytes) -> None:
        self._replies += self._parser.receive(data)
        if len(self._replies) < self._awaited:
            return
        assert self._stream is not None
        errors = [reply for reply in self._replies if isinstance(reply, ErrorReply)]
        self._awaited = 0
        if not errors:
            self._then()
        elif all(error.code in _CERTAIN for error in errors):
            self._is_sent = False
        if not self._awaited:  # nothing else was sent
            self._stream.close()

    def connection_lost(self) -> None:
        """Schedules the next transaction. The outcome of the present one may be unknown."""
        self._stream = None
        if self._is_sent and self._written:
            self._note(None)
        self._scheduler.after(self._rng.randrange(1, _PAUSE_US + 1), self.start)
