"""Callers that share a link, leave it, and meet a silent node; with real nodes in virtual time."""

import random

import pytest
from tests.client.pipelines.memory_driver import Driver, crash_all, repair, started
from tests.node.memory_cluster import SECOND

from quorate import AuthenticationError, NotExecutedError, OutcomeUnknownError
from quorate.client.core.engine.route import KnownCluster
from quorate.client.core.pipelines.replies import RawParser
from quorate.replica.settings import SessionLimits


def record(driver):
    sent = []
    driver.fault = sent.extend
    return sent


def test_waiting_writes_are_one_batch():
    driver = Driver(started())
    driver.call("SET n 0")
    sent = record(driver)
    calls = [driver.start("INCR n"), driver.start("NONSENSE"), driver.start("INCR n", "INCR n")]
    driver.run_until(lambda: all(calls))
    assert (calls[0], calls[1][0][0].code, calls[2]) == ([[1]], "ERR", [[2, 3]])
    assert len(sent) == 1


def test_writes_keep_their_order_when_their_batch_is_split_up():
    cluster = started(size=1, session_limits=SessionLimits(ttl_ms=1000))
    driver = Driver(cluster)
    driver.call("SET k -")
    cluster.run(2 * SECOND)  # the next batch finds its session expired
    calls = [driver.start(f"APPEND k {letter}") for letter in "abc"]
    driver.run_until(lambda: all(calls))
    assert driver.call("GET k") == [b"-abc"]


def test_sent_batch_is_finished_unchanged_and_an_unsent_write_is_dropped():
    driver = Driver(started())
    driver.start("APPEND k a", caller=(early := driver.new_caller()))
    driver.start("APPEND k b", caller=(late := driver.new_caller()))
    staying = driver.start("APPEND k c")
    early.leave()
    driver.lose_reply(late.leave)
    driver.run_until(lambda: staying)
    assert (staying, driver.call("GET k")) == ([[2]], [b"bc"])


def test_deadline_tells_each_caller_whether_its_write_was_sent():
    cluster = started()
    driver = Driver(cluster)
    driver.lose_reply(lambda: crash_all(cluster))
    sent = driver.start("INCR n", deadline=cluster.now + SECOND)
    driver.run_until(lambda: cluster.down)
    unsent = driver.start("INCR n", deadline=cluster.now + SECOND)
    driver.run_until(lambda: sent and unsent)
    assert [type(*sent), type(*unsent)] == [OutcomeUnknownError, NotExecutedError]


@pytest.mark.long
@pytest.mark.parametrize("protocol", [2, 3])
def test_pop_with_an_unknown_outcome_is_put_back_after_a_long_outage(protocol):
    cluster = started()
    driver = Driver(cluster, timeout_s=3)
    driver.caller.state.sender.profile = driver.route.profile._replace(protocol=protocol)
    driver.call("RPUSH l a b c d e f", "ZADD z 0.1 a 2 b 3 c inf d", "SADD s a b c")
    reads = ("LRANGE l 0 -1", "ZRANGE z 0 -1 WITHSCORES", "SCARD s")
    before = driver.call(*reads)
    for pops in (
        ["BRPOP l 0"],
        ["LPOP l", "LPOP l 2", "RPOP l", "LMPOP 1 l RIGHT COUNT 2", "LPOP none"],
        ["ZPOPMIN z", "ZPOPMAX z 2", "ZMPOP 1 z MIN", "SPOP s", "SPOP s 2"],
    ):
        driver.lose_reply(lambda: crash_all(cluster))
        with pytest.raises(OutcomeUnknownError):
            driver.call(*pops)
        driver.idle(20 * SECOND)
        repair(cluster)
        driver.run_until(lambda: not driver.core.is_putting_back)
        assert driver.call(*reads) == before


