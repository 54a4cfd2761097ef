"""Blocking pops wait on their node, and are served in order, without a herd, by all nodes."""

from collections import Counter

import pytest
from tests.node.features.blocking.queue_cluster import MS, QueueCluster
from tests.node.memory_cluster import SECOND
from tests.support.slice_timers import EveryPausePoint

from quorate.node.definitions.parser import MAX_BLOCKING_KEYS
from quorate.node.features.blocking.claims import HOLD_US
from quorate.node.limits import NodeLimits
from quorate.raft.messages import AppendEntries, Forward, ReadIndex
from quorate.raft.settings import SPARE_DELAY_US, Settings
from quorate.replica.settings import SnapshotSettings
from quorate.wire.announcement import Levels


@pytest.mark.long
@pytest.mark.parametrize(
    ("wait", "push", "reply"),
    [
        ("BLPOP a k 0", "RPUSH k x y", [b"k", b"x"]),
        ("BRPOP k k 0", "RPUSH k x y", [b"k", b"y"]),
        ("BLMOVE k to LEFT LEFT 0", "RPUSH k x y", b"x"),
        ("BRPOPLPUSH k to 0", "RPUSH k x y", b"y"),
        ("BLMPOP 0 2 a k RIGHT COUNT 5", "RPUSH k x y", [b"k", [b"y", b"x"]]),
        ("BZPOPMIN a k 0", "ZADD k 1 x 2 y", [b"k", b"x", b"1"]),
        ("BZPOPMAX k 0", "ZADD k 1 x 2 y", [b"k", b"y", b"2"]),
        ("BZMPOP 0 1 k MIN", "ZADD k 1 x 2 y", [b"k", [[b"x", b"1"]]]),
    ],
)
def test_push_on_one_node_serves_a_waiter_on_another(cluster, wait, push, reply):
    waiter = cluster.send(cluster.follower, wait)
    assert not waiter.take()
    cluster.call(push, cluster.other)
    assert waiter.take_replies() == [reply]


def test_pop_with_many_keys_that_loses_its_element_waits_for_all_keys(cluster):
    cluster.call("RPUSH e x")
    first, second = waiters = [cluster.send(cluster.leader) for _ in range(2)]
    for waiter in waiters:
        waiter.send("BRPOP", *"abcdefghi", 0)
    cluster.settle()
    assert (first.take_replies(), second.take_replies()) == ([[b"e", b"x"]], [])
    cluster.call("RPUSH i y")
    assert second.take_replies() == [[b"i", b"y"]]


def test_push_reaches_a_waiter_on_a_follower_with_7_message_delays_and_no_timer():
    """The push takes 2, the news of its commit 1, and the forwarded attempt 4."""
    cluster = QueueCluster(settings=Settings(spare_delay_us=SPARE_DELAY_US))
    waiter = cluster.send(cluster.follower, "BLPOP k 0", "BLPOP k 0")
    cluster.call("RPUSH k opens-the-session")
    waiter.take()
    cluster.run(50 * MS)
    cluster.holds = lambda _: True
    cluster.send(cluster.leader, "RPUSH k x")
    for _ in range(7):
        for packet in cluster.take_held():
            cluster.hand_over(packet)
        cluster.settle()
    assert waiter.take_replies() == [[b"k", b"x"]]


def test_worker_that_returns_during_a_push_does_not_wait_for_a_heartbeat(cluster):
    worker = cluster.send(cluster.follower, "BLPOP k 0")
    cluster.call("RPUSH k a")
    cluster.follower.writes_are_stalled = cluster.other.writes_are_stalled = True
    cluster.send(cluster.leader, "RPUSH k b")
    worker.send("BLPOP", "k", 0)
    cluster.settle()
    cluster.heal()
    cluster.run(5 * MS)
    assert worker.take_replies() == [[b"k", b"a"], [b"k", b"b"]]


@pytest.mark.long
@pytest.mark.parametrize("role", ["leader", "follower"])
@pytest.mark.parametrize(
    ("wait", "push"),
    [
        ("BRPOP a k 0", "LPUSH k x"),
        ("BLMOVE k to LEFT LEFT 0", "RPUSH k x"),
        ("XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS s >", "XADD s * f x"),
    ],
)
def test_pops_share_the_entry_of_their_pushes_and_need_no_read_index(cluster, role, wait, push):
    server = getattr(cluster, role)
    cluster.call("XGROUP CREATE s g $ MKSTREAM")
    cluster.send(server, wait)
    cluster.call(push, server)  # opens both sessions
    idle = cluster.send(server, wait)
    last_index = cluster.leader.node.raft.last_index
    cluster.loses = lambda packet: isinstance(packet.message, ReadIndex)
    clients = [server.connect() for _ in range(3)]
    for client, command in zip(clients, (push, wait, push), strict=True):
        client.send(*command.split())
    cluster.settle()
    assert all(b"\r\nx\r\n" in waiter.take() for waiter in (idle, clients[1]))
    assert cluster.leader.node.raft.last_index == last_index + 1


