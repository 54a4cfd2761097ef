"""When the nodes of a class stop because they disagree, on a cluster in memory."""

import msgspec
import pytest
from tests.classes.versions.nodes import ClassCluster
from tests.node.memory_cluster import SECOND

from quorate import Replicated, command
from quorate.node.features.local_calls import CallEnding
from quorate.raft.configuration import Configuration
from quorate.raft.messages import ReplicaReport

pytestmark = pytest.mark.long
FIELDS_OF_0_7 = 8


class Box(Replicated):
    content: str = ""

    @command
    def show(self) -> str:
        return self.content


def differing(contents):
    """Returns a cluster in which each node has its letter of `contents`; "-" is down."""
    cluster = ClassCluster(Box, size=len(contents))
    for node, content in enumerate(contents, 1):
        cluster.instance(node).content = content
        if content == "-":
            cluster.crash(cluster[node])
    cluster.lead()
    return cluster


def states(cluster):
    """Returns a letter for each running node: serving, outvoted, or waiting for an adoption."""
    marks = [server.node.status().quarantine for server in cluster.up]
    return "".join("s" if each is None else "w" if each.awaits_adoption else "o" for each in marks)


@pytest.mark.parametrize("by_round", [False, True])
@pytest.mark.parametrize(
    ("contents", "expected"),
    [
        ("aaa", "sss"),
        ("aab", "sso"),
        ("ab", "ss"),
        ("ab-", "ss"),
        ("abc", "www"),
        ("aabb", "wwww"),
        ("aaabc", "sssoo"),
        ("aabbc", "wwwww"),
        ("abc--", "www"),
    ],
)
def test_only_three_or_more_voters_without_a_majority_stop(contents, expected, by_round):
    cluster = differing(contents)
    if by_round:
        cluster.compare()
    else:
        cluster.call(1, "show")
    cluster.run(6 * SECOND)
    assert states(cluster) == expected


def test_a_learner_is_not_one_of_the_three():
    cluster = differing("abc")
    leader, learner = cluster.lead(), cluster.followers[0]
    members = leader.raft.configuration.voters
    configuration = Configuration(
        voters=tuple(each for each in members if each.id != learner.id),
        learners=tuple(each for each in members if each.id == learner.id),
    )
    assert leader.node.replica.change_configuration(configuration, cluster.now) is None
    cluster.run(SECOND)
    assert len(cluster.compare()) == 3
    cluster.run(6 * SECOND)
    assert states(cluster) == "sss"


def test_voters_that_lag_may_still_make_a_majority():
    cluster = differing("aaaaa")
    slow = [server for server in cluster.followers if server.id != 1][:2]
    others = [server for server in cluster.up if server not in slow]
    cluster.instance(others[0].id).content = "b"
    cluster.instance(others[1].id).content = "c"
    cluster.holds = lambda packet: (
        cluster[packet.to] in slow and getattr(packet.message, "entries", ())
    )
    cluster.call(1, "show")
    cluster.run(8 * SECOND)
    assert states(cluster) == "sssss"
    cluster.holds = lambda _: False
    cluster.release()
    cluster.run(2 * SECOND)
    assert sorted(states(cluster)) == list("oosss")


def test_nodes_that_are_outvoted_already_do_not_stop_those_that_agree():
    cluster = differing("aaabc")
    cluster.compare()
    cluster.crash(cluster[3])
    cluster.lead()
    cluster.compare()
    cluster.run(6 * SECOND)
    assert states(cluster) == "ssoo"


def test_a_voter_that_returns_stops_although_it_has_nothing_to_compare():
    cluster = differing("abc--")
    cluster.compare()
    cluster.run(6 * SECOND)
    for server in cluster.up:
        cluster.reboot(server)
    cluster.restart(cluster[4])
    cluster.run(SECOND)
    assert states(cluster) == "wwww"


def test_a_command_that_was_sent_has_an_unknown_outcome():
    cluster = differing("abc")
    cluster.holds = lambda packet: isinstance(packet.message, ReplicaReport)
    cluster.call(1, "show")
    cluster.holds = lambda packet: getattr(packet.message, "entries", ())
    sent = cluster.begin(1, "show")
    cluster.run(SECOND * 3 // 2)
    assert (states(cluster), sent.ending) == ("www", CallEnding.UNKNOWN)


def test_the_class_serves_while_a_member_of_release_0_7_could_not_adopt_a_state():
    def shorten(packet):
        if packet.sender != 3 or not isinstance(packet.message, ReplicaReport):
            return False
        fields = msgspec.msgpack.decode(packet.message.data)[:FIELDS_OF_0_7]
        message = ReplicaReport(0, 0, msgspec.msgpack.encode(fields))
        cluster[packet.to].receive(type(packet)(3, packet.to, message))
        return True

    cluster = differing("abc")
    cluster.loses = shorten
    cluster.run(2 * SECOND)
    cluster.compare()
    assert states(cluster)[:2] == "ss"
    cluster.loses = lambda _: False
    cluster.run(2 * SECOND)
    assert states(cluster) == "www"
