"""`CLIENT TRACKING`: which changes a client is told of, and when its connection ends instead."""

import pytest
from tests.node.features.tracking.caller import Caller, invalidations, tracking
from tests.node.memory_cluster import SECOND, Cluster

from quorate.node.features.tracking.outbox import PUSHES_AT_A_TIME
from quorate.node.features.tracking.tables import MAX_PREFIX_BYTES, MAX_PREFIXES_OF_CONNECTION
from quorate.node.features.tracking.trackers import Trackers
from quorate.node.limits import NodeLimits
from quorate.raft.messages import ForwardAnswer
from quorate.replica.settings import SnapshotSettings

GET_IN_SCRIPT = ("EVAL", "return redis.call('GET', 'k')", 1, "declared")


@pytest.fixture
def writer(cluster):
    return Caller(cluster, cluster.leader)


def counts(caller):
    (text,) = caller.send("INFO")
    fields = dict(line.split(b":", 1) for line in text.splitlines() if b":" in line)
    names = ("clients", "total_keys", "total_items", "total_prefixes")
    return [int(fields[f"tracking_{name}".encode()]) for name in names]


def test_read_key_is_invalidated_once(cluster, writer):
    client = tracking(cluster)
    assert client.send("MGET absent k") == [[None, None]]
    writer.send("SET k 1", "SET other 1", "SET k 2", "RPUSH absent a")
    assert client.send() == invalidations(b"k", b"absent")


def test_key_that_expires_is_invalidated_without_any_write(cluster, writer):
    writer.send("SET k v PX 900", "HSET h a 1 b 2", "HPEXPIRE h 950 FIELDS 1 a")
    client = tracking(cluster)
    assert client.send("GET k", "HLEN h") == [b"v", 2]
    cluster.run(SECOND)
    assert client.send() == invalidations(b"k", b"h")


@pytest.mark.long
@pytest.mark.parametrize("command", ["FLUSHALL", "FLUSHDB", "SWAPDB 0 1"])
def test_flush_and_swap_invalidate_everything(cluster, writer, command):
    writer.send("SET k v")
    clients = [tracking(cluster), tracking(cluster, "BCAST")]
    writer.send(command)
    assert [client.send() for client in clients] == [invalidations(None)] * 2


@pytest.mark.long
@pytest.mark.parametrize("is_leader", [True, False])
@pytest.mark.parametrize(
    "requests",
    [
        ["SET other 1", "GET k", "SET other 2"],
        ["MULTI", "PTTL k", "GET k", "EXEC"],
        ["MULTI", "GET k", "SET other 1", "EXEC"],
        ["MULTI", "SELECT 1", "GET k", "EXEC"],
        ["SET other 1", GET_IN_SCRIPT, GET_IN_SCRIPT],
        ["MULTI", GET_IN_SCRIPT, "EXEC"],
    ],
)
def test_reads_are_tracked_wherever_they_run(cluster, writer, requests, is_leader):
    client = tracking(cluster, server=cluster.leader if is_leader else None)
    assert len(client.send(*requests)) == len(requests)
    writer.send("MSET other 3 declared 3 k 3")
    assert client.send() == invalidations(b"k")


def test_invalidation_follows_the_reply_with_the_old_value(cluster):
    client = tracking(cluster)
    assert client.send("MULTI", "GET k", "SET k 1", "EXEC")[3:] == [
        [None, b"OK"],
        *invalidations(b"k"),
    ]
    replies = client.send("SET other 1", "GET k", "SET k 2")
    assert replies == [b"OK", b"1", b"OK", *invalidations(b"k")]