@pytest.mark.parametrize("fault", ["frozen", "cut off"])
@pytest.mark.parametrize("leads", [False, True])
@pytest.mark.long
def test_silent_node_is_left_within_a_second(fault, leads):
    cluster = started()
    node = next(each.id for each in cluster.up if (each is cluster.leader) == leads)
    driver = Driver(cluster)
    driver.known.preferred = f"client:{node}"
    driver.call("INCR n")
    cluster.isolate(node)
    driver.frozen = {node} if fault == "frozen" else set()
    ended = driver.start("INCR n")
    driver.idle(SECOND)
    assert driver.core.current_server != f"client:{node}"
    driver.run_until(lambda: ended)
    assert ended == [[2]]


@pytest.mark.parametrize("follows_leader", [False, True])
@pytest.mark.long
def test_new_link_does_not_begin_at_the_node_that_has_just_failed(follows_leader):
    """A node that is cut off answers greetings, and takes a call's whole timeout to refuse it."""
    cluster, known = started(), KnownCluster(("client:1",))
    cluster.isolate(1)
    cluster.run(5 * SECOND)

    def call_on_a_new_link():
        driver = Driver(cluster, timeout_s=1, known=known)
        driver.route = driver.route._replace(hedges=False, follows_leader=follows_leader)
        driver.core = driver.new_core(random.Random(0))
        return driver.call("BLPOP jobs 0.1")

    with pytest.raises(NotExecutedError, match="client:1"):
        call_on_a_new_link()
    assert call_on_a_new_link() == [None]


@pytest.mark.parametrize(
    "lines",
    [
        *(["GET k"], ["INCR n"], ["PING", "GET k"], ["GET", "GET k"]),
        *(["BLPOP empty 0.01"], ["BLPOP jobs 0"], ["XREAD BLOCK 0 STREAMS events 0"]),
    ],
)
@pytest.mark.parametrize("keeps_link", [False, True])
@pytest.mark.long
def test_impatient_caller_leaves_a_follower_that_only_receives(lines, keeps_link):
    """That node names a leader, and spares new connections when it sheds its clients.

    A caller that abandoned each wait during its first slice returned to that node every time.
    """
    cluster = started()
    Driver(cluster, seed=1).call("RPUSH jobs a b", "XADD events * k v")
    follower = cluster[cluster.leader.id % 3 + 1]
    cluster.cut |= {(follower.id, other) for other in cluster.servers}
    cluster.run_until_shed(follower)
    known = KnownCluster((f"client:{follower.id}",))
    first = Driver(cluster, known=known)

    def is_served():
        driver = first if keeps_link else Driver(cluster, known=known)
        return all(is_answered_in_time(driver, line) for line in lines)

    assert [is_served() for _ in range(3)] == [False, True, True]


