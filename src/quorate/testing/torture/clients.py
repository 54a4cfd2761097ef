"""The clients that write and read while faults are injected: AsyncClerks, Clerks and redis-py."""

import asyncio
import contextlib
import random
import threading
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import redis
import redis.exceptions

from quorate.client.clerk.asynchronous import AsyncClerk
from quorate.client.clerk.blocking import Clerk
from quorate.client.core.errors import (
    ClerkError,
    CommandError,
    NotExecutedError,
    OutcomeUnknownError,
    SessionMisusedError,
    TooManyCallsError,
    TooManySessionsError,
)
from quorate.protocol.addresses import parse_address
from quorate.runtime.clock import monotonic_us
from quorate.testing.checker import Kind
from quorate.testing.checker.transactions import check_transactions
from quorate.testing.torture.history import CallStatus, ClientCall, HistoryRecorder
from quorate.testing.torture.transactions import CLIENTS as TRANSACTING_CLIENTS
from quorate.testing.torture.transactions import TransactingClient

ASYNC_CLERKS = 3
TASKS_PER_ASYNC_CLERK = 6
CLERKS = 2
REDIS_CLIENTS = 4
MEAN_PAUSE_S = 0.02
"""The average pause between two calls of a client."""
CLERK_TIMEOUTS_S = (0.3, 1.0, 5.0)
"""Each call through a Clerk draws one of these timeouts."""
_READ_AFTER_TIMEOUT_S = 5.0
_STOP_TIMEOUT_S = 60.0

_CLERK_METHODS = {
    Kind.GET: "get_or_none",
    Kind.PUT: "put",
    Kind.APPEND: "append",
    Kind.DELETE: "delete",
}
_REDIS_METHODS = {Kind.GET: "get", Kind.PUT: "set", Kind.APPEND: "append", Kind.DELETE: "delete"}
_REDIS_COMMANDS = {"GET", "SET", "APPEND", "DEL"}

# Errors that these clients should never cause.
_UNEXPECTED = (CommandError, TooManyCallsError, TooManySessionsError, SessionMisusedError)


class ClientPool:
    """All clients, from `start()` to `stop()`.

    Args:
        servers: the client addresses of the nodes.
        recorder: chooses and records the calls.
        rng: chooses pauses, timeouts and nodes.
    """

    def __init__(
        self, servers: Sequence[str], recorder: HistoryRecorder, rng: random.Random
    ) -> None:
        self._servers = servers
        self._recorder = recorder
        self._rng = rng
        self._stopping = threading.Event()
        self._running: dict[str, asyncio.Future[None]] = {}
        self._transacting: list[TransactingClient] = []

    @property
    def names(self) -> set[str]:
        """The names of the clients with the recorder's calls."""
        return self._running.keys() - {client.name for client in self._transacting}

    def start(self) -> None:
        for number in range(1, ASYNC_CLERKS + 1):
            name = f"AsyncClerk-{number}"
            rng = self._new_rng()
            tasks = [
                ClerkCalls(f"{name}.{task}", self._recorder, random.Random(rng.random()))
                for task in range(1, TASKS_PER_ASYNC_CLERK + 1)
            ]
            self._running[name] = asyncio.create_task(
                run_async_clerk(self._servers, tasks, self._stopping)
            )
        for number in range(1, CLERKS + 1):
            name = f"Clerk-{number}"
            calls = ClerkCalls(name, self._recorder, self._new_rng())
            self._running[name] = _run_in_thread(
                partial(run_clerk, self._servers, calls, self._stopping)
            )
        for number in range(1, REDIS_CLIENTS + 1):
            name = f"redis-py-{number}"
            client = RedisClient(self._servers, name, self._recorder, self._new_rng())
            self._running[name] = _run_in_thread(partial(client.run, self._stopping))
        for number in range(1, TRANSACTING_CLIENTS + 1):
            name = f"transactions-{number}"
            transacting = TransactingClient(self._servers, name, self._new_rng())
            self._transacting.append(transacting)
            self._running[name] = _run_in_thread(partial(transacting.run, self._stopping))

    def check_transactions(self) -> int:
        """Returns how many transactions were executed.

        Raises:
            NotSerializableError: they contradict each other.
        """
        return check_transactions([each for client in self._transacting for each in client.history])

    async def stop(self) -> None:
        """Starts no more calls, and waits for those in progress."""
        self._stopping.set()
        await asyncio.wait(self._running.values(), timeout=_STOP_TIMEOUT_S)
        for name, work in self._running.items():
            if not work.done():
                self._recorder.unexpected_errors.append(
                    f"{name} has not stopped within {_STOP_TIMEOUT_S:g} s"
                )
            elif (error := work.exception()) is not None:
                self._recorder.unexpected_errors.append(f"{name} has failed: {error!r}")
        for client in self._transacting:
            self._recorder.unexpected_errors += client.unexpected_errors

    def cancel(self) -> None:
        """Stops without waiting; calls in progress are not recorded."""
        self._stopping.set()
        for work in self._running.values():
            work.cancel()

    def _new_rng(self) -> random.Random:
        return random.Random(self._rng.random())