@pytest.mark.long
@pytest.mark.parametrize("request_", ["PING", "EXISTS other"])
@pytest.mark.parametrize(
    ("options", "write", "key"),
    [("", "SET k 1", b"k"), ("BCAST", "SET k 1", b"k"), ("", "FLUSHALL", None)],
)
def test_ping_or_read_follows_the_invalidations_of_answered_writes(
    cluster, writer, options, write, key, request_
):
    """A follower answered `PING` before it had applied a write, so the cache seemed current."""
    client = tracking(cluster, options)
    client.send("GET k")
    cluster.holds = lambda packet: packet.to == client.server.id
    assert writer.send(write) == [b"OK"]
    assert client.send(request_) == []
    cluster.release()
    assert client.send() == [*invalidations(key), b"PONG" if request_ == "PING" else 0]


@pytest.mark.parametrize("first", ["GET other", "PING"])
def test_only_ping_waits_for_invalidations_when_a_write_follows_it(cluster, writer, first):
    client = tracking(cluster)
    client.send("GET k", "INCR n")
    cluster.holds = lambda packet: (
        packet.to == client.server.id and not isinstance(packet.message, ForwardAnswer)
    )
    writer.send("SET k 1")
    assert client.send(first, "INCR n") == []
    cluster.release()
    changed = invalidations(b"k")
    assert client.send() == ([*changed, b"PONG", 2] if first == "PING" else [None, 2, *changed])


@pytest.mark.long
def test_ping_follows_invalidations_that_take_several_turns(cluster, writer):
    client, keys = tracking(cluster), [b"%d" % number for number in range(3 * PUSHES_AT_A_TIME)]
    client.send(("EXISTS", *keys))
    cluster.holds = lambda packet: packet.to == client.server.id
    writer.send(("MSET", *[word for key in keys for word in (key, 1)]))
    client.send("PING")
    cluster.release()
    assert client.send() == [*invalidations(*keys), b"PONG"]


@pytest.mark.long
def test_change_that_is_undone_invalidates_nothing(cluster, writer):
    client = tracking(cluster)
    client.send("GET k")
    writer.send("CONFIG SET max-work-ms 10")
    (error,) = writer.send(("EVAL", "redis.call('SET', 'k', 1) while true do end", 0))
    assert "undone" in error
    assert client.send() == []


@pytest.mark.long
def test_reads_that_cannot_be_tracked_invalidate_everything(cluster):
    client = Caller(cluster, cluster.leader)
    (session,) = client.send("QUORATE.SESSION")
    client.send("HELLO 3")
    replies = client.send("MULTI", "CLIENT TRACKING ON", "GET k", "EXEC")
    assert replies[3:] == [[b"OK", None], *invalidations(None)]
    assert client.send(("ONCE", session, 1, 0, *GET_IN_SCRIPT)) == [None, *invalidations(None)]


def test_read_that_has_waited_invalidates_its_keys_after_its_reply(cluster, writer):
    client = tracking(cluster)
    assert client.send("XREAD BLOCK 1 STREAMS k 0") == [None, *invalidations(b"k")]
    assert client.send("XREAD BLOCK 0 STREAMS k 0") == []
    writer.send("XADD k 1 f v")
    assert client.send() == [{b"k": [[b"1-0", [b"f", b"v"]]]}, *invalidations(b"k")]


def test_caching_holds_for_one_command_or_transaction(cluster, writer):
    opt_in, opt_out = tracking(cluster, "OPTIN"), tracking(cluster, "OPTOUT")
    for client, answer in ((opt_in, "CLIENT CACHING YES"), (opt_out, "CLIENT CACHING NO")):
        client.send(answer, "GET a", "GET b", answer, "MULTI", "GET c", "GET d", "EXEC", "GET e")
    writer.send("MSET a 1 b 1 c 1 d 1 e 1")
    assert opt_in.send() == invalidations(b"a", b"c", b"d")
    assert opt_out.send() == invalidations(b"b", b"e")


@pytest.mark.long
def test_broadcast_has_one_message_for_each_prefix(cluster, writer):
    some, every = tracking(cluster, "BCAST PREFIX a: PREFIX bb"), tracking(cluster, "BCAST")
    writer.send("MSET a:2 1 bb 1 a:1 1 b 1 a:2 2")
    assert some.send() == [[b"invalidate", [b"a:1", b"a:2"]], [b"invalidate", [b"bb"]]]
    assert every.send() == [[b"invalidate", [b"a:1", b"a:2", b"b", b"bb"]]]


