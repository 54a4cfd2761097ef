"""Without a majority, no write is acknowledged and no read is served."""

import time

import pytest
from tests.support.eventually import eventually
from tests.support.in_process import quorate
from tests.support.steady import real_timeouts

from quorate.client.clerk.blocking import Clerk
from quorate.client.core.errors import NotExecutedError, OutcomeUnknownError, UnavailableError
from quorate.protocol.replies import ErrorReply

pytestmark = pytest.mark.processes

COMMAND_TIMEOUT_S = 0.5
DEFAULT_COMMAND_TIMEOUT_S = 3.0
SERVE_OPTIONS = ["--command-timeout-s", str(COMMAND_TIMEOUT_S)]


@pytest.fixture
def cluster(healed_cluster):
    return healed_cluster


def time_until_error(client, *codes, command):
    """Checks that a command waits for its timeout, and fails; returns how long that took."""
    began = time.perf_counter()
    reply = client.call(*command)
    took = time.perf_counter() - began
    assert isinstance(reply, ErrorReply)
    assert reply.code in codes
    assert took > 0.9 * COMMAND_TIMEOUT_S
    return took


def check_no_service(cluster, survivor, key):
    eventually(lambda: cluster.status(survivor).obstacle, "it has shed its earlier clients")
    with cluster.connect(survivor) as client:

        def fails_in_time():  # on a busy machine perhaps not at once
            took = time_until_error(client, "UNAVAILABLE", command=("GET", key))
            return took < DEFAULT_COMMAND_TIMEOUT_S

        eventually(fails_in_time, "a read fails in time")
        time_until_error(client, "UNKNOWN", "NOTEXECUTED", command=("APPEND", key, "b;"))
        time_until_error(client, "UNAVAILABLE", command=("MGET", key, "nowhere"))
        # This needs no majority.
        assert client.call("PING") == b"PONG"


@pytest.mark.long
@pytest.mark.parametrize("survivor_is", ["leader", "follower"])
def test_one_of_three_serves_nothing(cluster, key, survivor_is):
    leader, followers = cluster.leader(), cluster.followers()
    survivor = leader if survivor_is == "leader" else followers[0]
    dead = [node for node in cluster.nodes if node != survivor]
    with Clerk(cluster.servers) as clerk:
        assert clerk.append(key, "a;") == 2
        cluster.kill(*dead)
        check_no_service(cluster, survivor, key)
        asked = quorate("shell", f"--servers={cluster.port(survivor)}", "GET", key)
        assert b"run `quorate explain`" in asked.stderr
        with pytest.raises(UnavailableError):
            clerk.get(key, timeout=0.5)
        with pytest.raises((NotExecutedError, OutcomeUnknownError)):
            clerk.append(key, "c;", timeout=0.5)
        cluster.restart(dead[0])
        clerk.append(key, "d;")
        value = clerk.get(key)
        cluster.restart(dead[1])
        cluster.wait_until_caught_up()
    # b and c failed or are unknown, so each is there once or not at all.
    elements = value.split(b";")[:-1]
    assert elements[0] == b"a"
    assert elements[-1] == b"d"
    assert sorted(elements[1:-1]) in ([], [b"b"], [b"c"], [b"b", b"c"])
    for node in cluster.nodes:
        with cluster.connect(node) as client:
            assert client.call("GET", key) == value


@pytest.mark.long
def test_paused_followers_are_no_majority(cluster, key):
    # Their sockets stay open, so the leader can only notice their silence.
    leader = cluster.leader()
    with cluster.connect(leader) as client:
        assert client.call("APPEND", key, "a;") == 2
    with real_timeouts(), cluster.paused(*cluster.followers()):
        check_no_service(cluster, leader, key)
        assert cluster.status(leader).role != "leader"
    cluster.wait_until_serving()
    with cluster.connect(leader) as client:
        assert client.call("GET", key) in (b"a;", b"a;b;")


@pytest.mark.long
def test_a_survivor_serves_nothing_stale(cluster, key):
    # The survivor has the first value; the other two commit a second one without it.
    leader = cluster.leader()
    survivor, third = (node for node in cluster.nodes if node != leader)
    with cluster.connect(survivor) as client:
        assert client.call("SET", key, "first") == b"OK"
        with cluster.paused(survivor):
            with cluster.connect(leader) as other:
                assert other.call("SET", key, "second") == b"OK"
            cluster.kill(leader, third)
        time_until_error(client, "UNAVAILABLE", command=("GET", key))
    cluster.restart(third)
    # This reads through the survivor, though its own table still has the first value.
    with cluster.connect(survivor) as client:
        assert client.call("GET", key) == b"second"
