"""Generated conversations of subscribers and publishers get the same bytes as from Redis."""

import random
from contextlib import ExitStack, closing

import pytest
from tests.kv.redis_server import needs_redis, running_redis
from tests.node.memory_cluster import Cluster, encode
from tests.support.soak import new_seeds

pytestmark = [needs_redis(7, 2), pytest.mark.long]

CHANNELS = ("a", "ab", "b", "")
PATTERNS = ("a*", "[b-c]")
"""No channel matches both: Redis has no fixed order for the messages of two patterns."""
SCRIPT = "redis.call('publish', ARGV[1], 'x') return redis.call('pubsub', 'numsub', ARGV[1])"
END = b"the end of the call"


def draw_calls(rng):
    channel, other, pattern = rng.choice(CHANNELS), rng.choice(CHANNELS), rng.choice(PATTERNS)
    shard = rng.choice(["", "S"])
    publish = (f"{shard}PUBLISH", channel, rng.randrange(100))
    return rng.choice(
        [
            [(f"{shard}SUBSCRIBE", channel, other)],
            [("SUBSCRIBE", channel), ("SUBSCRIBE",), ("UNSUBSCRIBE", other)],
            [("PSUBSCRIBE", pattern)],
            [(f"{shard}UNSUBSCRIBE", channel, other)],
            [("PUNSUBSCRIBE", *PATTERNS), ("PUNSUBSCRIBE",)],
            [("SUNSUBSCRIBE", *CHANNELS[1:]), ("SUNSUBSCRIBE",)],
            *[[publish]] * 3,
            [("MULTI",), publish, ("PING",), ("PUBSUB", "NUMPAT"), ("EXEC",)],
            [("EVAL", SCRIPT, 0, channel)],
            [("EVAL_RO", "return redis.pcall('publish', 'a', 'x')", 0)],
            [("PUBSUB", rng.choice(["NUMSUB", "SHARDNUMSUB"]), channel, other)],
            [("PUBSUB", rng.choice(["CHANNELS", "SHARDCHANNELS"]), "a?")],
            [("PUBSUB", *rng.choice([["NUMPAT", "x"], ["CHANNELS", "a", "b"], ["nothing"], []]))],
            [("PING",), ("PING", "a", "b"), ("GET",), ("GET", "k"), ("CLIENT", "GETNAME")],
            [
                ("CLIENT", "REPLY", "OFF"),
                ("SUBSCRIBE", channel),
                ("UNSUBSCRIBE", other),
                ("RESET",),
            ],
            [("RESET",)],
        ]
    )


def until_the_end(file):
    """Reads what precedes the answer to the closing `PING`, in any mode."""
    lines = list(iter(file.readline, END + b"\r\n"))
    return b"".join(lines) + END + b"\r\n"


@pytest.mark.parametrize("seed", [0, 1, *new_seeds(38)])
def test_conversation(seed):
    rng, cluster = random.Random(seed), Cluster(1)
    server = cluster.run_until_led()
    with ExitStack() as stack:
        connect = stack.enter_context(running_redis())
        pairs = [(server.connect(), stack.enter_context(closing(connect()))) for _ in range(3)]
        for _ in range(100):
            ours, theirs = pair = rng.choice(pairs)
            if pair is pairs[0]:  # an error, if it is subscribed in RESP2
                ours.send("HELLO", 3)
                cluster.settle()
                ours.take()
                theirs.send("HELLO", 3)
                theirs.execute_with(until_the_end, "PING", END)
            calls = draw_calls(rng)
            for words in calls:
                theirs.send(*words)
                ours.send_raw(encode(*words))
                cluster.settle()
            for our, their in (pair, *pairs):
                our.send("PING", END)
                cluster.settle()
                assert our.take() == their.execute_with(until_the_end, "PING", END), calls
