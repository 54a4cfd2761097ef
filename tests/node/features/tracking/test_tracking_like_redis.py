"""Generated options and commands give the replies and invalidations of an unmodified Redis."""

from contextlib import closing

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.comparison import call, flat, keys
from tests.kv.examples import few_examples
from tests.kv.redis_server import needs_redis, running_redis
from tests.node.features.tracking.caller import Caller, plain
from tests.node.memory_cluster import Cluster

pytestmark = pytest.mark.long

options = st.lists(
    st.sampled_from(
        ["BCAST", "optin", "OPTOUT", "NOLOOP", "PREFIX", ("REDIRECT", 2**40), ("REDIRECT", "x")]
    )
    | st.tuples(st.just("PREFIX"), st.sampled_from(["a", "ab", "b"])),
    max_size=3,
).map(flat)
modes = st.sampled_from([(), "OPTIN", "OPTOUT", "BCAST", ("BCAST", "PREFIX", "a")])
commands = st.one_of(
    call("CLIENT", "TRACKING", st.sampled_from(["on", "on", "x"]), options),
    call("CLIENT", "CACHING", st.sampled_from(["YES", "no", "x"])),
    call("CLIENT", st.sampled_from(["GETREDIR", "TRACKINGINFO", "CACHING", "TRACKING"])),
    call(st.sampled_from(["GET", "TTL", "TYPE", "LLEN", "EXISTS", "PING"]), keys),
    call("MGET", keys, keys),
    call("EVAL", "return redis.call('STRLEN', ARGV[1])", "1", keys, keys),
)


@pytest.fixture(scope="module")
def both():
    cluster = Cluster(1)
    cluster.run_until_led()
    with running_redis() as connect:
        yield cluster, connect


def pushes_of(redis):
    """Returns what Redis sends before its reply to a `PING`."""
    received = [redis.execute("PING")]
    while received[-1] != b"PONG":
        received.append(redis.receive())
    return plain(received[:-1])


@needs_redis(7, 2)
@few_examples
@given(mode=modes, rounds=st.lists(st.tuples(st.lists(commands, max_size=6), keys), max_size=6))
def test_same_replies_and_invalidations(both, mode, rounds):
    cluster, connect = both
    ours, our_writer = (Caller(cluster, cluster.leader) for _ in range(2))
    with closing(connect()) as theirs, closing(connect()) as their_writer:
        our_writer.send("FLUSHALL")
        their_writer.execute("FLUSHALL")
        for words in (("HELLO", 3), flat(("CLIENT", "TRACKING", "ON", mode))):
            ours.send(words)
            theirs.execute(*words)
        for calls, key in rounds:
            for words in calls:
                assert ours.send(words) == [plain(theirs.execute(*words))], words
            our_writer.send(("INCR", key))
            their_writer.execute("INCR", key)
            their_writer.execute("PING")  # Redis broadcasts at the end of a turn
            assert ours.send("PING")[:-1] == pushes_of(theirs)
    ours.send("QUIT")
    our_writer.send("QUIT")
