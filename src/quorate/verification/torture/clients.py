"""The clients of `quorate torture`, which read and write while faults are injected.

They use `AsyncClerk`, `Clerk` and redis-py. Most clients run single-key operations that the
`HistoryRecorder` chooses. A `TransactingClient` runs multi-key transactions and keeps its own
history, which must be strictly serializable.

The clients of redis-py and all but one `AsyncClerk` use any node, so they are mostly on followers.
"""

import asyncio
import contextlib
import random
import threading
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, cast

import redis
import redis.exceptions
from redis.backoff import NoBackoff
from redis.retry import Retry

from quorate.checker import Kind
from quorate.checker.transactions import Executed, check_transactions
from quorate.client.clerk.asynchronous import AsyncClerk
from quorate.client.clerk.blocking import Clerk
from quorate.client.core.engine.route import Route
from quorate.client.core.errors import (
    ClerkError,
    CommandError,
    NotExecutedError,
    OutcomeUnknownError,
    SessionMisusedError,
    TooManyCallsError,
    TooManySessionsError,
)
from quorate.client.drivers.dialer import Dialer
from quorate.protocol.addresses import parse_address
from quorate.runtime.clock import monotonic_us
from quorate.verification.torture.history import CallStatus, ClientCall, HistoryRecorder

ASYNC_CLERKS = 3
TASKS_PER_ASYNC_CLERK = 6
CLERKS = 2
REDIS_CLIENTS = 4
TRANSACTING_CLIENTS = 3
MEAN_PAUSE_S = 0.02
"""The average pause between two calls of a client."""
CLERK_TIMEOUTS_S = (0.3, 1.0, 5.0)
"""Each Clerk call uses one of these timeouts, chosen at random."""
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
    """Runs all clients from `start()` until `stop()`."""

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
        """The names of the clients whose calls go through the `HistoryRecorder`."""
        return self._running.keys() - {client.name for client in self._transacting}

    def start(self) -> None:
        for number in range(1, ASYNC_CLERKS + 1):
            name = f"AsyncClerk-{number}"
            rng = self._new_rng()
            tasks = [
                ClerkCalls(f"{name}.{task}", self._recorder, random.Random(rng.random()))
                for task in range(1, TASKS_PER_ASYNC_CLERK + 1)
            ]
            clerk = (AsyncClerk if number == 1 else _StayingClerk)(
                rng.sample(self._servers, len(self._servers))
            )
            self._running[name] = asyncio.create_task(run_async_clerk(clerk, tasks, self._stopping))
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
        """Checks the transaction histories, and returns how many transactions were executed.

        Raises:
            NotSerializableError: the transactions contradict each other.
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


def _pause_s(rng: random.Random) -> float:
    return rng.uniform(0, 2 * MEAN_PAUSE_S)


def _run_in_thread(work: Callable[[], None]) -> asyncio.Future[None]:
    """Runs `work` in a daemon thread. Unlike an executor thread, it cannot block process exit."""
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
    """

    def __init__(self, name: str, recorder: HistoryRecorder, rng: random.Random) -> None:
        self._name = name
        self._recorder = recorder
        self._rng = rng
        self._unknown: ClientCall | None = None

    def pause_s(self) -> float:
        return _pause_s(self._rng)

    def next_call(self) -> tuple[ClientCall, float]:
        """Returns the next call and its timeout in seconds."""
        now = monotonic_us()
        if self._unknown is not None:
            return self._recorder.start_read_after(self._unknown, now), _READ_AFTER_TIMEOUT_S
        call = self._recorder.start_call(self._name, now)
        call.sent.append(now)
        return call, self._rng.choice(CLERK_TIMEOUTS_S)

    def succeeded(self, call: ClientCall, answer: Any) -> None:  # noqa: ANN401 - as each method's
        """Records a successful Clerk call."""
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


class _StayingClerk(AsyncClerk):
    """Stays on any node until that fails, as a Clerk stays on a follower in its own zone."""

    def _make_drivers(self, route: Route, dialer: Dialer) -> None:
        super()._make_drivers(route._replace(follows_leader=False), dialer)


