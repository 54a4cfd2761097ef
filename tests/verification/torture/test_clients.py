import asyncio
import random
import threading

import hiredis
import pytest

from quorate.checker import Kind
from quorate.client.core.errors import (
    CommandError,
    NotExecutedError,
    OutcomeUnknownError,
    SessionExpiredError,
    UnavailableError,
)
from quorate.verification.torture.clients import ClerkCalls, RedisClient
from quorate.verification.torture.history import CallStatus, HistoryRecorder

# ------------------------------------------------------------------ clients with a Clerk


class ClerkClient:
    """A client whose Clerk is played by the test."""

    def __init__(self):
        self.recorder = HistoryRecorder(random.Random(1))
        self.calls = ClerkCalls("Clerk-1", self.recorder, random.Random(1))

    def next_append(self):
        """Returns the next append to a key that is never overwritten."""
        while (call := self.calls.next_call()[0]).argument is None or call.history.is_register:
            self.calls.failed(call, UnavailableError())
        return call

    def status_of(self, call):
        """Returns the status of an append according to the history of its key."""
        operations = [o for o in call.history.operations if o.argument == call.argument]
        if not operations:
            assert call.argument in call.history.not_executed
            return CallStatus.NOT_EXECUTED
        (operation,) = operations
        return CallStatus.UNKNOWN if operation.returned is None else CallStatus.ACKNOWLEDGED


@pytest.fixture
def client():
    return ClerkClient()


def test_answer_is_an_acknowledgement(client):
    call = client.next_append()
    client.calls.succeeded(call, 7)
    assert client.status_of(call) is CallStatus.ACKNOWLEDGED
    assert client.recorder.unexpected_errors == []


def test_not_executed_call(client):
    call = client.next_append()
    client.calls.failed(call, NotExecutedError())
    assert client.status_of(call) is CallStatus.NOT_EXECUTED


@pytest.mark.parametrize("value", [None, b"", b"another.1;"])
def test_read_disproves_unknown_append(client, value):
    call = client.next_append()
    client.calls.failed(call, OutcomeUnknownError())
    read, _ = client.calls.next_call()
    assert (read.kind, read.key) == (Kind.GET, call.key)
    client.calls.succeeded(read, value)
    assert client.status_of(call) is CallStatus.NOT_EXECUTED
    statuses = [finished.status for finished in client.recorder.finished_calls[-2:]]
    assert statuses == [CallStatus.DISPROVED, CallStatus.ACKNOWLEDGED]


def test_read_confirms_unknown_append(client):
    """The time of its execution stays unknown."""
    call = client.next_append()
    client.calls.failed(call, SessionExpiredError())
    read, _ = client.calls.next_call()
    client.calls.succeeded(read, b"another.1;" + call.argument)
    assert client.status_of(call) is CallStatus.UNKNOWN


def test_failed_read_after_unknown_append(client):
    call = client.next_append()
    client.calls.failed(call, OutcomeUnknownError())
    client.calls.failed(client.calls.next_call()[0], UnavailableError())
    assert client.status_of(call) is CallStatus.UNKNOWN


def test_stop_after_unknown_append(client):
    call = client.next_append()
    client.calls.failed(call, OutcomeUnknownError())
    client.calls.stop()
    assert client.status_of(call) is CallStatus.UNKNOWN


def test_unexpected_clerk_error(client):
    call = client.next_append()
    client.calls.failed(call, CommandError("ERR something"))
    assert client.recorder.unexpected_errors == ["Clerk-1: CommandError('ERR something')"]


# ------------------------------------------------------------------ clients with redis-py

HELLO = b"%1\r\n$5\r\nproto\r\n:3\r\n"
ANSWERS = {b"GET": b"_\r\n", b"SET": b"+OK\r\n", b"APPEND": b":5\r\n", b"DEL": b":1\r\n"}
CALLS = 30


class FakeServer:
    """A server that has no data.

    Args:
        answer: returns the reply to a read or write from its number and its name; None closes the
            connection.
    """

    def __init__(self, answer):
        self._answer = answer
        self.commands = []

    async def serve(self, reader, writer):
        parser = hiredis.Reader()
        while data := await reader.read(4096):
            parser.feed(data)
            while (command := parser.gets()) is not False:
                reply = self._reply(command[0])
                if reply is None:
                    writer.close()
                    return
                writer.write(reply)
        writer.close()

    def _reply(self, name):
        if name not in ANSWERS:
            return HELLO if name == b"HELLO" else b"+OK\r\n"
        self.commands.append(name)
        return self._answer(len(self.commands), name)


async def run_redis_client(answer):
    """Runs a client until it has made some calls, and returns server and recorder."""
    server, recorder = FakeServer(answer), HistoryRecorder(random.Random(1))
    listener = await asyncio.start_server(server.serve, "127.0.0.1", 0)
    port = listener.sockets[0].getsockname()[1]
    client = RedisClient([f"127.0.0.1:{port}"], "A", recorder, random.Random(1))
    stopping = threading.Event()
    work = asyncio.create_task(asyncio.to_thread(client.run, stopping))
    async with asyncio.timeout(30):
        while len(recorder.finished_calls) < CALLS:  # noqa: ASYNC110 - another thread
            await asyncio.sleep(0.01)
    stopping.set()
    await work
    listener.close()
    return server, recorder


def count_writes(recorder):
    return sum(o.kind is not Kind.GET for h in recorder.histories for o in h.operations)


async def test_resent_commands_are_recorded():
    server, recorder = await run_redis_client(
        lambda number, name: None if number % 3 == 1 else ANSWERS[name]
    )
    assert {call.status for call in recorder.finished_calls} == {CallStatus.ACKNOWLEDGED}
    assert recorder.resent > CALLS // 3
    assert count_writes(recorder) == sum(name != b"GET" for name in server.commands)
    assert recorder.unexpected_errors == []


@pytest.mark.long
async def test_error_codes():
    errors = [b"-UNKNOWN x\r\n", b"-NOTEXECUTED x\r\n", b"-NOTLEADER x\r\n"]
    server, recorder = await run_redis_client(
        lambda number, name: b"-UNAVAILABLE x\r\n" if name == b"GET" else errors[number % 3]
    )
    calls = recorder.finished_calls
    assert {call.status for call in calls} == {CallStatus.UNKNOWN, CallStatus.NOT_EXECUTED}
    assert len(server.commands) == len(calls)
    assert recorder.resent == 0
    assert recorder.unexpected_errors == []
    unknown = sum(c.status is CallStatus.UNKNOWN and c.kind is not Kind.GET for c in calls)
    assert count_writes(recorder) == unknown


@pytest.mark.long
async def test_unexpected_redis_error():
    _, recorder = await run_redis_client(lambda _number, _name: b"-ERR something else\r\n")
    assert "A: something else" in recorder.unexpected_errors
