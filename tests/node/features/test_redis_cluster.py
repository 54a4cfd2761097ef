"""With `--cluster-enabled`, clients of Redis Cluster see one shard."""

import re

import pytest
from msgspec.structs import replace
from tests.node.commands.both import as_dict
from tests.node.memory_cluster import SECOND, Cluster
from tests.node.upkeep.test_quarantine import ask, codes, quarantine

from quorate.protocol.status import LinkFailure


@pytest.fixture
def cluster():
    cluster = Cluster()
    cluster.node_settings = replace(cluster.node_settings, is_cluster_enabled=True)
    for server in list(cluster.up):
        cluster.reboot(server)
    cluster.run_until_led()
    cluster.settle()
    return cluster


def ports(cluster, server):
    """A node's port is its number."""
    [[first, last, *nodes]] = ask(cluster, server, "CLUSTER", "SLOTS")
    assert (first, last) == (0, 16383)
    return [port for _, port, _, _ in nodes]


def send(cluster, client, script):
    client.send_raw(script.replace("; ", "\r\n").encode() + b"\r\n")
    cluster.run(SECOND // 10)
    return client


def test_all_nodes_name_the_leader_as_the_master(cluster):
    order = [cluster.leader, *cluster.followers]
    ids = [ask(cluster, server, "CLUSTER", "MYID") for server in order]
    (shard_id,) = {ask(cluster, server, "CLUSTER", "MYSHARDID") for server in order}
    assert len({each for each in (*ids, shard_id) if re.fullmatch(b"[0-9a-f]{40}", each)}) == 4
    for server, own in zip(order, ids, strict=True):
        assert ports(cluster, server) == [each.id for each in order]
        lines = ask(cluster, server, "CLUSTER", "NODES").splitlines()
        assert [line[:40] for line in lines] == ids
        assert [line[:40] for line in lines if b" myself," in line] == [own]
        assert re.search(rb" client:\d@\d \S*master - 0 0 \d+ connected 0-16383$", lines[0])
        assert ask(cluster, server, "CLUSTER", "REPLICAS", ids[0]) == lines[1:]
        assert "not a master" in str(ask(cluster, server, "CLUSTER", "SLAVES", ids[1]))
        [[_, slots, _, nodes]] = ask(cluster, server, "CLUSTER", "SHARDS")
        assert slots == [0, 16383]
        assert [as_dict(node)[b"role"] for node in nodes] == [b"master", b"replica", b"replica"]


def test_mode_is_reported_and_sentinel_clients_still_find_a_master(cluster):
    server = cluster.followers[0]
    info = set(ask(cluster, server, "INFO").split())
    assert {b"redis_mode:cluster", b"cluster_enabled:1", b"role:master"} <= info
    assert as_dict(ask(cluster, server, "HELLO"))[b"mode"] == b"cluster"
    assert ask(cluster, server, "CONFIG", "GET", "cluster-enabled")[1] == b"yes"
    assert b"cluster_state:ok\r\n" in ask(cluster, server, "CLUSTER", "INFO")
    assert ask(cluster, server, "ROLE")[0] == b"master"


@pytest.mark.long
def test_ipv6_host_has_no_brackets(cluster):
    moved = cluster.followers[0].id
    ask(cluster, cluster.leader, "QUORATE.MEMBER", "ADDRESS", moved, "[::1]:8001", "[::1]:7001")
    assert b" ::1:7001@8001 slave " in ask(cluster, cluster.leader, "CLUSTER", "NODES")
    assert ask(cluster, cluster.leader, "CLUSTER", "SLOTS")[0][3][:2] == [b"::1", 7001]


@pytest.mark.parametrize("sign", ["link", "silence"])
def test_failed_member_is_marked_or_left_out(cluster, sign):
    asked, failed = cluster.followers
    if sign == "link":
        asked.node.overview.link_failed(failed.id, "closed", LinkFailure.OTHER)
    else:
        cluster.run(2 * SECOND)
    assert ports(cluster, asked) == [cluster.leader.id, asked.id]
    assert re.search(b"slave,fail .* disconnected\n", ask(cluster, asked, "CLUSTER", "NODES"))
    assert ask(cluster, asked, "CLUSTER", "SHARDS")[0][3][2][-2:] == [b"health", b"fail"]
    asked.node.overview.link_made(failed.id)
    failed.greet(asked)
    assert len(ports(cluster, asked)) == 3


def test_replica_serves_all_and_counts_commands_across_slots(cluster):
    script = "READONLY; ASKING; READWRITE; MSET {a}1 1 {a}2 2; SORT l BY w*; MSET a 1 b 2; "
    script += "MULTI; INCR a; INCR {a}1; INCR b; EXEC"
    client = send(cluster, cluster.followers[0].connect(), script)
    assert client.take_replies() == [*[b"OK"] * 4, [], b"OK", b"OK", *[b"QUEUED"] * 3, [2, 2, 3]]
    assert b"\ncross_slot_commands:2\r" in ask(cluster, client.server, "INFO")
    script = "CLUSTER KEYSLOT a; CLUSTER COUNTKEYSINSLOT 15495; CLUSTER GETKEYSINSLOT 3300 5; "
    script += "CLUSTER GETKEYSINSLOT 3300 0"
    assert send(cluster, client, script).take_replies() == [15495, 3, [b"b"], []]


def test_refusals(cluster):
    for line, text in {
        "FAILOVER": "ERR CLUSTER FAILOVER is not supported: use `quorate member transfer`",
        "COUNTKEYSINSLOT 16384": "ERR Invalid slot",
        "GETKEYSINSLOT 0 -1": "ERR Invalid slot or number of keys",
        "REPLICAS x": "ERR Unknown node x",
    }.items():
        assert str(ask(cluster, cluster.leader, "CLUSTER", *line.split())) == text


def test_rules_may_name_subcommands_of_later_releases(cluster):
    assert ask(cluster, cluster.leader, "ACL", "SETUSER", "app", "+cluster|slot-stats") == b"OK"


@pytest.mark.long
def test_descriptions_of_many_subcommands_are_limited_like_any_reply(cluster):
    reply = ask(cluster, cluster.leader, "COMMAND", "INFO", *["cluster"] * 60_000)
    assert str(reply).startswith("ERR reply exceeds maximum allowed size")


def test_shedding_node_redirects_to_the_leader_except_its_own_clients(cluster):
    server = cluster.followers[0]
    quarantine(server)
    for call in (("INCR", "b"), ("PUBLISH", "b", "m"), ("SSUBSCRIBE", "b")):
        assert str(ask(cluster, server, *call)) == f"MOVED 3300 client:{cluster.leader.id}"
    assert b"cluster_state:fail" in ask(cluster, server, "CLUSTER", "INFO")
    script = "CLUSTER SLOTS; CLUSTER SHARDS; CLUSTER NODES; MULTI; INCR b; EXEC"
    client = send(cluster, server.connect(), script)
    assert codes(client) == [*["CLUSTERDOWN"] * 3, "b'OK'", "MOVED", "EXECABORT"]
    assert codes(send(cluster, server.connect(), "QUORATE.LEADER; INCR b"))[1] == "NOTLEADER"


def test_cut_off_master_redirects_only_commands_that_have_not_begun(cluster):
    master, others = cluster.leader, cluster.followers
    cluster.isolate(master.id)
    begun = send(cluster, master.connect(), "INCR b")
    cluster.run_until_shed(master)
    assert codes(begun) == ["UNKNOWN"]
    named = {str(ask(cluster, master, "INCR", "b")) for _ in others}
    assert named == {f"MOVED 3300 client:{other.id}" for other in others}
    assert master.id not in ports(cluster, others[0])


def test_loading_replaces_moved_in_a_transaction_too(cluster):
    limits = replace(cluster.node_settings.limits, sheds_with_loading=True)
    cluster.node_settings = replace(cluster.node_settings, limits=limits)
    server = cluster.followers[0]
    cluster.reboot(server)
    cluster.run(SECOND // 2)
    quarantine(server)
    replies = codes(send(cluster, server.connect(), "MULTI; INCR b; EXEC"))
    assert replies == ["b'OK'", "b'QUEUED'", "LOADING"]