async def run_async_clerk(
    clerk: AsyncClerk, tasks: Sequence[ClerkCalls], stopping: threading.Event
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

    async with clerk:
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
            # Connect first, so that the recorded time is when the command itself is sent.
            self.connect_check_health(check_health=False)
            self._on_send()
        super().send_command(*args, **kwargs)  # type: ignore[no-untyped-call]


class RedisClient:
    """A client that uses redis-py with its default settings.

    By default, redis-py retries a command up to ten times if the connection breaks or is silent for
    5 seconds. Each attempt counts as a separate command, and is recorded just before it is sent.
    The client keeps using the same node until a call fails.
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
                while not stopping.wait(_pause_s(self._rng)):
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
        except redis.exceptions.ConnectionError, redis.exceptions.TimeoutError:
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


# ---------------------------------------------------------------------- clients with transactions

_KEYS = ("transactions: red", "transactions: green", "transactions: blue")
_COUNTER = "transactions: count"
_TRANSACTION_TIMEOUT_S = 10
_LONG_TTL_S = 10**7
"""The TTL given to some keys. It is too long to expire during the test."""
_LEASE_MS = 200
_HAS_CHANGED = "Watched variable changed"
_NOT_EXECUTED = ("NOTEXECUTED", "NOTLEADER", "UNAVAILABLE")


class TransactingClient:
    """A redis-py client that executes one transaction at a time.

    A transaction reads, writes and increments inside `MULTI`/`EXEC`, or protects its reads with
    `WATCH`, or does a compare-and-set. Between transactions the client renews a *lease*: a private
    key with a short TTL. Automatic retries are off, because a retry could increment twice.
    """

    def __init__(self, servers: Sequence[str], name: str, rng: random.Random) -> None:
        self.history: list[Executed] = []
        """The transactions that were executed, or may have been."""
        self.expired_leases: set[str] = set()
        """The values of the leases that this client has seen expire."""
        self.unexpected_errors: list[str] = []
        """Errors that no fault explains."""
        self._servers = servers
        self.name = name
        self._rng = rng
        self._rounds = 0
        self._begun = 0
        self._read: dict[str, str | None] = {}
        self._written: dict[str, str] = {}
        self._counts = False
        self._lease: str | None = None

    def run(self, stopping: threading.Event) -> None:
        """Executes transactions until stopped. Picks a node again after a connection failure."""
        while not stopping.wait(_pause_s(self._rng)):
            host, port = parse_address(self._rng.choice(self._servers))
            retry = Retry(NoBackoff(), 0)
            with redis.Redis(
                host,
                port,
                retry=retry,
                socket_timeout=_TRANSACTION_TIMEOUT_S,
                decode_responses=True,
            ) as client:
                while self._execute(client) and not stopping.wait(_pause_s(self._rng)):
                    pass

    def _execute(self, client: redis.Redis) -> bool:
        """Executes one transaction. Returns whether this node still answers."""
        self._rounds += 1
        self._read, self._written, self._counts = {}, {}, False
        act = self._rng.choice(
            (self._all_at_once, self._watch, self._compare, self._look, self._renew_lease)
        )
        try:
            act(client)
        except redis.exceptions.WatchError as error:
            # redis-py also raises WatchError for a lost connection, possibly after `EXEC` ran.
            if not str(error).startswith(_HAS_CHANGED):
                self._note(None)
                return False
        except redis.exceptions.ExecAbortError:
            pass  # nothing was executed
        except redis.exceptions.ResponseError as error:
            if not str(error).startswith(_NOT_EXECUTED):
                self._note(None)
                if not str(error).startswith("UNKNOWN"):
                    self.unexpected_errors.append(f"{self.name}: {error}")
        except redis.exceptions.ConnectionError, redis.exceptions.TimeoutError:
            self._note(None)
            return False
        return True

    # ------------------------------------------------------------------ kinds of transactions

    def _draw_keys(self) -> list[str]:
        return self._rng.sample(_KEYS, self._rng.randrange(1, len(_KEYS) + 1))

    def _write(self, client: redis.Redis, keys: list[str]) -> None:
        """Queues new values for some of these keys."""
        value = f"{self.name}.{self._rounds}"
        self._written = dict.fromkeys(keys[: self._rng.randrange(1, len(keys) + 1)], value)
        for key, value in self._written.items():
            client.set(key, value, ex=self._rng.choice((None, _LONG_TTL_S)))

    def _all_at_once(self, client: redis.Redis) -> None:
        keys = self._draw_keys()
        with client.pipeline() as pipeline:
            for key in keys:
                pipeline.get(key)
            self._write(pipeline, keys)
            pipeline.incr(_COUNTER)
            self._counts = True
            self._begun = monotonic_us()
            replies = pipeline.execute()
        self._read = dict(zip(keys, replies, strict=False))
        self._note(monotonic_us(), {_COUNTER: replies[-1]})

    def _watch(self, client: redis.Redis) -> None:
        keys = self._draw_keys()
        with client.pipeline() as pipeline:
            pipeline.watch(*keys)  # type: ignore[no-untyped-call]
            self._read = {key: pipeline.get(key) for key in keys}  # type: ignore[misc]
            pipeline.multi()
            self._write(pipeline, keys)
            self._begun = monotonic_us()
            pipeline.execute()
        self._note(monotonic_us())

    def _compare(self, client: redis.Redis) -> None:
        key = self._rng.choice(_KEYS)
        old = client.get(key)
        self._read = {key: old}  # type: ignore[dict-item]
        value = f"{self.name}.{self._rounds}"
        condition = ("NX",) if old is None else ("IFEQ", old)
        self._begun = monotonic_us()
        self._written = {key: value}
        if client.execute_command("SET", key, value, *condition) is not None:  # type: ignore[no-untyped-call]
            self._note(monotonic_us())

    def _look(self, client: redis.Redis) -> None:
        self._begun = monotonic_us()
        values = client.mget(_KEYS)
        self._read = dict(zip(_KEYS, values, strict=True))  # type: ignore[arg-type]
        self._note(monotonic_us())

    def _renew_lease(self, client: redis.Redis) -> None:
        """Takes a new lease if the last one expired, and checks that expired ones stay gone."""
        key = f"lease: {self.name}"
        lease = cast("str | None", client.get(key))
        if lease in self.expired_leases:
            self.unexpected_errors.append(f"{self.name}: the expired lease {lease} is back")
        if self._lease is not None and self._lease != lease:
            self.expired_leases.add(self._lease)
        self._lease = lease
        if lease is None:
            client.set(key, self._rounds, nx=True, px=_LEASE_MS)

    def _note(self, ended: int | None, counted: dict[str, int] | None = None) -> None:
        """Adds the transaction to the history, unless it failed before attempting a write."""
        if ended is None and not self._written:
            return
        self.history.append(
            Executed(
                client=self.name,
                begun=self._begun,
                ended=ended,
                read=self._read,
                written=self._written,
                counted=counted or {},
                counting=(_COUNTER,) if self._counts and not counted else (),
            )
        )