def test_key_that_is_shorter_than_a_prefix_is_broadcast_once(cluster, writer):
    client = tracking(cluster, "BCAST PREFIX a PREFIX long")
    writer.send("SET a 1")
    assert client.send() == invalidations(b"a")


@pytest.mark.long
@pytest.mark.parametrize("mode", ["", "BCAST"])
def test_noloop_skips_only_own_writes(cluster, writer, mode):
    client, neighbour = tracking(cluster, f"NOLOOP {mode}"), tracking(cluster, mode)
    client.send("GET k")
    neighbour.send("GET k")
    assert client.send("SET k 1", "INCR k") == [b"OK", 2]
    assert neighbour.send() == invalidations(b"k")
    writer.send("SET k 3")
    assert client.send() == invalidations(b"k")
    client.send("SET k 4 PX 900", "GET k")
    cluster.run(SECOND)
    assert client.send() == invalidations(b"k")


def test_noloop_does_not_skip_a_feed_that_an_own_write_appends_to(cluster, writer):
    writer.send("QUORATE.FEED ADD quorate:feed:k k 10")
    client = tracking(cluster, "NOLOOP")
    client.send("XLEN quorate:feed:k")
    assert client.send("SET k 1") == [b"OK", *invalidations(b"quorate:feed:k")]


def test_noloop_does_not_skip_a_key_that_an_own_write_evicts(cluster):
    client = tracking(cluster, "NOLOOP")
    client.send(("SET", "k", "x" * 3_000, "EX", 100), "STRLEN k")
    client.send("CONFIG SET maxmemory 5000 maxmemory-policy volatile-ttl")
    replies = client.send(("SET", "a", "x" * 3_000), "SET b 1")
    assert replies == [b"OK", b"OK", *invalidations(b"k")]


def test_table_invalidates_its_oldest_keys_at_either_limit():
    cluster = Cluster(1, limits=NodeLimits(tracking_bytes=1_000))
    client = tracking(cluster, server=cluster.run_until_led())
    assert client.send("EXISTS a b c d e f") == [0, *invalidations(b"a", b"b")]
    assert client.send("CONFIG SET tracking-table-max-keys 3") == [b"OK", *invalidations(b"c")]
    assert counts(client) == [1, 3, 3, 0]


@pytest.mark.parametrize("ending", ["CLIENT TRACKING OFF", "RESET", "QUIT"])
@pytest.mark.long
def test_nothing_remains_of_the_last_tracker(cluster, ending):
    clients = [tracking(cluster), tracking(cluster), tracking(cluster, "BCAST PREFIX a PREFIX b")]
    for client in clients:
        client.send(("EXISTS", *range(1_200)))
    observer = Caller(cluster, cluster.followers[0])
    assert counts(observer) == [3, 1_200, 2_400, 2]
    for client in clients:
        client.send(ending)
    assert counts(observer) == [0, 0, 0, 0]
    parts = cluster.followers[0].node.parts
    assert not parts.interest.is_active
    assert not parts.get(Trackers).is_awake


def test_prefixes_have_limits(cluster):
    client = tracking(cluster, "BCAST PREFIX first")
    many = " ".join(f"PREFIX {number}:" for number in range(MAX_PREFIXES_OF_CONNECTION))
    long = f"PREFIX {'x' * (MAX_PREFIX_BYTES + 1)}"
    assert client.send(f"CLIENT TRACKING ON BCAST {many}", f"CLIENT TRACKING ON BCAST {long}") == [
        "ERR a connection tracks up to 256 prefixes",
        "ERR a prefix cannot be longer than 1024 bytes",
    ]


# ---------------------------------------------------------------------- REDIRECT


