"""The status commands, which each node answers by itself."""

import json

import msgspec
import pytest

from quorate.protocol.status import DiskStatus, LinkFailure, LinkStatus
from quorate.raft.settings import Settings
from quorate.wire.announcement import LEVELS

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


def alone(cluster):
    """Crashes all servers but one, and returns that one when it knows that there is no leader."""
    survivor = cluster.followers[0]
    for server in list(cluster.up):
        if server is not survivor:
            cluster.crash(server)
    cluster.run(2 * SECOND)
    return survivor


@pytest.mark.long
def test_leader_address_on_every_node(cluster):
    expected = f"client:{cluster.leader.id}".encode()
    assert [ask(cluster, server, "QUORATE.LEADER") for server in cluster.up] == [expected] * 3


def test_no_leader_address_without_leader(cluster):
    server = alone(cluster)
    assert ask(cluster, server, "QUORATE.LEADER") is None
    assert status(cluster, server)["leader"] is None
    assert b"\nraft_leader:\r" in ask(cluster, server, "INFO")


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
    cluster.read_clocks()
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
            "snapshot_refusal": "",
            "is_embedded": False,
            "machine": None,
            "snapshot_taking": None,
            "preference": None,
            "starved_percent": 0,
            "throttled_percent": 0,
            "overload_rejections": 0,
            "commands_per_s": round(server.node.meter.client_traffic.rates(cluster.now).commands),
            "snapshot_date_ms": None,
            "http_address": "",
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
                    "latest_version": None,
                    "apply_lag_ms": 0 if server is leader and member != leader.id else None,
                    "grace_period": None,
                }
                for member in (1, 2, 3)
            ],
            "configuration_index": 0,
            "configuration_is_committed": True,
            "is_transferring": False,
            "links": [
                {"to": to, "is_up": False, "is_refused": False, "trouble": "it was not made yet"}
                | {"losses": 0, "failure": "not-tried"}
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
            "draft_level": LATEST if LEVELS.draft else 0,
            "draft": LEVELS.draft,
            "overruns": [],
            "planned_memory_bytes": 0,
            "running_ms": 0,
            "running_command": "",
            "far_behind_ms": 0,
            "rivals": [],
            "memory_bytes": 0,
            "data_bytes": 124,
            "max_memory": 0,
            "can_evict": False,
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

    node.overview.link_failed(other, "no route", LinkFailure.OTHER)
    assert link() == LinkStatus(
        other, is_up=False, is_refused=False, trouble="no route", failure="other"
    )
    node.overview.link_failed(other, "a wrong cluster", LinkFailure.REFUSED)
    assert link() == LinkStatus(
        other, is_up=False, is_refused=True, trouble="a wrong cluster", failure="refused"
    )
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


def test_status_without_majority(cluster):
    server = alone(cluster)
    client = server.connect()
    for words in [("PING",), ("HELLO", "3"), ("INFO",), ("COMMAND", "COUNT"), ("CLIENT", "ID")]:
        client.send(*words)
    cluster.settle()
    assert len(client.take_replies()) == 5
