"""This code opens a data directory that the first release wrote."""

import json
import socket
from functools import partial

import pytest
import redis
from tests.integration.compatibility.record import ANSWERS, CLUSTER_ID, DATA, LARGE, call
from tests.integration.compatibility.sample_nodes import unpack
from tests.support.eventually import HANG_S, eventually

from quorate.protocol.addresses import parse_address
from quorate.raft.configuration import NodeId
from quorate.wire.announcement import OLDEST_PEER_RELEASE, RELEASE_PREFIX
from quorate.wire.peer_hello import Hello
from quorate.wire.peer_link import PeerConnection

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.fixture
def answers():
    """The answers of the release; see `record.py`."""
    return json.loads(ANSWERS.read_text())


@pytest.fixture
def node(machines):
    """Node 1, the only voter, on a copy of its directory and at new addresses."""
    machine = machines.new(1)
    unpack(DATA, machine.directory)
    machine.start()
    machines.wait_until_serving([machine])
    return machine


@pytest.fixture
def client(node):
    with redis.Redis(port=node.port) as client:
        yield client


def check_values(client, answers):
    for key, value in answers["values"].items():
        assert call(client, "GET", key) == value, key
    assert client.get("large") == LARGE
    existing = sum(value is not None for value in answers["values"].values())
    assert client.dbsize() == existing + 1


def test_all_values(client, answers):
    check_values(client, answers)


def test_stored_replies(client, answers):
    for calls in answers["sessions"]:
        acked = max(each["call"][3] for each in calls)
        for each in calls:
            answer = call(client, *each["call"])
            if each["call"][2] <= acked:
                assert str(answer).startswith("ResponseError: STALE")
            else:
                assert answer == each["reply"]
    check_values(client, answers)  # nothing was executed again


def test_the_log_continues(machines, node, client, answers):
    status = node.status()
    assert status is not None
    assert status.snapshot_index == answers["snapshot_index"] < answers["last_index"]
    assert status.term > answers["term"]
    assert status.last_applied > answers["last_index"]
    assert status.data_id == answers["data_id"]
    session, number = answers["sessions"][0][-1]["call"][1:3]
    assert call(client, "ONCE", session, number + 1, 0, "APPEND", "story", "!") == 17
    assert call(client, "QUORATE.SESSION") > answers["last_index"]
    node.kill()
    node.start()
    machines.wait_until_serving([node])
    assert client.get("story") == b"once upon a time!"


def is_logged(node, text):
    return text in node.log


def test_members_and_removed_nodes(machines, node, answers):
    members = {str(member): votes for member, votes in machines.members([node]).items()}
    assert members == answers["members"]
    for removed, data_id in answers["removed_data_ids"].items():
        hello = Hello(
            cluster_id=CLUSTER_ID,
            sender=NodeId(int(removed)),
            to=NodeId(1),
            data_id=data_id,
            boot=2,
            client_address="127.0.0.1:1",
            features=(RELEASE_PREFIX + OLDEST_PEER_RELEASE,),
        )
        with socket.create_connection(parse_address(node.peer), timeout=HANG_S) as caller:
            caller.sendall(PeerConnection(hello).greet())
            while caller.recv(4096):
                pass
        refusal = f"node {removed} was removed from the cluster"
        eventually(partial(is_logged, node, refusal), refusal)


def test_new_members(machines, node, answers):
    newcomer = machines.new(6)
    machines.join(newcomer)
    machines.member("transfer", newcomer.node)
    assert machines.leader([node, newcomer]) is newcomer
    with redis.Redis(port=newcomer.port) as client:
        check_values(client, answers)
        last = answers["sessions"][1][-1]
        assert call(client, *last["call"]) == last["reply"]