def test_subscriber_gets_the_invalidations_of_a_resp2_connection(cluster, writer):
    target, client = (Caller(cluster, cluster.followers[0]) for _ in range(2))
    target.send("SUBSCRIBE __redis__:invalidate")
    assert client.send(f"CLIENT TRACKING ON REDIRECT {target.id}", "GET k") == [b"OK", None]
    writer.send("SET k 1", "FLUSHALL")
    assert target.send() == [[b"message", b"__redis__:invalidate", keys] for keys in ([b"k"], None)]
    assert client.send() == []


def test_redirected_invalidation_waits_for_the_reply_with_the_old_value(cluster):
    follower = cluster.followers[0]
    target = Caller(cluster, follower)
    target.send("HELLO 3")
    client = tracking(cluster, f"REDIRECT {target.id}")
    cluster.holds = lambda packet: isinstance(packet.message, ForwardAnswer)
    assert client.send("MULTI", "GET k", "SET k 1") == [b"OK", b"QUEUED", b"QUEUED"]
    assert client.send("EXEC") == []
    assert Caller(cluster, follower).send("GET k") == [b"1"]
    assert target.send() == []
    cluster.release()
    assert (client.send(), target.send()) == ([[None, b"OK"]], invalidations(b"k"))


def test_broken_redirect_is_reported(cluster, writer):
    target = Caller(cluster, cluster.followers[0])
    client = tracking(cluster, f"BCAST REDIRECT {target.id}")
    target.send("QUIT")
    writer.send("SET k 1")
    assert client.send() == [[b"tracking-redir-broken", target.id]]
    (line,) = client.send("CLIENT INFO")
    assert {b"flags=tRB", b"redir=%d" % target.id} <= set(line.split())


def test_id_from_another_node_names_no_connection_of_this_one(cluster):
    one, other = (Caller(cluster, cluster[node]) for node in (1, 2))
    (error,) = one.send(f"CLIENT TRACKING ON REDIRECT {other.id}")
    assert "does not exist on node 1: it is an ID of node 2" in error


# ---------------------------------------------------------------------- changes that a node misses


@pytest.mark.long
def test_node_that_is_cut_off_closes_its_trackers(cluster):
    client = tracking(cluster)
    client.send("GET k", "ROLE")  # shedding alone spares a connection that watches the node
    cluster.isolate(client.server.id)
    cluster.run(10 * SECOND)
    assert client.is_closed


def test_quarantined_node_closes_its_trackers(cluster):
    client = tracking(cluster)
    client.send("GET k", "ROLE")
    client.server.node.quarantine("it differs", cluster.now)
    client.send()
    assert client.is_closed


def test_node_that_jumps_by_a_snapshot_closes_its_trackers():
    cluster = Cluster(snapshots=SnapshotSettings(max_raft_state=8 * 1024))
    writer = Caller(cluster, cluster.run_until_led())
    target, plain = (Caller(cluster, cluster.followers[0]) for _ in range(2))
    client = tracking(cluster, f"REDIRECT {target.id}")
    cluster.isolate(client.server.id)
    for _ in range(10):
        writer.send(("SET", "k", "x" * 8_000))
    cluster.heal()
    cluster.run(SECOND)
    assert [each.is_closed for each in (client, target, plain)] == [True, True, False]


@pytest.mark.long
def test_cache_is_emptied_before_a_reply_from_behind_a_snapshot():
    """The connection ended only after its replies, and so its client kept old values meanwhile."""
    cluster = Cluster(snapshots=SnapshotSettings(max_raft_state=8 * 1024))
    writer = Caller(cluster, cluster.run_until_led())
    client = tracking(cluster)
    client.send("GET k")
    cluster.isolate(client.server.id)
    writer.send(*[("SET", "k", "x" * 8_000)] * 5)
    writer.send(*[("SET", "k", "x" * 8_000)] * 5, "SET other new")
    assert client.send("GET other") == []
    cluster.heal()
    cluster.run(SECOND)
    assert client.send() == [*invalidations(None), b"new"]