def test_push_that_fails_leaves_the_waiter_waiting(cluster):
    waiter = cluster.send(cluster.leader, "BLPOP k 0")
    cluster.call("SET k string")
    assert str(cluster.call("RPUSH k a")).startswith("WRONGTYPE")
    cluster.call("DEL k")
    cluster.call("RPUSH k b")
    assert waiter.take_replies() == [[b"k", b"b"]]


@pytest.mark.long
@pytest.mark.parametrize(
    ("wait", "other_type", "push"),
    [
        ("BZPOPMIN k 0", ["LPUSH k a"], "ZADD k 1 x"),
        ("BLPOP k 0", ["XADD k * f a"], "RPUSH k x"),
        ("BLPOP k 0", ["SET k a", "RPUSH k a"], "RPUSH k x"),
    ],
)
def test_key_of_another_type_does_not_end_a_wait(cluster, wait, other_type, push):
    waiter = cluster.send(cluster.leader, wait)
    cluster.send(cluster.leader, *other_type)
    cluster.run(50 * MS)
    assert not waiter.take()
    cluster.call("DEL k")
    cluster.call(push)
    assert b"\r\nx\r\n" in waiter.take()


def test_destination_of_another_type_ends_a_wait_at_the_first_push(cluster):
    waiter = cluster.send(cluster.leader, "BLMOVE k to LEFT LEFT 0")
    cluster.call("SET to string")
    cluster.call("RPUSH k a")
    assert waiter.take().startswith(b"-WRONGTYPE")


def test_call_does_not_count_as_blocked_before_its_read_index(cluster):
    waiter, observer = cluster.leader.connect(), cluster.leader.connect()
    waiter.send("BLPOP", "k", "0")
    observer.send("INFO", "clients")
    cluster.settle()
    assert b"\nblocked_clients:0" in observer.take()


def test_timeout_before_the_end_of_a_batch_takes_a_read_index_and_writes_nothing(cluster):
    cluster.loses = lambda packet: packet.to == cluster.follower.id
    waiter = cluster.follower.connect()
    waiter.send("BLPOP", "k", "0.001")
    cluster.follower.read_clients()
    cluster.step(2 * MS)
    cluster.run(50 * MS)
    assert not waiter.take()
    cluster.heal()
    cluster.run(SECOND)
    assert (waiter.take(), cluster.attempts()) == (b"*-1\r\n", 0)


def test_idle_waiters_and_timeouts_write_nothing(cluster):
    last_index = cluster.leader.node.raft.last_index
    waiters = [cluster.send(server, "BLMOVE k to LEFT LEFT 0.3") for server in cluster.up]
    cluster.run(299 * MS)
    assert not any(waiter.take() for waiter in waiters)
    cluster.run(MS)
    assert [waiter.take() for waiter in waiters] == [b"*-1\r\n"] * 3
    assert cluster.leader.node.raft.last_index == last_index


@pytest.mark.long
def test_oldest_waiters_are_served_with_one_attempt_each(cluster):
    waiters = [cluster.send(cluster.follower, "BLPOP k 0") for _ in range(5)]
    cluster.call("RPUSH k a b")
    cluster.call("RPUSH k c")
    popped = [[[b"k", element]] for element in (b"a", b"b", b"c")]
    assert [waiter.take_replies() for waiter in waiters] == [*popped, [], []]
    assert cluster.attempts() == 3


def test_waiter_that_loses_a_race_keeps_its_place(cluster):
    first, second = (cluster.send(cluster.follower, "BLPOP k 0") for _ in range(2))
    cluster.holds = lambda packet: isinstance(packet.message, Forward)
    cluster.call("RPUSH k a")
    assert cluster.call("LPOP k") == b"a"
    cluster.release()
    cluster.call("RPUSH k b")
    assert (first.take_replies(), second.take()) == ([[b"k", b"b"]], b"")


def test_follower_makes_no_attempt_on_a_state_before_its_last_one(cluster):
    first, _ = (cluster.send(cluster.follower, "BLPOP k 0") for _ in range(2))
    cluster.holds = lambda packet: isinstance(packet.message, Forward)
    cluster.call("RPUSH k a")
    cluster.loses = lambda packet: (
        packet.to == cluster.follower.id and isinstance(packet.message, AppendEntries)
    )
    cluster.release()
    assert first.take_replies() == [[b"k", b"a"]]
    assert cluster.attempts() == 1