def _run_in_thread(work: Callable[[], None]) -> asyncio.Future[None]:
    """Runs work in a daemon thread: unlike an executor's, it cannot block the program's exit."""
    loop = asyncio.get_running_loop()
    done = loop.create_future()

    def finish(error: BaseException | None) -> None:
        if done.cancelled():
            return
        if error is None:
            done.set_result(None)
        else:
            done.set_exception(error)

    def run() -> None:
        error: BaseException | None = None
        try:
            work()
        except Exception as raised:  # noqa: BLE001 - passed on to the future
            error = raised
        with contextlib.suppress(RuntimeError):  # the event loop has been closed
            loop.call_soon_threadsafe(finish, error)

    threading.Thread(target=run, daemon=True).start()
    return done


# ------------------------------------------------------------------ clients with a Clerk


class ClerkCalls:
    """Chooses the calls of one client that uses a Clerk, and records their outcomes.

    After an append of unknown outcome, the client reads the key through the same Clerk. This shows
    whether the append was executed, and the answer is final (see `OutcomeUnknownError`).

    Args:
        name: the client's name.
        recorder: chooses and records the calls.
        rng: chooses pauses and timeouts.
    """

    def __init__(self, name: str, recorder: HistoryRecorder, rng: random.Random) -> None:
        self._name = name
        self._recorder = recorder
        self._rng = rng
        self._unknown: ClientCall | None = None

    def pause_s(self) -> float:
        return self._rng.uniform(0, 2 * MEAN_PAUSE_S)

    def next_call(self) -> tuple[ClientCall, float]:
        """Returns the next call and its timeout in seconds."""
        now = monotonic_us()
        if self._unknown is not None:
            return self._recorder.start_read_after(self._unknown, now), _READ_AFTER_TIMEOUT_S
        call = self._recorder.start_call(self._name, now)
        call.sent.append(now)
        return call, self._rng.choice(CLERK_TIMEOUTS_S)

    def succeeded(self, call: ClientCall, answer: Any) -> None:  # noqa: ANN401 - as each method's
        """Records that the Clerk has returned."""
        result = {Kind.PUT: None, Kind.DELETE: int(bool(answer))}.get(call.kind, answer)
        if call.kind is Kind.GET and self._unknown is not None:
            assert self._unknown.argument is not None
            is_executed = self._unknown.argument in (answer or b"")
            self._settle_unknown(CallStatus.UNKNOWN if is_executed else CallStatus.DISPROVED)
        self._finish(call, CallStatus.ACKNOWLEDGED, result)

    def failed(self, call: ClientCall, error: ClerkError) -> None:
        """Records that the Clerk has raised an error."""
        self._settle_unknown(CallStatus.UNKNOWN)
        if isinstance(error, _UNEXPECTED):
            self._recorder.unexpected_errors.append(f"{self._name}: {error!r}")
        match error:
            case NotExecutedError():
                self._finish(call, CallStatus.NOT_EXECUTED)
            case OutcomeUnknownError():
                if call.kind is Kind.APPEND and not call.history.is_register:
                    self._unknown = call
                else:
                    self._finish(call, CallStatus.UNKNOWN)
            case _:
                raise error

    def stop(self) -> None:
        """Records the last call if its outcome is still unknown."""
        self._settle_unknown(CallStatus.UNKNOWN)

    def _settle_unknown(self, status: CallStatus) -> None:
        if self._unknown is not None:
            call, self._unknown = self._unknown, None
            self._finish(call, status)

    def _finish(
        self, call: ClientCall, status: CallStatus, result: bytes | int | None = None
    ) -> None:
        self._recorder.finish_call(call, status, monotonic_us(), result)


