"""The core of `quorate.Redis` with real nodes in virtual time, through faults from a seed."""

import random

import pytest
from tests.client.pipelines.memory_driver import Driver, crash_all, repair, started
from tests.node.memory_cluster import SECOND
from tests.support.soak import new_seeds

from quorate import NotExecutedError, OutcomeUnknownError, SessionExpiredError
from quorate.client.core.errors import is_busy
from quorate.protocol.replies import ErrorReply
from quorate.replica.settings import SessionLimits, SnapshotSettings
from quorate.wire.announcement import Levels


def random_faults(cluster, rng):
    """Only a lost attempt can arrive late. After a rejection, a client may renumber its writes."""
    lost = []

    def fault(commands):
        fails = rng.random() < 0.25
        if is_lost := fails and rng.random() < 0.5:
            lost.append(commands[0])
        if lost and rng.random() < (0.6 if is_lost else 0.3):  # a copy that was delayed
            rng.choice(cluster.up).connect().send(*rng.choice(lost[-2:]))
        if not fails:
            return False
        for _ in range(rng.randrange(7)):  # the request gets a part of its way
            cluster.collect()
            packets = cluster.network.take()
            for packet in packets:
                cluster.hand_over(packet)
        if cluster.down or cluster.cut:
            repair(cluster)
        elif rng.random() < 0.6:
            cluster.crash(rng.choice(cluster.up))
        else:
            cluster.isolate(rng.choice(cluster.up).id)
        return is_lost

    return fault


def live(seed):
    rng = random.Random(seed)
    cluster = started(
        seed=seed,
        session_limits=SessionLimits(
            window=rng.choice([3, 99]), reply_bytes=rng.choice([30, 9999])
        ),
        snapshots=SnapshotSettings(max_raft_state=4000),
    )
    driver, value = Driver(cluster), b"."
    driver.call("SET k .")
    driver.fault = random_faults(cluster, rng)
    for _ in range(15):
        lines, expected = [], []
        for _ in range(rng.randint(1, 12)):
            token = f"{len(value)};"
            script = f"EVAL return(redis.call('APPEND','k',ARGV[1])) 0 {token}"
            line = rng.choice(
                [f"APPEND k {token}", f"APPEND k {token}", script, "GET k", "GET k", "KEYS k"]
            )
            value += token.encode() if token in line else b""
            lines.append(line)
            expected.append({"GET k": value, "KEYS k": [b"k"]}.get(line, len(value)))
        if rng.random() < 0.3:
            driver.call("WATCH k")
            assert driver.call("MULTI", *lines, "EXEC")[-1] == expected
        else:
            assert driver.call(*lines) == expected
    repair(cluster)
    cluster.run(5 * SECOND)
    assert len({server.node.replica.state.digest() for server in cluster.up}) == 1
    assert driver.call("GET k") == [value]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(10))
def test_replies_are_those_of_one_server_without_faults(seed):
    live(seed)


@pytest.mark.parametrize("seed", new_seeds(490))
def test_many_lives(seed):
    live(seed)


@pytest.mark.parametrize("is_changed", [False, True])
def test_watch_survives_its_node(is_changed):
    cluster = started()
    driver = Driver(cluster)
    driver.call("RPUSH k a", "WATCH k")
    Driver(cluster).call("LSET k 0 b" if is_changed else "LLEN k")
    cluster.crash(cluster[1])
    assert driver.call("MULTI", "RPUSH k c", "EXEC")[-1] == (None if is_changed else [2])


def test_select_survives_its_node():
    cluster = started()
    driver = Driver(cluster)
    driver.call("SELECT 3", "INCR n")
    driver.lose_reply(lambda: cluster.crash(cluster[1]))
    assert driver.call("INCR n", "GET n") == [2, b"2"]


@pytest.mark.parametrize(
    "lines", [["MULTI", "INCR n", "RESET"], ["MULTI now"], ["MULTI", "INCR n", "DISCARD"]]
)
def test_no_transaction_stays_open(lines):
    assert Driver(started()).call(*lines, "INCR n")[-1] == 1


@pytest.mark.parametrize("lost", [b"QUORATE.BATCH", b"KEYS"])
@pytest.mark.long
def test_deadline_tells_whether_a_write_may_be_executed(lost):
    cluster = started()
    driver = Driver(cluster, timeout_s=5)
    driver.lose_reply(lambda: crash_all(cluster), to=lost)
    with pytest.raises(OutcomeUnknownError):
        driver.call("INCR n", "KEYS *")
    with pytest.raises(NotExecutedError):
        driver.call("INCR n")
    repair(cluster)
    assert driver.call("INCR n") == [2]


@pytest.mark.long
def test_expired_session_is_replaced_unless_a_reply_was_lost():
    cluster = started(session_limits=SessionLimits(ttl_ms=1000))
    driver = Driver(cluster)
    driver.call("INCR n")
    cluster.run(2 * SECOND)
    assert driver.call("INCR n") == [2]
    driver.lose_reply(lambda: cluster.run(2 * SECOND))
    with pytest.raises(SessionExpiredError):
        driver.call("INCR n")
    assert driver.call("INCR n") == [4]


def test_users_that_take_turns_keep_their_sessions():
    """Each turn opened a session, until the cluster had none left for any client."""
    cluster = started(session_limits=SessionLimits(client_sessions=2))
    one = Driver(cluster, timeout_s=1)
    other = Driver(cluster, timeout_s=1, known=one.known)
    other.call("ACL SETUSER app on >secret +@all ~*", "AUTH app secret")
    for n in range(1, 7, 2):
        assert one.call("INCR n") + other.call("INCR n") == [n, n + 1]
        other.disconnect()


def test_hello_cannot_bring_an_earlier_login_back():
    driver = Driver(started())
    driver.call("ACL SETUSER app on >secret +@all", "AUTH app secret")
    assert "options" in str(driver.call("HELLO 2 AUTH default any", "AUTH app secret")[0])
    driver.disconnect()
    assert driver.call("ACL WHOAMI") == [b"app"]


def test_postponed_login_is_tried_again():
    text = "too many failed logins from this address: this one was not checked"
    assert is_busy(ErrorReply("TRYAGAIN", text))


@pytest.mark.parametrize("line", ["ACL DELUSER app", "QUORATE.ASK 2 QUORATE.MEMBER REMOVE 9"])
def test_change_of_users_or_members_is_not_sent_again(line):
    driver = Driver(started())
    driver.lose_reply(lambda: None, to=line.encode().split()[0])
    with pytest.raises(OutcomeUnknownError):
        driver.call(line)


def test_session_of_an_earlier_cluster_is_not_taken_for_another():
    old, cluster = Driver(started()), started()
    old.call("INCR n")
    other = Driver(cluster, seed=1)
    other.call("INCR n", "INCR n")
    assert other.known.idle_sessions(b"default")[0].id == old.known.idle_sessions(b"default")[0].id
    assert Driver(cluster, known=old.known).call("INCR n") == [3]


def test_earlier_level_is_refused_with_advice():
    with pytest.raises(NotExecutedError, match=r"^this client needs .* raise-level"):
        Driver(started(levels=Levels(1, 5))).call("INCR n")


def test_monitor_is_refused_because_its_lines_would_pass_for_replies():
    driver = Driver(started())
    assert "use redis.Redis" in str(driver.call("MONITOR"))
    assert driver.call("INCR n", "MULTI", "SLOWLOG LEN", "EXEC") == [1, b"OK", b"QUEUED", [0]]
