"""Raft keeps time while a command runs, and nothing else enters the state meanwhile.

Here a test decides for how long each pause point ends a slice, and how much time a turn takes.
"""

import math

import pytest
from tests.node.memory_cluster import SECOND, Cluster, encode

from quorate.kv.data.events.stream import RELEASED_AT_ONCE
from quorate.node.limits import NodeLimits
from quorate.raft.entry import EntryKind
from quorate.raft.settings import Settings
from quorate.replica.expiry import EXPIRY_INTERVAL_US
from quorate.replica.settings import SnapshotSettings

TURN_US = 20_000
MEMBERS = 6_000


def long_write(*command):
    """Sets `a` at its beginning and `b` at its end, with pause points in the commands between."""
    calls = [("SET", "a", 1), *[command] * 80, ("SET", "b", 1)]
    return encode("QUORATE.EXEC", 0, *[word for call in calls for word in (len(call), *call)])


LONG_WRITE = long_write("COPY", "set", "copy", "REPLACE")


class Timer:
    """Ends a slice at each pause point, until a time, on all servers or on one."""

    def __init__(self):
        self.cluster = None
        self.until = math.inf
        self.is_on = True

    def begin(self):
        pass

    def is_over(self, **_):
        return self.is_on and self.cluster.now < self.until


