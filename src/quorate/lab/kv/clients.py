"""The clients of the lab 3 tests, which record their operations for the linearizability check."""

import random
from collections.abc import Sequence
from typing import Protocol

from quorate.checker import Kind, Operation
from quorate.lab.environment.network import ClientEnd
from quorate.lab.kv.clerk import LabClerk
from quorate.protocol.replies import ErrorReply
from quorate.simulator.machines.tasks import Tasks
from quorate.wire.resp_client import ReceivedReply, ReplyParser, encode_commands


class ClientHistory:
    """The operations of all clients of one test."""

    def __init__(self) -> None:
        self.operations: list[Operation] = []
        """The operations in order of completion. Times are in microseconds."""
        self.finished = 0
        """The number of operations that have returned."""
        self.uncertain_keys: set[str] = set()
        """Keys with a write that may or may not have been executed."""
        self._last_time = -1

    def stamp(self, now: int) -> int:
        """Returns a unique timestamp for a call or return that happens now.

        The clock does not advance between a return and the client's next call. With equal
        timestamps, the checker would treat the two operations as concurrent.
        """
        self._last_time = max(now, self._last_time + 1)
        return self._last_time

    def record(
        self,
        kind: Kind,
        key: str,
        argument: str | None,
        result: str | None,
        *,
        client: int,
        called: int,
        now: int,
    ) -> None:
        """Records an operation that was executed between its call and now."""
        self.finished += 1
        self.operations.append(
            Operation(
                client=str(client),
                kind=kind,
                key=key.encode(),
                argument=None if argument is None else argument.encode(),
                result=None if result is None else result.encode(),
                called=called,
                returned=self.stamp(now),
            )
        )

    def record_unknown(
        self, kind: Kind, key: str, argument: str, *, client: int, called: int
    ) -> None:
        """Records a write that is executed once at any time after its call, or never."""
        self.uncertain_keys.add(key)
        self.operations.append(
            Operation(
                client=str(client),
                kind=kind,
                key=key.encode(),
                argument=argument.encode(),
                called=called,
            )
        )


class KvClient(Protocol):
    """The client interface that the tests use."""

    async def get(self, key: str) -> str:
        """Returns the key's value, or an empty string if the key is missing."""
        ...

    async def put(self, key: str, value: str) -> None: ...

    async def append(self, key: str, value: str) -> None: ...


class RecordedClerk:
    """A clerk whose operations are recorded. Each is executed exactly once."""

    def __init__(self, clerk: LabClerk, tasks: Tasks, history: ClientHistory, number: int) -> None:
        self._clerk = clerk
        self._tasks = tasks
        self._history = history
        self._number = number

    async def get(self, key: str) -> str:
        called = self._history.stamp(self._tasks.now)
        value = await self._clerk.get(key)
        self._record(Kind.GET, key, None, value, called)
        return value

    async def put(self, key: str, value: str) -> None:
        called = self._history.stamp(self._tasks.now)
        await self._clerk.put(key, value)
        self._record(Kind.PUT, key, value, None, called)

    async def append(self, key: str, value: str) -> None:
        called = self._history.stamp(self._tasks.now)
        await self._clerk.append(key, value)
        self._record(Kind.APPEND, key, value, None, called)

    def _record(
        self, kind: Kind, key: str, argument: str | None, result: str | None, called: int
    ) -> None:
        self._history.record(
            kind, key, argument, result, client=self._number, called=called, now=self._tasks.now
        )


class RecordedPlainClient:
    """A plain Redis client, without a session, that sends each command to a random node.

    If a call fails, or the node replies that the outcome is unknown, the write may have been
    executed. A retry could create a duplicate, so the client does not retry such a write. It does
    retry reads, and writes that the node reports as not executed.
    """

    def __init__(
        self,
        ends: Sequence[ClientEnd],
        rng: random.Random,
        tasks: Tasks,
        history: ClientHistory,
        number: int,
    ) -> None:
        self._ends = ends
        self._rng = rng
        self._tasks = tasks
        self._history = history
        self._number = number

    async def get(self, key: str) -> str:
        called = self._history.stamp(self._tasks.now)
        reply = await self._call(b"GET", key.encode())
        while not isinstance(reply, bytes):
            assert isinstance(reply, ErrorReply)
            assert reply.code in {"UNAVAILABLE", "LOST"}, reply
            reply = await self._call(b"GET", key.encode())
        value = reply.decode()
        self._history.record(
            Kind.GET, key, None, value, client=self._number, called=called, now=self._tasks.now
        )
        return value

    async def put(self, key: str, value: str) -> None:
        await self._write(Kind.PUT, b"SET", key, value)

    async def append(self, key: str, value: str) -> None:
        await self._write(Kind.APPEND, b"APPEND", key, value)

    async def _write(self, kind: Kind, command: bytes, key: str, value: str) -> None:
        while True:
            called = self._history.stamp(self._tasks.now)
            reply = await self._call(command, key.encode(), value.encode())
            if not isinstance(reply, ErrorReply):
                self._history.record(
                    kind,
                    key,
                    value,
                    None,
                    client=self._number,
                    called=called,
                    now=self._tasks.now,
                )
                return
            assert reply.code in {"UNKNOWN", "LOST", "NOTEXECUTED"}, reply
            if reply.code != "NOTEXECUTED":
                self._history.record_unknown(kind, key, value, client=self._number, called=called)
                return

    async def _call(self, *arguments: bytes) -> ReceivedReply:
        """Returns a random node's reply: nil as empty bytes, a failed call as the error LOST."""
        end = self._ends[self._rng.randrange(len(self._ends))]
        data = await end.call("KVServer.Call", encode_commands([arguments]))
        if not data:
            return ErrorReply("LOST")
        (reply,) = ReplyParser().receive(data)
        return b"" if reply is None else reply