@pytest.mark.long
def test_nodes_take_turns(cluster):
    waiters = {server.id: cluster.send(server, *["BLPOP k 0"] * 12) for server in cluster.up}
    for _ in range(12):
        cluster.call("RPUSH k job")
    shares = Counter({node: len(waiter.take_replies()) for node, waiter in waiters.items()})
    assert [*shares.values()] == [4, 4, 4]
    assert cluster.attempts() <= 2 * 12 + 1


def test_turn_of_a_node_without_waiters_passes(cluster):
    gone = cluster.send(cluster.follower, "BLPOP k 0")
    waiter = cluster.send(cluster.leader, "BLPOP k 0", "BLPOP k 0")
    cluster.call("RPUSH k a")
    gone.close()
    cluster.call("RPUSH k b")
    assert waiter.take_replies() == [[b"k", b"a"]]
    cluster.run(HOLD_US)
    assert waiter.take_replies() == [[b"k", b"b"]]


def test_nil_is_not_answered_while_the_element_is_only_left_to_another_node(cluster):
    gone = cluster.send(cluster.follower, "BLPOP k 0")
    cluster.send(cluster.leader, "BLPOP k 0")
    cluster.call("RPUSH k a")
    gone.close()
    cluster.call("RPUSH k b")
    assert cluster.call("BLPOP k 0.001") == [b"k", b"b"]


