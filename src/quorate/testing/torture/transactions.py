"""Clients with transactions over a few keys, and the check of what they read."""

import random
import threading
from collections.abc import Sequence
from typing import cast

import redis
import redis.exceptions
from redis.backoff import NoBackoff
from redis.retry import Retry

from quorate.protocol.addresses import parse_address
from quorate.runtime.clock import monotonic_us
from quorate.testing.checker.transactions import Executed

CLIENTS = 3
_KEYS = ("transactions: red", "transactions: green", "transactions: blue")
_COUNTER = "transactions: count"
_MEAN_PAUSE_S = 0.02
_TIMEOUT_S = 10
_LONG_TTL_S = 10**7
"""Some keys have a time to live, which does not end during the test."""
_LEASE_MS = 200
_HAS_CHANGED = "Watched variable changed"
_NOT_EXECUTED = ("NOTEXECUTED", "NOTLEADER", "UNAVAILABLE")


class TransactingClient:
    """A client of redis-py that executes transactions, one at a time.

    It reads, writes and counts between `MULTI` and `EXEC`, or watches what it has read, or compares
    a value and sets it. In between it renews a *lease*: a key of its own that soon expires. It
    never sends anything again by itself, since that would count twice.

    Args:
        servers: the client addresses of the nodes.
        name: the client's name, and the prefix of the values that it sets.
        rng: makes all random choices.

    Attributes:
        name: the client's name.
        history: the transactions that were executed, or may have been.
        expired_leases: the values of the leases that it has seen expire.
        unexpected_errors: errors that no fault explains.
    """

    def __init__(self, servers: Sequence[str], name: str, rng: random.Random) -> None:
        self.history: list[Executed] = []
        self.expired_leases: set[str] = set()
        self.unexpected_errors: list[str] = []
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
        """Executes transactions until it is stopped; after a failure, on another node."""
        while not stopping.wait(self._rng.uniform(0, 2 * _MEAN_PAUSE_S)):
            host, port = parse_address(self._rng.choice(self._servers))
            retry = Retry(NoBackoff(), 0)
            with redis.Redis(
                host, port, retry=retry, socket_timeout=_TIMEOUT_S, decode_responses=True
            ) as client:
                while self._execute(client) and not stopping.wait(self._pause_s()):
                    pass

    def _pause_s(self) -> float:
        return self._rng.uniform(0, 2 * _MEAN_PAUSE_S)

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
            # redis-py raises it too if the connection was lost, perhaps after `EXEC` was executed.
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
        except (redis.exceptions.ConnectionError, redis.exceptions.TimeoutError):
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
        """Takes a new lease if the last one has expired. No node may show an expired one again."""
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
        """Adds the transaction to the history, unless nothing of it was sent."""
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
