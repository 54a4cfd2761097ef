"""The status commands, which each node answers by itself."""

from __future__ import annotations

import json

import msgspec
import pytest
from tests.node.cluster import Cluster

from quorate.protocol.status import DiskStatus, LinkStatus
from quorate.raft.settings import Settings
from quorate.wire.announcement import LEVELS, Levels

LATEST = LEVELS.highest

SECOND = 1_000_000


def ask(cluster, server, *words):
    client = server.connect()
    client.send(*words)
    cluster.settle()
    (reply,) = client.take_replies()
    client.close()
    return reply


def status(cluster, server):
    fields = json.loads(ask(cluster, server, "QUORATE.STATUS"))
    assert isinstance(fields, dict)
    return fields


def info(cluster, server, *words):
    """The sections of INFO."""
    sections = {}
    for section in ask(cluster, server, "INFO", *words).decode().split("# ")[1:]:
        title, *fields = section.split()
        sections[title] = dict(field.split(":", 1) for field in fields)
    return sections


def alone(cluster):
    """Crashes all servers but one, and returns that one when it knows that there is no leader."""
    survivor = cluster.followers[0]
    for server in list(cluster.up):
        if server is not survivor:
            cluster.crash(server)
    cluster.run(2 * SECOND)
    return survivor


def test_leader_address_on_every_node(cluster):
    expected = f"client:{cluster.leader.id}".encode()
    assert [ask(cluster, server, "QUORATE.LEADER") for server in cluster.up] == [expected] * 3


def test_no_leader_address_without_leader(cluster):
    server = alone(cluster)
    assert ask(cluster, server, "QUORATE.LEADER") is None
    assert status(cluster, server)["leader"] is None
    assert info(cluster, server)["Replication"]["raft_leader"] == ""


def test_leader_address_after_change(cluster):
    old = cluster.leader
    cluster.crash(old)
    cluster.run(2 * SECOND)
    new = cluster.leader
    assert new is not old
    for server in cluster.up:
        assert ask(cluster, server, "QUORATE.LEADER") == f"client:{new.id}".encode()
        assert status(cluster, server)["term"] == new.node.raft.current_term


def test_the_status_of_each_node(cluster):
    leader, (first, _) = cluster.leader, cluster.followers
    first.connect()
    client = leader.connect()
    for _ in range(3):
        client.send("APPEND", "k", "x")
        cluster.run(SECOND)  # followers learn from the next heartbeat what is committed
    for server in cluster.up:
        assert status(cluster, server) == {
            "tls_mode": "off",
            "certificates": [],
            "archive": None,
            "refusals": [],
            "refused_connections": 0,
            "disk": msgspec.to_builtins(DiskStatus()),
            "resident_bytes": 0,
            "has_listen_options": False,
            "is_moving_large_message": False,
            "id": server.id,
            "role": "leader" if server is leader else "follower",
            "term": 1,
            "leader": leader.id,
            "commit_index": 8,  # a no-op, the level, a session for each node, three writes
            "last_applied": 8,
            "last_index": 8,
            "last_term": 1,
            "durable_index": 8,
            "raft_state_bytes": server.store.raft_state_bytes,
            "snapshot_index": 0,
            "snapshot_bytes": 0,
            "snapshot_age_ms": None,
            "snapshot_is_lost": False,
            "snapshot_has_failed": False,
            "snapshot_taking": None,
            "snapshot_receiving": None,
            "snapshot_restoring": None,
            "snapshots_sending": [],
            "members": [
                {
                    "id": member,
                    "votes": True,
                    "is_promoting": False,
                    "peer_address": f"peer:{member}",
                    "client_address": f"client:{member}",
                    "data_id": "",
                    "match_index": 8 if server is leader and member != leader.id else None,
                    "silent_ms": 0 if server is leader and member != leader.id else None,
                    "is_in_touch": True if server is leader and member != leader.id else None,
                    "answer_ms": 0 if server is leader and member != leader.id else None,
                    "latest_level": LATEST,
                    "is_far_behind": False,
                }
                for member in (1, 2, 3)
            ],
            "configuration_index": 0,
            "configuration_is_committed": True,
            "is_transferring": False,
            "links": [
                {"to": to, "is_up": False, "is_refused": False, "trouble": "it was not made yet"}
                | {"losses": 0}
                for to in (1, 2, 3)
                if to != server.id
            ],
            "client_address": f"client:{server.id}",
            "peer_address": f"peer:{server.id}",
            "cluster_id": "simulated",
            "cluster_identity": "",
            "predecessors": [],
            "data_id": "",
            "pid": 4000 + server.id,
            "connections": 2 if server in (leader, first) else 1,  # the asking client counts
            "version": "1.2.3",
            "build": "interpreted",
            "client_sockets": [],
            "peer_sockets": [],
            "election_timeout_ms": 500,
            "order_stamp": server.node.status().order_stamp if server is leader else "",
            "level": LATEST,
            "latest_level": LATEST,
            "draft_level": LATEST,
            "draft": LEVELS.draft,
            "memory_bytes": 0,
            "data_bytes": 124,
            "max_memory": 0,
            "is_replaying": False,
            "date_ms": pytest.approx(server.clock.unix_ms, abs=1),
            "clocks": [{"id": node, "clock_ms": server.clock.unix_ms} for node in (1, 2, 3)],
            "clock_ms": 0,
            "obstacle": "",
            "abstains": False,
            "file_problems": [],
            "former_archive": "",
            "comparison": {
                "replies_index": 0,  # these nodes announce no feature
                "period_s": 3600,
                "proposed_index": 0,
                "round_index": 0,
                "round_state": "",
                "digest": "",
                "overdue_ms": 0,
                "undecided": None,
            },
            "quarantine": None,
            "findings": [],
        }