async def run_async_clerk(
    servers: Sequence[str], tasks: Sequence[ClerkCalls], stopping: threading.Event
) -> None:
    """Runs several tasks that share an AsyncClerk."""

    async def run(calls: ClerkCalls) -> None:
        while not stopping.is_set():
            await asyncio.sleep(calls.pause_s())
            call, timeout_s = calls.next_call()
            method = getattr(clerk, _CLERK_METHODS[call.kind])
            try:
                answer = await method(*_arguments(call), timeout=timeout_s)
            except ClerkError as error:
                calls.failed(call, error)
            else:
                calls.succeeded(call, answer)
        calls.stop()

    async with AsyncClerk(servers) as clerk:
        await asyncio.gather(*map(run, tasks))


def run_clerk(servers: Sequence[str], calls: ClerkCalls, stopping: threading.Event) -> None:
    """Runs a client with a blocking Clerk."""
    with Clerk(servers) as clerk:
        while not stopping.wait(calls.pause_s()):
            call, timeout_s = calls.next_call()
            method = getattr(clerk, _CLERK_METHODS[call.kind])
            try:
                answer = method(*_arguments(call), timeout=timeout_s)
            except ClerkError as error:
                calls.failed(call, error)
            else:
                calls.succeeded(call, answer)
    calls.stop()


def _arguments(call: ClientCall) -> list[bytes]:
    return [call.key] if call.argument is None else [call.key, call.argument]


# ------------------------------------------------------------------ clients with redis-py


class _RecordingConnection(redis.Connection):
    """A connection that reports when it sends one of the clients' commands."""

    def __init__(self, *, on_send: Callable[[], None], **options: Any) -> None:  # noqa: ANN401 - redis-py's own
        super().__init__(**options)  # type: ignore[no-untyped-call]
        self._on_send = on_send

    def send_command(self, *args: Any, **kwargs: Any) -> None:  # noqa: ANN401 - redis-py's own
        if args[0] in _REDIS_COMMANDS:
            # Connects first, so that the time is that of the command itself.
            self.connect_check_health(check_health=False)
            self._on_send()
        super().send_command(*args, **kwargs)  # type: ignore[no-untyped-call]


class RedisClient:
    """A client that uses redis-py with its default settings.

    By default, redis-py sends a command again, up to ten times, when its connection breaks or has
    been silent for 5 seconds. Each time counts as a command of its own, so it is recorded just
    before it is sent. The client stays with a node until a call fails.

    Args:
        servers: the client addresses of the nodes.
        name: the client's name.
        recorder: chooses and records the calls.
        rng: chooses pauses and nodes.
    """

    def __init__(
        self, servers: Sequence[str], name: str, recorder: HistoryRecorder, rng: random.Random
    ) -> None:
        self._servers = servers
        self._name = name
        self._recorder = recorder
        self._rng = rng
        self._call: ClientCall | None = None

    def run(self, stopping: threading.Event) -> None:
        while not stopping.is_set():
            host, port = parse_address(self._rng.choice(self._servers))
            with redis.Redis(host, port) as client:
                client.connection_pool.connection_class = partial(
                    _RecordingConnection, on_send=self._record_send
                )
                while not stopping.wait(self._rng.uniform(0, 2 * MEAN_PAUSE_S)):
                    if not self._execute(client):
                        break

    def _record_send(self) -> None:
        assert self._call is not None
        self._call.sent.append(monotonic_us())

    def _execute(self, client: redis.Redis) -> bool:
        """Makes one call, and returns whether it was acknowledged."""
        call = self._call = self._recorder.start_call(self._name, monotonic_us())
        status, result = CallStatus.UNKNOWN, None
        try:
            result = getattr(client, _REDIS_METHODS[call.kind])(*_arguments(call))
            status = CallStatus.ACKNOWLEDGED
        except redis.exceptions.ResponseError as error:
            status = self._status_of(call, str(error))
        except (redis.exceptions.ConnectionError, redis.exceptions.TimeoutError):
            pass
        if call.kind is Kind.PUT:
            result = None
        self._recorder.finish_call(call, status, monotonic_us(), result)
        return status is CallStatus.ACKNOWLEDGED

    def _status_of(self, call: ClientCall, error: str) -> CallStatus:
        code = error.partition(" ")[0]
        if code in ("NOTEXECUTED", "NOTLEADER"):
            return CallStatus.NOT_EXECUTED
        if code != ("UNAVAILABLE" if call.kind is Kind.GET else "UNKNOWN"):
            self._recorder.unexpected_errors.append(f"{self._name}: {error}")
        return CallStatus.UNKNOWN
