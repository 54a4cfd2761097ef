"""A request that arrives late does nothing.

A node had rejoined, and then the network delivered the first copy of the request that removed the
member it replaced. That removed the new member.
"""

import pytest
from tests.node.upkeep.test_members import ADD_FOUR, SECOND, ask, members

from quorate.cluster.admin_requests import STAMP_TTL_US, request_conditions

MEMBER = "QUORATE.MEMBER"
REQUESTS = [
    (MEMBER, "ADD", 5, "peer:5", "client:5", "data-5", "LEARNER"),
    (MEMBER, "REMOVE", 4),
    (MEMBER, "REMOVE", 4, "FORCE"),
    (MEMBER, "PROMOTE", 4),
    (MEMBER, "ADDRESS", 4, "other:1", "other:2"),
    (MEMBER, "TRANSFER"),
    ("QUORATE.LEVEL", "RAISE"),
]


def request(cluster, *words):
    reply = ask(cluster, cluster.leader.connect(), *words)
    cluster.run(SECOND)
    return reply


def stamp(cluster):
    return request_conditions(cluster.leader.node.status())


@pytest.fixture
def with_learner(cluster):
    cluster.add(4)
    cluster.add(5)
    assert request(cluster, *ADD_FOUR, "LEARNER") == "OK"
    return cluster


def replace_learner(cluster):
    assert request(cluster, MEMBER, "REMOVE", 4) == "OK"
    assert request(cluster, *ADD_FOUR[:-1], "data-new", "LEARNER") == "OK"


def lead_a_later_term(cluster):
    first = cluster.leader
    assert request(cluster, MEMBER, "TRANSFER") == "OK"
    assert request(cluster, MEMBER, "TRANSFER", first.id) == "OK"
    assert cluster.leader is first


def wait(cluster):
    cluster.run(STAMP_TTL_US + SECOND)


@pytest.mark.long
@pytest.mark.parametrize("meanwhile", [replace_learner, lead_a_later_term, wait])
def test_late_requests_do_nothing(with_learner, meanwhile):
    cluster, old = with_learner, stamp(with_learner)
    meanwhile(cluster)
    leader, before = cluster.leader, cluster.leader.node.raft.configuration
    for words in REQUESTS:
        assert ask(cluster, leader.connect(), *words, *old).startswith("OUTDATED not executed")
    assert cluster.leader is leader
    assert leader.node.raft.configuration == before


@pytest.mark.long
@pytest.mark.parametrize("words", REQUESTS)
def test_request_with_a_fresh_stamp_is_executed(with_learner, words):
    reply = request(with_learner, *words, *stamp(with_learner))
    assert reply in {"OK", "The cluster has the latest level"}


def test_removal_names_its_member_by_the_data_id(with_learner):
    cluster = with_learner
    replace_learner(cluster)
    assert request(cluster, MEMBER, "REMOVE", 4, "FORCE", "DATA", "data-4").startswith("OUTDATED")
    assert request(cluster, MEMBER, "REMOVE", 4, "data", "data-new") == "OK"
    assert 4 not in members(cluster)


def test_follower_names_the_leader_whatever_the_stamp(cluster):
    follower = cluster.followers[0]
    assert request_conditions(follower.node.status()) == []
    reply = ask(cluster, follower.connect(), MEMBER, "TRANSFER", *stamp(cluster))
    assert reply.startswith("NOTLEADER")


@pytest.mark.long
@pytest.mark.parametrize("text", ["", "x", "a/1/2/-3", "a/1/2/" + "9" * 5000])
def test_bad_stamp_is_refused(cluster, text):
    assert request(cluster, MEMBER, "TRANSFER", "STAMP", text).startswith("ERR bad stamp")