def test_ticket_does_not_show_that_a_follower_serves():
    """Until it notices its problem, a follower gives tickets for the elements in its own state."""
    driver = Driver(cluster := started())
    follower = cluster.leader.id % 3 + 1
    driver.known.preferred = f"client:{follower}"
    driver.call("RPUSH jobs a")
    driver.idle(SECOND // 2)
    driver.disconnect()
    cluster.cut |= {(follower, other) for other in cluster.servers}
    assert [is_answered_in_time(driver, "BLPOP jobs 0") for _ in range(2)] == [False, True]


@pytest.mark.parametrize("earlier", ["GET k", "INCR n", "BLPOP jobs 0.01"])
def test_follower_that_has_served_is_kept_after_one_timeout(earlier):
    """Behind a balancer, the other addresses may be unreachable."""
    driver = Driver(started())
    follower = driver.cluster.leader.id % 3 + 1
    driver.known.preferred = f"client:{follower}"
    assert is_answered_in_time(driver, earlier)
    driver.frozen = {follower}
    assert not is_answered_in_time(driver, "GET k")
    assert driver.known.preferred == f"client:{follower}"


def test_follower_is_kept_when_a_caller_leaves_a_wait():
    driver = Driver(started())
    driver.known.preferred = follower = f"client:{driver.cluster.leader.id % 3 + 1}"
    assert not is_answered_in_time(driver, "BLPOP jobs 0")
    assert driver.known.preferred == follower


def test_leader_is_kept_though_its_first_reply_is_late():
    driver = Driver(started())
    driver.known.preferred = leader = f"client:{driver.cluster.leader.id}"
    driver.cluster.isolate(driver.cluster.leader.id)
    assert not is_answered_in_time(driver, "INCR n")
    assert driver.known.preferred == leader


def is_answered_in_time(driver, line):
    """The time is too short for a race."""
    ended = driver.start(line, deadline=driver.cluster.now + SECOND // 5)
    driver.run_until(lambda: ended)
    return not isinstance(ended[0], Exception)


def test_impatient_links_get_past_addresses_that_never_answer():
    cluster, known = started(), KnownCluster(("client:1", "client:2", "client:3"))

    def call_on_a_new_link():
        driver = Driver(cluster, known=known)
        driver.frozen = {1, 2}
        is_answered = is_answered_in_time(driver, "GET k")
        driver.disconnect()
        return is_answered

    assert [call_on_a_new_link() for _ in range(4)] == [False, False, True, True]


def test_slow_leader_gets_no_request_twice():
    driver = Driver(started())
    driver.known.preferred = f"client:{driver.cluster.leader.id}"
    driver.call("PING")
    driver.link.send = lambda *_: None
    sent = record(driver)
    driver.start("GET k")
    driver.idle(2 * SECOND)
    assert (b"QUORATE.BUSY",) in sent
    assert sent.count((b"GET", b"k")) == 1


def test_new_link_knows_the_members_that_another_has_learned():
    cluster = started()
    first = Driver(cluster)
    first.call("PING")
    cluster.crash(cluster[1])
    assert Driver(cluster, known=first.known).call("INCR n") == [1]


def test_missing_login_is_a_refusal():
    cluster = started()
    Driver(cluster).call("ACL SETUSER default >secret")
    cluster.run(SECOND)
    with pytest.raises(AuthenticationError) as raised:
        Driver(cluster).call("INCR n")
    assert raised.value.reply.code == "NOAUTH"


@pytest.mark.long
@pytest.mark.parametrize("protocol", [2, 3])
def test_raw_replies_are_the_bytes_of_a_node(protocol):
    lines = [
        "FLUSHALL",
        "LPOP l",
        "LPOP l 2",
        "HSET h f 1",
        "INCR h",
        "HGETALL h",
        "ZINCRBY z 1.5 m",
    ]
    lines += ["TYPE z", "BZPOPMIN z 0", "LLEN h"]
    cluster = started()
    plain = cluster[1].connect()
    for batch in ([f"HELLO {protocol}"], lines):
        for line in batch:
            plain.send(*line.split())
        cluster.run(SECOND // 2)
        expected = plain.take()
    driver = Driver(cluster)
    driver.new_parser = RawParser
    driver.caller.state.sender.profile = driver.route.profile._replace(protocol=protocol)
    replies = [reply.data for reply in driver.call(*lines)]
    assert b"".join(replies) == expected
    parser = RawParser()
    assert [each.data for byte in expected for each in parser.receive(bytes([byte]))] == replies


@pytest.mark.long
def test_failover_is_silent_and_a_lost_majority_is_not():
    cluster = started()
    driver = Driver(cluster, timeout_s=8)
    notices = driver.known.outages.notices
    driver.call("SET k v")
    cluster.crash(cluster.leader)
    assert driver.call("GET k") == [b"v"]
    assert not notices
    cluster.crash(cluster.leader)
    with pytest.raises(NotExecutedError):
        driver.call("GET k")
    (warning,) = notices
    assert "no majority confirms requests" in warning
    crash_all(cluster)
    repair(cluster)
    driver.call("GET k")
    assert notices[-1].startswith("a Quorate node serves again")