def test_a_node_that_lags_says_so(cluster):
    follower = cluster.followers[0]
    cluster.isolate(follower.id)
    client = cluster.leader.connect()
    client.send("SET", "k", "v")
    cluster.settle()
    behind, ahead = status(cluster, follower), status(cluster, cluster.leader)
    assert behind["last_index"] < ahead["last_index"]
    assert behind["commit_index"] < ahead["commit_index"]


def test_contact_is_judged_by_the_leader(cluster):
    leader, (cut, other) = cluster.leader, cluster.followers
    cluster.isolate(cut.id)
    timeout = Settings().election_timeout_us

    def judged():
        return {member.id: member.is_in_touch for member in leader.node.status().members}

    cluster.run(timeout // 2)
    assert judged() == {leader.id: None, cut.id: True, other.id: True}
    cluster.run(timeout)
    assert judged() == {leader.id: None, cut.id: False, other.id: True}


def test_refused_and_failed_links_differ(cluster):
    node = cluster.leader.node
    other = cluster.followers[0].id

    def link():
        return next(link for link in node.status().links if link.to == other)

    node.overview.link_failed(other, "no route", is_refused=False)
    assert link() == LinkStatus(other, is_up=False, is_refused=False, trouble="no route")
    node.overview.link_failed(other, "a wrong cluster", is_refused=True)
    assert link() == LinkStatus(other, is_up=False, is_refused=True, trouble="a wrong cluster")
    node.overview.link_made(other)
    assert link() == LinkStatus(other, is_up=True, is_refused=False, trouble="")


def test_a_candidate_says_so(cluster):
    server = alone(cluster)
    assert status(cluster, server)["role"] == "pre-candidate"


def test_disk_contents_are_known_at_start(cluster):
    server = cluster.followers[0]
    size = server.node.status().raft_state_bytes
    assert size == server.store.raft_state_bytes > 0
    cluster.crash(server)
    cluster.restart(server)
    assert server.node.status().raft_state_bytes == size


@pytest.mark.parametrize("words", [(), ("all",), ("everything",), ("default", "keyspace")])
def test_info_matches_status(cluster, words):
    client = cluster.leader.connect()
    client.send("MSET", "a", "1", "b", "2")
    cluster.run(SECOND)
    client.close()
    server = cluster.followers[0]
    assert info(cluster, server, *words) == {
        "Server": {
            "redis_version": "7.2.0",
            "redis_mode": "standalone",
            "quorate_version": "1.2.3",
            "process_id": str(4000 + server.id),
            "run_id": server.node.status().data_id,
            "uptime_in_seconds": "1",
            "uptime_in_days": "0",
            "client_address": f"client:{server.id}",
        },
        "Clients": {"connected_clients": "1", "blocked_clients": "0"},
        "Memory": {
            "used_memory": "0",
            "used_memory_human": "0.00M",
            "used_memory_rss": "0",
            "used_memory_dataset": "244",
            "total_system_memory": "0",
            "maxmemory": "0",
            "maxmemory_policy": "noeviction",
        },
        "Stats": {
            "total_connections_received": "1",
            "total_commands_processed": "1",
            "disconnects_during_write": "0",
            "resent_writes": "may-execute-twice-without-session",
            **{f"acl_access_denied_{reason}": "0" for reason in ("auth", "cmd", "key")},
        },
        "Persistence": {
            "loading": "0",
            "rdb_bgsave_in_progress": "0",
            "rdb_last_bgsave_status": "ok",
            "snapshot_index": "0",
            "snapshot_bytes": "0",
            "snapshot_age_ms": "",
            "snapshot_is_lost": "0",
            "snapshot_taking": "",
            "snapshot_receiving": "",
            "snapshot_restoring": "",
        },
        "Replication": {
            "role": "master",
            "connected_slaves": "0",
            "raft_role": "follower",
            "raft_term": "1",
            "raft_leader": str(cluster.leader.id),
            "raft_commit_index": "6",
            "raft_last_applied": "6",
            "raft_state_bytes": str(server.store.raft_state_bytes),
        },
        "Keyspace": {"db0": "keys=2,expires=0,avg_ttl=0"},
    }


def test_info_on_some_sections(cluster):
    sections = info(cluster, cluster.leader, "KEYSPACE", "clients", "none")
    assert [*sections] == ["Clients", "Keyspace"]


def test_status_without_majority(cluster):
    server = alone(cluster)
    client = server.connect()
    for words in [("PING",), ("HELLO", "3"), ("INFO",), ("COMMAND", "COUNT"), ("CLIENT", "ID")]:
        client.send(*words)
    cluster.settle()
    assert len(client.take_replies()) == 5


def test_info_counts_the_keys_of_each_database():
    cluster = Cluster(1, levels=Levels(1, 2))
    client = cluster.run_until_led().connect()
    client.send("SET", "k", "v")
    client.send("SELECT", 3)
    client.send("MSET", "a", "1", "b", "2")
    client.send("SET", "c", "3", "PX", 5000)
    cluster.settle()
    client.close()
    assert info(cluster, cluster.leader)["Keyspace"] == {
        "db0": "keys=1,expires=0,avg_ttl=0",
        "db3": "keys=3,expires=1,avg_ttl=5000",
    }