def started(**options):
    timer = Timer()
    timer.cluster = cluster = Cluster(timer=timer, **options)
    cluster.run_until_led()
    cluster.leader.connect().send("SADD", "set", *range(1_000))
    cluster.leader.connect().send("RPUSH", "list", *["x"] * MEMBERS)
    cluster.run(SECOND // 5)
    return cluster


def write_for(cluster, server, seconds):
    """Sends a write that takes this long if a turn takes `TURN_US`."""
    cluster.timer.until = cluster.now + seconds * SECOND
    return sending(server, LONG_WRITE)


@pytest.fixture
def cluster():
    return started()


def sending(server, data):
    client = server.connect()
    client.send_raw(data)
    return client


def step_until(cluster, condition, turn_us=TURN_US):
    for _ in range(10_000):
        if condition():
            return
        cluster.step(turn_us)
    raise AssertionError("it does not happen")


def is_busy(server):
    return server.node.replica.tasks.is_busy


def await_replies(cluster, client, count=1, turn_us=TURN_US):
    replies = []
    step_until(
        cluster, lambda: replies.extend(client.take_replies()) or replies[count - 1 :], turn_us
    )
    return replies


@pytest.mark.long
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_long_write_costs_no_election_and_is_in_the_log_once(cluster, role):
    leader, began = cluster.leader, cluster.now
    term, last_index = leader.node.raft.current_term, leader.node.raft.last_index
    client = write_for(cluster, leader if role == "leader" else cluster.followers[0], 2)
    (reply,) = await_replies(cluster, client)
    assert reply[-1] == b"OK"
    assert cluster.now - began > SECOND
    assert {server.node.raft.current_term for server in cluster.up} == {term}
    raft = leader.node.raft
    write, *others = map(raft.entry_at, range(last_index + 1, raft.last_index + 1))
    assert write.kind is EntryKind.DATA
    assert {entry.kind for entry in others} == {EntryKind.NO_OP}  # for keys that may expire
    assert len(others) <= (cluster.now - began) // EXPIRY_INTERVAL_US


def test_open_entry_is_not_seen(cluster):
    leader = cluster.leader
    applied, keys = leader.node.state.last_applied, leader.node.overview.figures.databases[0][0]
    write_for(cluster, leader, 1)
    step_until(cluster, lambda: is_busy(leader))
    reader = sending(leader, encode("MGET", "a", "b"))
    prober = sending(leader, encode("PING") + encode("INFO", "keyspace"))
    pong, info = await_replies(cluster, prober, 2)
    assert is_busy(leader)
    assert pong == b"PONG"
    assert b"db0:keys=%d," % keys in info
    assert leader.node.status().last_applied == applied
    assert await_replies(cluster, reader) == [[b"1", b"1"]]


def test_writes_that_ask_for_lengths_wait_in_order(cluster):
    leader = cluster.leader
    write_for(cluster, leader, 1)
    step_until(cluster, lambda: is_busy(leader))
    client = sending(leader, (encode("GET", "b") + encode("GETSET", "b", 2)) * 2)
    assert await_replies(cluster, client, 4) == [b"1", b"1", b"2", b"2"]


@pytest.mark.long
def test_a_transaction_of_many_commands_does_not_wait_until_it_is_sent_again(cluster):
    # Its memory was taken for the size of its entry, for which a disk gets more time.
    leader = cluster.leader
    writer = sending(leader, encode("MULTI") + encode("DEL", "k") + encode("PING") * 15_999)
    await_replies(cluster, writer, 16_001)
    write_for(cluster, leader, 6)
    step_until(cluster, lambda: is_busy(leader))
    began = cluster.now
    writer.send("EXEC")
    assert str(await_replies(cluster, writer)[0]).startswith("UNKNOWN")
    assert cluster.now - began < 5 * SECOND


@pytest.mark.long
def test_read_waits_beyond_its_timeout_and_a_write_not_until_it_is_sent_again(cluster):
    leader = cluster.leader
    write_for(cluster, leader, 6)
    step_until(cluster, lambda: is_busy(leader))
    began = cluster.now
    reader, writer = sending(leader, encode("GET", "b")), sending(leader, encode("SET", "c", 1))
    (reply,) = await_replies(cluster, writer)
    assert str(reply).startswith("UNKNOWN")
    assert 4 * SECOND < cluster.now - began < 5 * SECOND
    assert leader.node.replica.is_working(cluster.now)
    assert await_replies(cluster, reader) == [b"1"]


@pytest.mark.long
def test_messages_of_one_script_reach_the_node_over_several_turns(cluster):
    """Every node handled them in one turn, which could be long enough for an election."""
    leader, count = cluster.leader, 2 * RELEASED_AT_ONCE + 1
    subscriber = sending(leader, encode("SUBSCRIBE", "news"))
    await_replies(cluster, subscriber)
    cluster.timer.is_on = False
    script = "for i = 1, ARGV[1] do redis.call('PUBLISH', 'news', i) end"
    sending(leader, encode("EVAL", script, 0, count))
    step_until(cluster, lambda: is_busy(leader), 100)
    messages = await_replies(cluster, subscriber, count, 100)
    assert [int(message) for _, _, message in messages] == [*range(1, count + 1)]


@pytest.mark.long
def test_count_of_subscribers_waits_for_long_writes(cluster):
    """It timed out like a client's write, and the node then closed all of its subscribers."""
    leader = cluster.leader
    staying, leaving = (sending(leader, encode("SUBSCRIBE", "news")) for _ in range(2))
    await_replies(cluster, staying), await_replies(cluster, leaving)
    write_for(cluster, leader, 6)
    step_until(cluster, lambda: is_busy(leader))
    leaving.close()
    step_until(cluster, lambda: not is_busy(leader))
    cluster.run(SECOND // 5)
    assert not staying.is_closed
    assert await_replies(cluster, sending(leader, encode("PUBLISH", "news", "x"))) == [1]


@pytest.mark.long
def test_busy_node_without_a_leader_lets_nothing_wait(cluster):
    follower = cluster.followers[0]
    write_for(cluster, cluster.leader, 6)
    step_until(cluster, lambda: is_busy(follower))
    for other in cluster.up:
        cluster.cut |= {(other.id, follower.id), (follower.id, other.id)}
    (reply,) = await_replies(cluster, sending(follower, encode("GET", "b")))
    assert str(reply).startswith("UNAVAILABLE")
    assert not follower.node.replica.is_working(cluster.now)


@pytest.mark.long
def test_long_reads_quick_reads_and_writes_take_turns(cluster):
    leader = cluster.leader
    greedy = sending(leader, encode("LRANGE", "list", 0, -1) * 20)
    step_until(cluster, lambda: is_busy(leader), 100)
    others = [("LRANGE", "list", 0, 0), ("LLEN", "list"), ("INCR", "n")]
    clients = [sending(leader, encode(*words)) for words in others]
    replies = [await_replies(cluster, client, turn_us=100) for client in clients]
    assert replies == [[[b"x"]], [MEMBERS], [1]]
    served = greedy.take_replies()
    assert len(served) <= 2
    cluster.settle()
    assert served + greedy.take_replies() == [[b"x"] * MEMBERS] * 20


def test_client_leaves_during_its_long_read(cluster):
    leader = cluster.leader
    client = sending(leader, encode("LRANGE", "list", 0, -1))
    step_until(cluster, lambda: is_busy(leader))
    client.close()
    assert await_replies(cluster, sending(leader, encode("LLEN", "list"))) == [MEMBERS]
    cluster.settle()
    assert leader.node.gateway.is_idle


@pytest.mark.long
def test_large_reply_to_a_write_is_encoded_over_several_turns(cluster):
    leader = cluster.leader
    applied = leader.node.state.last_applied
    client = sending(leader, encode("LPOP", "list", MEMBERS) + encode("LLEN", "list"))
    step_until(cluster, lambda: leader.node.state.last_applied > applied)
    assert await_replies(cluster, sending(leader, encode("PING"))) == [b"PONG"]
    assert not client.take_replies()
    assert await_replies(cluster, client, 2) == [[b"x"] * MEMBERS, 0]


def test_stop_drops_the_open_entry(cluster):
    leader = cluster.leader
    applied = leader.node.state.last_applied
    write_for(cluster, leader, 1)
    step_until(cluster, lambda: is_busy(leader))
    leader.node.stop()
    assert leader.node.state.last_applied == applied


@pytest.mark.long
def test_work_causes_a_snapshot():
    cluster = started(snapshots=SnapshotSettings(max_work_steps=150_000))
    assert {server.node.raft.snapshot.index for server in cluster.up} == {0}
    sending(cluster.leader, LONG_WRITE)
    cluster.run(SECOND)
    last_index = cluster.leader.node.raft.last_index
    assert {server.node.raft.snapshot.index for server in cluster.up} == {last_index}


def with_slow_follower(cluster):
    """Returns a follower that is busy with a long write, which the others have finished."""
    slow = cluster.followers[0]
    turn, cluster.timer.is_on = slow.turn, False

    def slow_turn():
        cluster.timer.is_on = True
        turn()
        cluster.timer.is_on = False

    slow.turn = slow_turn
    await_replies(cluster, sending(cluster.leader, LONG_WRITE))
    step_until(cluster, lambda: is_busy(slow))
    return slow


def write_for_a_second(cluster):
    end = cluster.now + SECOND
    while cluster.now < end:
        await_replies(cluster, sending(cluster.leader, encode("SET", "k", "x" * 1_000)))


@pytest.mark.long
def test_slow_follower_bounds_what_it_has_to_apply_and_catches_up():
    cluster = started(settings=Settings(max_unapplied_bytes=2_000))
    slow = with_slow_follower(cluster)
    write_for_a_second(cluster)
    raft, leading = slow.node.raft, cluster.leader.node.raft
    assert raft.last_index - slow.node.state.last_applied < 8
    assert raft.last_index < leading.last_index - 4
    assert leading.followers[slow.id].is_in_touch
    cluster.run(2 * SECOND)
    assert slow.node.state.digest() == cluster.leader.node.state.digest()


@pytest.mark.long
def test_leadership_goes_to_the_follower_that_has_applied_its_log():
    cluster = started()
    slow = with_slow_follower(cluster)
    write_for_a_second(cluster)
    assert slow.node.raft.last_index == cluster.leader.node.raft.last_index
    assert cluster.leader.node.replica.successor(cluster.now) == cluster.followers[1].id


def test_one_long_read_in_a_slice_that_is_over(cluster):
    """Others are served between them."""
    server = cluster.leader
    await_replies(cluster, sending(server, encode("SET", "k" * 1000, "v")))
    server.largest_turn = 0
    commands = [("KEYS", "*"), ("KEYS", "k*"), ("SET", "l", "v"), ("KEYS", "*k")]
    clients = [sending(server, b"".join(encode(*words) for words in commands)) for _ in range(3)]
    cluster.settle()
    assert [len(client.take_replies()) for client in clients] == [4, 4, 4]
    assert server.largest_turn < 2000


def test_reply_before_a_large_one_is_completed_before_it_is_sent(cluster):
    """The transaction had its outcome, and went out without the reply of its local command."""
    leader = cluster.leader
    lines = [("MULTI",), ("SET", "k", 1), ("CLIENT", "GETNAME"), ("EXEC",)]
    client = sending(leader, b"".join(encode(*words) for words in lines))
    sending(leader, encode("LPOP", "list", MEMBERS))
    replies = []
    while len(replies) < len(lines):
        leader.node.gateway.clients.client_unsent(client.id, 0, cluster.now)
        cluster.step(100)
        replies += client.take_replies()
    assert replies[-1] == [b"OK", None]


def test_changed_password_counts_while_the_next_entry_is_open(cluster):
    """The change was acknowledged, and the node went on checking logins by the users before it."""
    leader = cluster.leader
    await_replies(cluster, sending(leader, encode("ACL", "SETUSER", "ann", "on", ">old")))
    cluster.timer.is_on, follower = False, cluster.followers[0]
    cluster.settle()
    cluster.isolate(follower.id)
    await_replies(cluster, sending(leader, encode("ACL", "SETUSER", "ann", "resetpass", ">new")))
    await_replies(cluster, sending(leader, LONG_WRITE))
    cluster.cut.clear()
    # The follower gets both entries at once, and pauses only inside the second.
    cluster.timer.is_over = lambda **_: follower.node.state.is_entry_open
    step_until(cluster, lambda: is_busy(follower))
    (reply,) = await_replies(cluster, sending(follower, encode("AUTH", "ann", "new")))
    assert is_busy(follower)
    assert reply == b"OK"


def apply_next_entry(cluster, turn_us):
    state = cluster.leader.node.state
    applied = state.last_applied
    step_until(cluster, lambda: state.last_applied > applied, turn_us)


@pytest.mark.long
def test_client_leaves_while_a_read_before_its_write_is_encoded():
    """The reply was counted for ever, and after some of them no client got an answer."""
    cluster = started(limits=NodeLimits(node_output_bytes=10_000))
    leader = cluster.leader
    pipeline = encode("SET", "a", 1) + encode("MGET", *range(900)) + encode("SET", "b", 1)
    for _ in range(4):
        client = sending(leader, pipeline)
        step_until(cluster, client.take, 100)
        apply_next_entry(cluster, 100)
        client.close()
        cluster.settle()
    client = sending(leader, encode("LLEN", "list") + encode("PING") * 3)
    cluster.step(100)
    assert not client.unread
    assert not leader.node.gateway.clients.is_congested(client.id)


class Budget:
    """Ends a slice after a number of pause points."""

    def __init__(self, points):
        self._points = self._left = points

    def begin(self):
        self._left = self._points

    def is_over(self, **_):
        self._left -= 1
        return self._left < 0


@pytest.mark.long
def test_large_reply_to_a_write_has_slices_of_its_own():
    """Beside long reads it got one pause point further in each turn, and held up all requests."""
    cluster = Cluster(size=1, timer=Budget(10))
    leader = cluster.run_until_led()
    for key in ("list", "other"):
        await_replies(cluster, sending(leader, encode("RPUSH", key, *["x"] * 20_000)))
    cluster.settle()
    sending(leader, encode("LRANGE", "other", 0, -1) * 30)
    client = sending(leader, encode("LPOP", "list", 20_000))
    apply_next_entry(cluster, 1)
    began = cluster.now
    assert await_replies(cluster, client, turn_us=1) == [[b"x"] * 20_000]
    assert cluster.now - began < 15


@pytest.mark.long
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_node_works_for_as_long_as_one_entry_takes(cluster, role):
    """After 10 s every node failed its probe and refused reads, with a ceiling of up to 60 s."""
    server = cluster.leader if role == "leader" else cluster.followers[0]
    write_for(cluster, cluster.leader, 12)
    step_until(cluster, lambda: is_busy(server))
    began = cluster.now
    reader = sending(server, encode("GET", "b"))
    while cluster.now <= began + 11 * SECOND:
        for turn_us in (80_000, 0, 0):  # a follower spends two turns on an entry that arrives
            cluster.step(turn_us)
    assert is_busy(server)
    assert server.node.replica.is_working(cluster.now)
    assert await_replies(cluster, reader) == [b"1"]


@pytest.mark.long
def test_large_value_is_read_in_slices(cluster):
    leader, value = cluster.leader, b"x" * 700_000
    await_replies(cluster, sending(leader, encode("SET", "k", value)))
    client = sending(leader, encode("MGET", *["k"] * 10) + encode("MGET", *["k"] * 100))
    step_until(cluster, lambda: is_busy(leader))
    values, error = await_replies(cluster, client, 2)
    assert values == [value] * 10
    assert f"({65 * 2**20} bytes)" in str(error)


@pytest.mark.long
def test_no_plain_write_runs_when_its_client_may_send_it_again():
    """Slow writes waited for each other. Those that ran after 5 s were executed twice."""
    cluster = Cluster(size=1, timer=Budget(80))
    leader = cluster.run_until_led()
    await_replies(cluster, sending(leader, encode("SADD", "set", *range(1_000))))
    began, turn_us = cluster.now, 80_000
    clients = [sending(leader, long_write("SUNIONSTORE", "copy", "set")) for _ in range(6)]
    step_until(cluster, lambda: cluster.now >= began + 5 * SECOND, turn_us)
    *_, patient, impatient = [client for client in clients if not client.take_replies()]
    assert not is_busy(leader)
    impatient.finish()
    assert str(await_replies(cluster, impatient, turn_us=turn_us)[0]).startswith("NOTEXECUTED")
    assert await_replies(cluster, patient, turn_us=turn_us)[0][-1] == b"OK"


def test_slow_follower_that_is_needed_costs_no_election():
    cluster = started(settings=Settings(max_unapplied_bytes=2_000))
    slow = with_slow_follower(cluster)
    leader, term = cluster.leader, cluster.leader.node.raft.current_term
    for _ in range(6):
        await_replies(cluster, sending(leader, encode("SET", "k", "x" * 1_000)))
    cluster.crash(cluster.followers[1])
    client = sending(leader, encode("SET", "k", 1))
    cluster.timer.until = cluster.now + 2 * SECOND
    assert await_replies(cluster, client, turn_us=40_000) == [b"OK"]
    assert not is_busy(slow)
    assert {server.node.raft.current_term for server in cluster.up} == {term}


def test_pipeline_that_stalls_is_answered_before_it_is_sent_again():
    """Its time began anew at its timeout instead of at its last reply: 6 s of silence."""
    cluster = started(size=1)
    server = cluster.leader
    client = server.connect()
    server.writes_are_stalled = True
    for count in (1, 150):
        client.send(
            "QUORATE.EXEC", 0, *[4, "SETRANGE", "text", 999_999, "x", 2, "DEL", "text"] * count
        )
        cluster.settle()
    server.writes_are_stalled = False
    cluster.now += 2 * SECOND
    await_replies(cluster, client)
    answered_at = cluster.now
    (reply,) = await_replies(cluster, client, turn_us=100_000)
    assert str(reply).startswith("UNKNOWN")
    assert cluster.now - answered_at < 5 * SECOND


@pytest.mark.long
def test_a_long_command_sheds_no_client(cluster):
    waiting = [sending(server, encode("GET", "a")) for server in cluster.up]
    cluster.settle()
    write_for(cluster, cluster.leader, 8)
    for _ in range(10):
        cluster.step(TURN_US)
    for client in waiting:
        client.send("GET", "a")
    step_until(cluster, lambda: cluster.now > cluster.timer.until)
    cluster.run(SECOND)
    assert [client.take_replies() for client in waiting] == [[None, b"1"]] * 3
    assert not any(client.is_closed for client in waiting)
