"""The four Python clients behind one blocking interface, for tests of what they promise alike.

The asynchronous ones run on the standard event loop, which most programs have.
"""

import asyncio
import contextlib
import inspect
import math

import redis
from tests.support.eventually import HANG_S

import quorate
import quorate.asyncio

GAP = "a gap"


class Client:
    """Makes calls through `self.client`, and awaits those that need it.

    Attributes:
        timeout_s: of the next calls of a Clerk. A `Redis` takes its `retry_timeout` at the start.
    """

    def __init__(self, client):
        self.client = client
        self.timeout_s = HANG_S
        self._runner = asyncio.Runner(loop_factory=asyncio.SelectorEventLoop)

    def _done(self, result):
        return self._runner.run(result) if inspect.iscoroutine(result) else result

    def close(self):
        self._done(getattr(self.client, "aclose", self.client.close)())

    def __enter__(self):
        return self

    def __exit__(self, *_):
        with self._runner:
            self.close()


class ClerkClient(Client):
    KIND = quorate.Clerk
    CommandError = quorate.CommandError
    AuthenticationError = quorate.AuthenticationError
    NoPermissionError = quorate.NoPermissionError
    TlsError = quorate.TlsError

    def __init__(self, servers, *, retry_timeout=None, **options):
        del retry_timeout
        super().__init__(self.KIND(servers, **options))

    def put(self, key, value):
        self._done(self.client.put(key, value, timeout=self.timeout_s))

    def get(self, key):
        return self._done(self.client.get_or_none(key, timeout=self.timeout_s))

    def increment(self, key):
        return self._done(self.client.increment(key, timeout=self.timeout_s))

    def push_in_transaction(self, key, value):
        """Returns the length of the list."""

        def change(t):
            return t.list(key).push_back(value)

        async def async_change(t):
            return change(t)

        own_change = change if self.KIND is quorate.Clerk else async_change
        return self._done(self.client.transaction(own_change, timeout=self.timeout_s)).result

    def pop(self, key, wait=math.inf):
        return self._done(self.client.list(key, timeout=self.timeout_s).pop_front(wait=wait))

    def add_entry(self, key, value):
        return self._done(self.client.stream(key, timeout=self.timeout_s).add({"f": value}))

    def read_new_entries(self, key):
        """Waits for entries after the present last one, and returns their values."""
        items = self._done(self.client.stream(key).read("$", wait=math.inf))
        return [item.fields[b"f"] for item in items]

    def read_group(self, key):
        items = self._done(self.client.stream(key).read_group("g", "c", limit=1, wait=math.inf))
        return [item.fields[b"f"] for item in items]

    def publish(self, channel, data):
        return self._done(self.client.publish(channel, data, timeout=self.timeout_s))

    def subscribe(self, channel):
        self._subscription = self._done(self.client.subscribe(channel))

    def receive(self):
        """Returns the data of the next message, or `GAP`."""
        item = self._done(self._subscription.receive(wait=HANG_S))
        return GAP if isinstance(item, quorate.MessageGap) else item.data


class AsyncClerkClient(ClerkClient):
    KIND = quorate.AsyncClerk


class RedisClient(Client):
    KIND = quorate.Redis
    CommandError = redis.ResponseError
    AuthenticationError = redis.AuthenticationError
    NoPermissionError = redis.exceptions.NoPermissionError
    TlsError = redis.RedisError

    def __init__(self, servers, *, retry_timeout=HANG_S, tls=False, ca=None, **login):
        encryption = {"ssl": True, "ssl_ca_certs": ca and str(ca)} if tls or ca else {}
        timeouts = {"retry_timeout": retry_timeout, "socket_timeout": HANG_S}
        super().__init__(self.KIND(host=",".join(servers), **timeouts, **encryption, **login))
        self._pubsub = None

    def close(self):
        if self._pubsub is not None:
            self._done(getattr(self._pubsub, "aclose", self._pubsub.close)())
        super().close()

    def put(self, key, value):
        self._done(self.client.set(key, value))

    def get(self, key):
        return self._done(self.client.get(key))

    def increment(self, key):
        return self._done(self.client.incr(key))

    def push_in_transaction(self, key, value):
        (length,) = self._done(self.client.pipeline().rpush(key, value).execute())
        return length

    def pop(self, key, wait=0):
        popped = self._done(self.client.blpop([key], wait))
        return popped and popped[1]

    def add_entry(self, key, value):
        return self._done(self.client.xadd(key, {"f": value}))

    def read_new_entries(self, key):
        ((_, entries),) = self._done(self.client.xread({key: "$"}, block=0))
        return [fields[b"f"] for _, fields in entries]

    def read_group(self, key):
        ((_, entries),) = self._done(self.client.xreadgroup("g", "c", {key: ">"}, 1, block=0))
        return [fields[b"f"] for _, fields in entries]

    def publish(self, channel, data):
        return self._done(self.client.publish(channel, data))

    def subscribe(self, channel):
        self._pubsub = self.client.pubsub()
        self._done(self._pubsub.subscribe(channel))
        assert self._done(self._pubsub.get_message(timeout=HANG_S))["type"] == "subscribe"

    def receive(self):
        gaps = self._pubsub.connection.gaps
        message = self._done(self._pubsub.get_message(timeout=HANG_S))
        assert self._pubsub.connection.gaps == gaps + (message["type"] == "subscribe")
        return GAP if message["type"] == "subscribe" else message["data"]


class AsyncRedisClient(RedisClient):
    KIND = quorate.asyncio.Redis


CLIENTS = {
    "Clerk": ClerkClient,
    "AsyncClerk": AsyncClerkClient,
    "Redis": RedisClient,
    "asyncio.Redis": AsyncRedisClient,
}


@contextlib.contextmanager
def all_clients(servers, **options):
    """Gives one client of each kind by its name, so that they can share one failure."""
    with contextlib.ExitStack() as stack:
        yield {
            name: stack.enter_context(kind(servers, **options)) for name, kind in CLIENTS.items()
        }
