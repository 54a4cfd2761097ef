"""Other clients go on between slow writes, and writes that wait keep their order."""

import pytest
from tests.node.memory_cluster import SECOND, Cluster, encode

SLOW = ("EVAL", "for i = 1, 2500 do redis.call('ZCARD', 'z') end return redis.call('INCR', 'n')", 0)
QUICK = ("EVAL", "return redis.call('GET', 'n')", 0)
COUNT = ("EVAL", "return redis.call('INCR', 'n')", 0)

in_each_role_and_form = pytest.mark.parametrize(
    ("role", "form"),
    [
        ("leader", "pipeline"),
        ("follower", "clients"),
        ("leader", "transactions"),
        ("follower", "once"),
        pytest.param("follower", "pipeline", marks=pytest.mark.soak),
        pytest.param("leader", "clients", marks=pytest.mark.soak),
        pytest.param("follower", "transactions", marks=pytest.mark.soak),
        pytest.param("leader", "once", marks=pytest.mark.soak),
    ],
)


@pytest.fixture
def single():
    """A cluster of one node, which executes each slow write only once."""
    cluster = Cluster(1)
    cluster.run_until_led()
    return cluster


def ask(cluster, client, *words):
    client.send(*words)
    cluster.run(SECOND // 10)
    return client.take_replies()[-1]


def sending(server, data):
    client = server.connect()
    client.send_raw(data)
    return client


@pytest.mark.long
@in_each_role_and_form
def test_others_pass_slow_scripts(cluster, role, form):
    server = cluster.leader if role == "leader" else cluster.followers[0]
    other = server.connect()
    ask(cluster, other, *QUICK)
    session, first = ask(cluster, other, "QUORATE.SESSION"), server.node.state.last_applied
    chunks = {
        "pipeline": [encode(*SLOW) * 6],
        "clients": [encode(*SLOW)] * 6,
        "transactions": [(encode("MULTI") + encode(*SLOW) + encode("EXEC")) * 6],
        "once": [b"".join(encode("ONCE", session, seq, 0, *SLOW) for seq in range(1, 7))],
    }[form]
    for chunk in chunks:
        sending(server, chunk)
    assert ask(cluster, other, *QUICK) in {None, b"1"}
    assert ask(cluster, other, "GET", "n") == b"6"
    assert server.node.state.last_applied - first >= 6


@pytest.mark.long
@pytest.mark.parametrize("name", ["EVAL", "EVALSHA", "FCALL"])
def test_quick_script_is_throttled_when_it_gets_many_arguments(single, name):
    """After small batches, large ones were applied in one entry, which caused an election."""
    body = "for _ in ipairs(ARGV) do redis.call('ZCARD', 'z') end return redis.call('INCR', 'n')"
    library = f"#!lua name=batches\nredis.register_function('batch', function(_, ARGV) {body} end)"
    other = single.leader.connect()
    ask(single, other, "FUNCTION", "LOAD", library)
    sha = ask(single, other, "SCRIPT", "LOAD", body)
    call = (name, {"EVAL": body, "EVALSHA": sha, "FCALL": "batch"}[name], 0)
    sending(single.leader, encode(*call, "job") * 40)
    single.settle()
    first = single.leader.node.state.last_applied
    large = sending(single.leader, encode(*call, *["job"] * 2_500) * 6)
    single.settle()
    assert large.take_replies() == [*range(41, 47)]
    assert single.leader.node.state.last_applied - first >= 6


@pytest.mark.long
def test_quick_scripts_share_entries_and_keep_their_order(cluster):
    first = cluster.leader.node.state.last_applied
    client = sending(cluster.leader, (encode(*COUNT) + encode("INCR", "n")) * 200)
    client.send_raw((encode("GET", "n") + encode(*COUNT)) * 2)
    cluster.settle()
    assert client.take_replies() == [*range(1, 401), b"400", 401, b"401", 402]
    assert cluster.leader.node.state.last_applied - first < 15


def test_clients_that_leave_hold_up_no_script(cluster):
    clients = [sending(cluster.leader, encode(*COUNT)) for _ in range(3)]
    cluster.leader.read_clients()
    clients[0].close()
    clients[1].close()
    cluster.settle()
    assert clients[2].take_replies() == [2]


@pytest.mark.long
def test_waiting_scripts_time_out_together(cluster):
    server = cluster.leader
    cluster.loses = lambda _: True
    clients = [sending(server, encode(*COUNT)) for _ in range(10)]
    cluster.run(4 * SECOND)
    codes = [str(client.take_replies()[0]).split()[0] for client in clients]
    assert codes[1:] == ["NOTEXECUTED"] * 9
    cluster.loses = lambda _: False
    cluster.run(5 * SECOND)
    assert ask(cluster, server.connect(), *COUNT) in {1, 2}


BY_DATA = ("EVAL", SLOW[1].replace("2500", "redis.call('GET', 'work')"), 0)


def forms(session, call, count):
    numbers = range(1, count + 1)
    return {
        "pipeline": [encode(*call) * count],
        "clients": [encode(*call)] * count,
        "transactions": [encode("QUORATE.EXEC", 0, len(call), *call)] * count,
        "once": [b"".join(encode("ONCE", session, seq, 0, *call) for seq in numbers)],
    }


@pytest.mark.long
@in_each_role_and_form
def test_quick_script_that_turns_slow_is_spread_over_entries(cluster, role, form):
    """Its data made it slow. Fifty runs in one entry took 1.8 s, and caused an election."""
    server = cluster.leader if role == "leader" else cluster.followers[0]
    other = server.connect()
    ask(cluster, other, "SET", "work", 0)
    sending(server, encode(*BY_DATA) * 40)
    cluster.run(SECOND)
    ask(cluster, other, "MSET", "work", 2_500, "n", 0)
    session, first = ask(cluster, other, "QUORATE.SESSION"), server.node.state.last_applied
    clients = [sending(server, chunk) for chunk in forms(session, BY_DATA, 12)[form]]
    cluster.run(SECOND)
    replies = [reply for client in clients for reply in client.take_replies()]
    assert replies == [[n] if form == "transactions" else n for n in range(1, 13)]
    assert server.node.state.last_applied - first >= 4


@pytest.mark.long
@pytest.mark.parametrize("form", ["pipeline", "once"])
def test_slow_writes_on_collections_are_spread_over_entries(single, form):
    other = single.leader.connect()
    ask(single, other, "ZADD", "z", *[word for n in range(8_000) for word in (n, n)])
    session = ask(single, other, "QUORATE.SESSION")
    first = single.leader.node.state.last_applied
    (chunk,) = forms(session, ("ZUNIONSTORE", "copy", 1, "z"), 12)[form]
    client = sending(single.leader, chunk)
    single.run(SECOND)
    assert client.take_replies() == [8_000] * 12
    assert single.leader.node.state.last_applied - first >= 4


ENDLESS = ("EVAL", "while true do end", 0)


@pytest.mark.long
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_faulty_scripts_of_a_pipeline_do_not_each_run_to_the_ceiling(cluster, role):
    server = cluster.leader if role == "leader" else cluster.followers[0]
    ask(cluster, server.connect(), "CONFIG", "SET", "max-work-ms", 10)
    client = sending(server, (encode(*ENDLESS) + encode("INCR", "n")) * 500)
    cluster.run(SECOND)
    replies = client.take_replies()
    assert "max-work-ms 10" in str(replies[0])
    assert all(str(reply).startswith("NOTEXECUTED it may be slow") for reply in replies[2::2])
    assert replies[1::2] == [*range(1, 501)]


@pytest.mark.long
def test_lower_ceiling_passes_the_slow_scripts_of_many_clients(cluster):
    server, other = cluster.leader, cluster.leader.connect()
    ask(cluster, other, "CONFIG", "SET", "max-work-ms", 30)
    clients = [sending(server, encode(*ENDLESS)) for _ in range(6)]
    ask(cluster, other, "CONFIG", "SET", "max-work-ms", 10)
    errors = [str(client.take_replies()[0]) for client in clients]
    assert ["max-work-ms 10" in error for error in errors] == [False] + [True] * 5


@pytest.mark.long
def test_others_pass_slow_commands_on_collections(single):
    other = single.leader.connect()
    ask(single, other, "ZADD", "z", *[word for n in range(3_000) for word in (n, n)])
    sending(single.leader, (encode("ZUNIONSTORE", "copy", 1, "z") + encode("INCR", "n")) * 12)
    assert ask(single, other, "INCR", "n") <= 2


@pytest.mark.long
def test_commands_that_have_been_quick_are_not_throttled(cluster):
    pipeline = (encode("LPUSH", "list", "x") + encode("LTRIM", "list", 0, 9)) * 200
    sending(cluster.leader, pipeline)
    cluster.settle()
    first = cluster.leader.node.state.last_applied
    sending(cluster.leader, pipeline)
    cluster.settle()
    assert cluster.leader.node.state.last_applied == first + 1
