"""A load of Clerks, AsyncClerks, `quorate.Redis` and redis-py with a password, and maybe TLS.

As a program, with the arguments SERVERS and maybe CA, it runs until its input ends. It answers each
line when all clients have made further calls.
"""

import asyncio
import itertools
import logging
import sys

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from tests.integration.load import Ledger, Workers
from tests.support.eventually import HANG_S, eventually

from quorate import AsyncClerk, Clerk, Redis
from quorate.protocol.addresses import parse_address

PASSWORD = "confidential-password"
KEY = "confidential-key"
VALUE = b"confidential-value"
_LONG_VALUE = VALUE * 20_000  # without TLS, such a reply goes past the transport
_APPEND = "return redis.call('APPEND', KEYS[1], ARGV[1])"
_PAUSE_S = 0.02


class SecureLoad(Workers):
    """Leaving the context checks that each append was executed once. A failed call ends a thread.

    Args:
        servers: client addresses.
        ca: the file of the authority; None for plain text.
    """

    def __init__(self, servers, ca=None):
        self._servers = servers
        self._options = {"username": "default", "password": PASSWORD, "ca": ca}
        self._key = f"{KEY}-{bool(ca)}"
        self._ledger = Ledger()
        kinds = [self._run_clerk, self._run_async_clerk, self._run_redis, self._run_redis_py] * 2
        self._calls = [0] * len(kinds)
        super().__init__(kinds)

    def wait_for_calls(self):
        """Waits until each client has made some more calls."""
        goals = list(enumerate(calls + 3 for calls in self._calls))
        eventually(lambda: all(self._calls[at] >= goal for at, goal in goals), "all clients go on")

    def __exit__(self, kind, *_):
        super().__exit__()
        if kind is None:
            with Clerk(self._servers, **self._options) as clerk:
                self._ledger.check([clerk.get(self._key, timeout=HANG_S)])

    def _elements(self, client):
        while not self.stopping.wait(_PAUSE_S):
            yield self._ledger.element(client, self._calls[client])
            self._ledger.acknowledge(client, self._calls[client])
            self._calls[client] += 1

    def _run_clerk(self, client):
        with Clerk(self._servers, **self._options) as clerk:
            for element in self._elements(client):
                clerk.append(self._key, element, timeout=HANG_S)

    def _run_async_clerk(self, client):
        async def run():
            async with AsyncClerk(self._servers, **self._options) as clerk:
                for element in self._elements(client):
                    await clerk.append(self._key, element, timeout=HANG_S)

        asyncio.run(run())

    def _run_redis(self, client):
        """Sends transactions with a script, a list and a hash, and checks each reply."""
        ca, key = self._options["ca"], f"{self._key}-{client}"
        options = {"username": "default", "password": PASSWORD, "ssl": bool(ca), "ssl_ca_certs": ca}
        with Redis(",".join(self._servers), retry_timeout=HANG_S, **options) as store:
            for count, element in enumerate(self._elements(client), 1):
                calls = store.pipeline().eval(_APPEND, 1, self._key, element)
                calls.rpush(f"{key}-list", VALUE).hincrby(f"{key}-hash", KEY)
                assert calls.execute()[1:] == [count, count]
                assert store.llen(f"{key}-list") == count

    def _run_redis_py(self, client):
        """Connects to the next node for each call. A node may be down, or lose its leader."""
        ca, servers = self._options["ca"], itertools.cycle(self._servers)
        options = {
            "username": "default",
            "password": PASSWORD,
            "retry": Retry(NoBackoff(), 0),
            "ssl": bool(ca),
            "ssl_ca_certs": ca,
        }
        while not self.stopping.wait(5 * _PAUSE_S):
            try:
                with redis.Redis(*parse_address(next(servers)), **options) as connection:
                    connection.set(KEY, _LONG_VALUE)
                    assert connection.get(KEY) == _LONG_VALUE
            except redis.AuthenticationError:
                raise
            except (redis.ConnectionError, redis.TimeoutError) as error:
                if "certificate" in str(error):
                    raise
            except redis.ResponseError as error:
                if not str(error).startswith(("NOTEXECUTED", "UNKNOWN", "UNAVAILABLE")):
                    raise
            else:
                self._calls[client] += 1


if __name__ == "__main__":
    # Clients warn if the nodes take 2 s to start, and the caller takes any output for a failure.
    logging.getLogger("quorate.client").setLevel(logging.ERROR)
    with SecureLoad(sys.argv[1].split(","), *sys.argv[2:]) as load:
        for _ in sys.stdin:
            load.wait_for_calls()
            print("done", flush=True)
