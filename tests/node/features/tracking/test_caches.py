"""Clients that cache whatever they read are never left with an old value."""

import random

import pytest
from tests.node.memory_cluster import SECOND, Cluster, encode
from tests.support.soak import new_seeds

from quorate.node.limits import NodeLimits

pytestmark = pytest.mark.long

KEYS = [b"%d" % number for number in range(6)]
GET_IN_SCRIPT = "return redis.call('GET', ARGV[1])"


class RandomTimer:
    """Ends slices at random pause points."""

    def __init__(self, rng):
        self._rng = rng

    def begin(self):
        pass

    def is_over(self, **_):
        return self._rng.random() < 0.3


class CachingClient:
    def __init__(self, server, options):
        self.cache = {}
        self.connection = server.connect()
        self._expected = []  # for each request, the key whose value its reply has, or None
        self._send(("HELLO", 3), None)
        self._send(("CLIENT", "TRACKING", "ON", *options), None)

    def _send(self, words, key):
        self.connection.send_raw(encode(*words))
        self._expected.append(key)

    def act(self, rng):
        key, other = rng.choice(KEYS), rng.choice(KEYS)
        match rng.randrange(6):
            case 0:
                self._send(("GET", key), key)
            case 1:
                self._send(("EVAL", GET_IN_SCRIPT, 0, key), key)
            case 2 | 3 as kind:
                for words in (("MULTI",), ("GET", key), ("PTTL" if kind == 2 else "INCR", other)):
                    self._send(words, None)
                self._send(("EXEC",), key)
            case 4:
                self._send(("INCR", key), None)
            case _:
                rare = [("DEL", key), ("PEXPIRE", key, 3), ("RENAME", key, other), ("FLUSHALL",)]
                self._send(rng.choice(rare), None)

    def receive(self):
        for reply in self.connection.take_replies():
            if isinstance(reply, list) and reply[0] == b"invalidate":
                for key in reply[1] or KEYS:
                    self.cache.pop(key, None)
            elif (key := self._expected.pop(0)) and not isinstance(reply, Exception):
                self.cache[key] = reply[0] if isinstance(reply, list) else reply


@pytest.mark.parametrize("seed", [0, *new_seeds(99)])
def test_caches_equal_the_data_whenever_the_cluster_is_quiet(seed):
    rng = random.Random(seed)
    cluster = Cluster(seed=seed, timer=RandomTimer(rng), limits=NodeLimits(tracking_bytes=1_500))
    reader = cluster.run_until_led().connect()
    clients = [CachingClient(server, mode) for server in cluster.up for mode in ((), ("BCAST",))]
    checked = 0
    for _ in range(15):
        for _ in range(30):
            rng.choice(clients).act(rng)
            if rng.random() < 0.4:
                cluster.step(rng.randrange(1_000))
        cluster.run(SECOND // 4)
        reader.send("MGET", *KEYS)
        cluster.settle()
        data = dict(zip(KEYS, reader.take_replies()[0], strict=True))
        for client in clients:
            client.receive()
            assert client.cache.items() <= data.items()
            checked += len(client.cache)
    assert checked, "the caches were used"