def test_call_that_finds_an_element_needs_no_read_index(cluster):
    cluster.call("RPUSH k a")
    cluster.run(SECOND // 5)
    cluster.loses = lambda packet: isinstance(packet.message, ReadIndex)
    assert cluster.call("BLPOP k 0", cluster.follower) == [b"k", b"a"]


def test_nil_needs_a_read_index(cluster):
    cluster.loses = lambda packet: packet.to == cluster.follower.id
    cluster.call("RPUSH k a")
    waiter = cluster.send(cluster.follower, "BLPOP k 0.001")
    cluster.run(50 * MS)
    assert not waiter.take()
    cluster.heal()
    cluster.run(SECOND)
    assert waiter.take_replies() == [[b"k", b"a"]]


def test_pipeline_keeps_its_order(cluster):
    commands = ["RPUSH k a", "BLPOP k 0", "LLEN k", "BLPOP k 0", "INCR n", "BLPOP k 0.1", "PING"]
    client = cluster.send(cluster.follower, *commands)
    assert client.take_replies() == [1, [b"k", b"a"], 0]
    assert cluster.call("GET n") is None
    cluster.call("RPUSH k b")
    cluster.run(100 * MS)
    assert client.take_replies() == [[b"k", b"b"], 1, None, b"PONG"]


def test_skipped_reply_stays_skipped(cluster):
    client = cluster.send(cluster.follower, "CLIENT REPLY SKIP", "BLPOP k 0", "LLEN k")
    cluster.call("RPUSH k a b")
    assert client.take_replies() == [1]


@pytest.mark.long
@pytest.mark.parametrize(
    ("database", "command"), [(0, "RENAME old k"), (1, "SWAPDB 0 1"), (1, "MOVE old 1")]
)
def test_list_that_arrives_in_another_way_serves_waiters(cluster, database, command):
    cluster.call("RPUSH old x")
    key = "old" if database else "k"
    waiter = cluster.send(cluster.follower, f"SELECT {database}", f"BLPOP {key} 0")
    cluster.call(command)
    assert waiter.take_replies() == [b"OK", [key.encode(), b"x"]]


def test_other_type_is_an_error_only_at_the_arrival(cluster):
    waiter = cluster.send(cluster.follower, "BLPOP k 0")
    cluster.call("SET k string")
    assert "WRONGTYPE" in str(cluster.call("BLPOP k 0", cluster.follower))
    cluster.call("FLUSHALL")
    assert not waiter.take()
    cluster.call("RPUSH k x")
    assert waiter.take_replies() == [[b"k", b"x"]]


def test_moves_form_a_chain_and_pass_over_a_wrong_destination(cluster):
    cluster.call("SET wrong string")
    refused = cluster.send(cluster.follower, "BRPOPLPUSH a wrong 0")
    movers = [
        cluster.send(cluster.follower, "BRPOPLPUSH a b 0"),
        cluster.send(cluster.other, "BRPOPLPUSH b c 0"),
    ]
    cluster.call("RPUSH a x")
    cluster.run(5 * MS)
    assert refused.take().startswith(b"-WRONGTYPE")
    assert [mover.take_replies() for mover in movers] == [[b"x"], [b"x"]]
    assert cluster.call("LRANGE c 0 -1") == [b"x"]


def test_waiter_outlasts_a_change_of_leaders(cluster):
    waiter = cluster.send(cluster.follower, "BLPOP k 0")
    cluster.crash(cluster.leader)
    cluster.run_until_led()
    cluster.call("RPUSH k x", cluster.other)
    assert waiter.take_replies() == [[b"k", b"x"]]


def test_waiter_sees_an_element_that_a_snapshot_brings():
    cluster = QueueCluster(snapshots=SnapshotSettings(max_raft_state=2000))
    waiter = cluster.send(cluster.follower, "BLPOP k 0")
    machine = cluster.follower.node.state.machine
    cluster.loses = lambda packet: packet.to == cluster.follower.id
    cluster.call("RPUSH k x")
    for _ in range(8):
        cluster.call(f"SET filler {'v' * 1000}")
    cluster.heal()
    cluster.run(SECOND)
    assert cluster.follower.node.state.machine is not machine
    assert waiter.take_replies() == [[b"k", b"x"]]


@pytest.mark.long
def test_waiters_are_served_between_long_commands():
    cluster = QueueCluster(timer=EveryPausePoint())
    waiters = [cluster.send(server, "BLPOP k 0") for server in (cluster.leader, cluster.follower)]
    script = "redis.call('RPUSH','k','x') for i=1,300 do redis.call('LLEN','k') end"
    cluster.send(cluster.leader, *[f'EVAL "{script}" 0'] * 2)
    cluster.run(2 * HOLD_US)
    assert [waiter.take_replies() for waiter in waiters] == [[[b"k", b"x"]]] * 2


def test_permission_is_checked_again_before_the_attempt(cluster):
    cluster.call("ACL SETUSER worker on nopass +blpop ~k")
    denied = cluster.send(cluster.follower, "AUTH worker any", "BLPOP k 0")
    other = cluster.send(cluster.follower, "BLPOP k 0")
    cluster.call("ACL SETUSER worker resetkeys")
    cluster.call("RPUSH k x")
    assert denied.take().startswith(b"+OK\r\n-NOPERM")
    assert other.take_replies() == [[b"k", b"x"]]


@pytest.mark.long
def test_waiters_are_shown_and_waiting_is_not_slowness(cluster):
    follower = cluster.follower
    waiter = cluster.send(follower, "BLPOP a b 0")
    cluster.send(follower, "BLPOP b 9")
    names = ["blocked_clients", "clients_in_timeout_table", "total_blocking_keys"]
    assert [cluster.info(follower, name) for name in names] == [2, 1, 2]
    assert b" flags=b " in cluster.call(f"CLIENT LIST ID {waiter.id}", follower)
    cluster.run(SECOND)
    cluster.call("RPUSH a x")
    assert cluster.call("SLOWLOG LEN", follower) == 0
    assert b"cmdstat_blpop:calls=1," in cluster.call("INFO commandstats", follower)


def test_limits_refuse_a_call():
    cluster = QueueCluster(limits=NodeLimits(node_pending_bytes=100_000, max_connections=10))
    client = cluster.leader.connect()
    client.send("BLPOP", *range(MAX_BLOCKING_KEYS + 1), 0)
    client.send("BLPOP", *range(300), 0)
    for _ in range(3):
        client.send("BLPOP", *range(100), 0.001)
    cluster.run(10 * MS)
    many_keys, much_memory, *others = client.take_replies()
    assert f"maximum of {MAX_BLOCKING_KEYS} keys" in str(many_keys)
    assert "maximum allowed memory" in str(much_memory)
    assert others == [None] * 3


def test_level_6_refuses_the_commands():
    cluster = QueueCluster(levels=Levels(1, 6))
    assert "Repeat LPOP after a pause" in str(cluster.call("BLPOP k 0"))
    assert "unknown command" in str(cluster.call("QUORATE.AWAIT 0 0 BLPOP k 0"))


def test_follower_without_waiters_gets_no_further_message(cluster):
    cluster.send(cluster.follower, "BLPOP k 0")
    cluster.call("SET a 1")
    packets = []
    cluster.loses = packets.append
    cluster.call("SET a 2")
    receivers = [each.to for each in packets if isinstance(each.message, AppendEntries)]
    assert Counter(receivers) == {cluster.follower.id: 2, cluster.other.id: 1}
