"""`QUORATE.MEMBER`: which members can be added, removed and promoted, and when the leader acts."""

import pytest
from tests.node.memory_cluster import Cluster

from quorate.node.limits import NodeLimits
from quorate.raft.messages import ForwardAnswer, InstallSnapshot
from quorate.raft.settings import Settings
from quorate.replica.settings import SnapshotSettings

SECOND = 1_000_000
ADD_FOUR = ("QUORATE.MEMBER", "ADD", 4, "peer:4", "client:4", "data-4")


def ask(cluster, client, *words):
    """The reply to one command, as text."""
    client.send(*words)
    cluster.settle()
    reply = client.take_replies().pop()
    return reply.decode() if isinstance(reply, bytes) else str(reply)


def voters(cluster):
    """Those that vote, as the leader knows them."""
    return cluster.leader.node.raft.configuration.voter_ids


def members(cluster):
    """All members by id, as the leader knows them."""
    return {member.id: member for member in cluster.leader.node.raft.configuration.members}


@pytest.fixture
def client(cluster):
    return cluster.leader.connect()


def test_added_node_becomes_voter(cluster, client):
    cluster.add(4)
    assert ask(cluster, client, *ADD_FOUR) == "OK"
    cluster.run(SECOND)
    assert voters(cluster) == (1, 2, 3, 4)
    assert members(cluster)[4].data_id == "data-4"
    assert members(cluster)[4].client_address == "client:4"
    assert cluster[4].node.state.last_applied == cluster.leader.node.state.last_applied
    assert ask(cluster, client, *ADD_FOUR) == "OK", "a repetition does no harm"


def test_learner_stays_until_promoted(cluster, client):
    cluster.add(4)
    assert ask(cluster, client, *ADD_FOUR, "LEARNER") == "OK"
    cluster.run(5 * SECOND)
    assert voters(cluster) == (1, 2, 3)
    assert ask(cluster, client, "QUORATE.MEMBER", "PROMOTE", 4) == "OK"
    cluster.run(SECOND)
    assert voters(cluster) == (1, 2, 3, 4)


def test_future_voter_is_not_demoted(cluster, client):
    cluster.add(4)
    cluster.isolate(cluster[4].id)
    assert ask(cluster, client, *ADD_FOUR) == "OK"
    refusal = ask(cluster, client, *ADD_FOUR, "LEARNER")
    assert refusal == (
        "ERR member 4 is to vote as soon as it has caught up: if it is not to, `quorate member "
        "remove 4` first"
    )


def test_a_member_is_removed(cluster, client):
    gone = cluster.followers[0].id
    assert ask(cluster, client, "QUORATE.MEMBER", "REMOVE", gone) == "OK"
    cluster.run(SECOND)
    assert gone not in voters(cluster)
    assert "no member" in ask(cluster, client, "QUORATE.MEMBER", "REMOVE", gone)


def test_loss_of_quorum_is_refused(cluster, client):
    dead, alive = cluster.followers
    cluster.crash(dead)
    cluster.run(2 * SECOND)
    refusal = ask(cluster, client, "QUORATE.MEMBER", "REMOVE", alive.id)
    assert f"{dead.id} cannot be reached" in refusal
    assert "--force" in refusal
    assert ask(cluster, client, "QUORATE.MEMBER", "REMOVE", alive.id, "FORCE") == "OK"
    assert len(voters(cluster)) == 2


@pytest.mark.parametrize("command", ["REMOVE", "TRANSFER"])
def test_cut_off_voter_does_not_count(cluster, client, command):
    """It once did, until the election timeout after its last answer. Then writes were blocked."""
    dead, alive = cluster.followers
    cluster.crash(dead)
    cluster.leader.link_changed(dead.id, up=False)
    about = alive.id if command == "REMOVE" else dead.id
    assert f"{dead.id} cannot be reached" in ask(cluster, client, "QUORATE.MEMBER", command, about)
    assert len(voters(cluster)) == 3
    assert not cluster.leader.node.raft.is_transferring


def test_the_dead_one_may_be_removed(cluster, client):
    dead = cluster.followers[0]
    cluster.crash(dead)
    cluster.run(2 * SECOND)
    assert ask(cluster, client, "QUORATE.MEMBER", "REMOVE", dead.id) == "OK"
    assert ask(cluster, client, "SET", "k", "v") == "OK"


def test_only_leader_changes_members(cluster):
    follower = cluster.followers[0].connect()
    reply = ask(cluster, follower, "QUORATE.MEMBER", "REMOVE", 1)
    assert reply == f"NOTLEADER client:{cluster.leader.id}"


def test_concurrent_changes_are_refused(cluster, client):
    for follower in cluster.followers:
        cluster.isolate(follower.id)
    first, second = (follower.id for follower in cluster.followers)
    assert ask(cluster, client, "QUORATE.MEMBER", "REMOVE", first, "FORCE") == "OK"
    reply = ask(cluster, client, "QUORATE.MEMBER", "REMOVE", second, "FORCE")
    assert reply == "TRYAGAIN not now: the change before this one is not committed yet"
    # The reply may have been lost, so a repeated command must not be refused for good.
    reply = ask(cluster, client, "QUORATE.MEMBER", "REMOVE", first, "FORCE")
    assert reply == "TRYAGAIN not now: the change before this one is not committed yet"


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (["ADD", 4, "peer:4", "client:4"], "syntax"),
        (["ADD", 4, "peer:4", "client:4", "d", "VOTER"], "syntax"),
        (["ADD", 0, "peer:4", "client:4", "d"], "'0' is not the id of a node"),
        (["ADD", 4, "peer", "client:4", "d"], "bad server address 'peer'"),
        (
            ["ADDRESS", 3, "a..b:3", "client:3"],
            "bad server address 'a..b:3': no host has such a name",
        ),
        (["ADD", 4, "0.0.0.0:8", "client:4", "d"], "0.0.0.0:8 stands for all addresses"),
        (["ADDRESS", 3, "peer:3", "[::]:7"], "[::]:7 stands for all addresses"),
        (["ADDRESS", 3, "peer:3", "[::0]:7"], "[::0]:7 stands for all addresses"),
        (["ADD", 4, "h:4", "h:4", "d"], "clients and servers cannot both connect to h:4"),
        (["ADDRESS", 3, "h:3", "h:3"], "clients and servers cannot both connect to h:3"),
        (["ADD", 4, "peer:4", "client:4", ""], "bad data id"),
        (["ADD", 4, "peer:1", "client:4", "d"], "member 1 has the address peer:1"),
        (["ADD", 2, "peer:4", "client:4", "d"], "there is a member 2 already"),
        (["REMOVE", 9], "there is no member 9: the members are 1, 2, 3"),
        (["PROMOTE", 9], "there is no learner 9"),
        (["ADDRESS", 9, "peer:9", "client:9"], "there is no member 9"),
        (["TRANSFER", 9], "node 9 is no voter"),
        (["DANCE"], "syntax"),
    ],
)
@pytest.mark.long
def test_nonsense_is_refused(cluster, client, words, text):
    assert text in ask(cluster, client, "QUORATE.MEMBER", *words)


@pytest.mark.long
def test_addresses_are_changed(cluster, client):
    follower = cluster.followers[0].id
    command = ("QUORATE.MEMBER", "ADDRESS", follower, "peer:99", "client:99")
    assert ask(cluster, client, *command) == "OK"
    assert members(cluster)[follower].peer_address == "peer:99"


def test_leader_adds_data_ids(cluster):
    leader = cluster.leader
    for follower in cluster.followers:
        leader.node.members.identified(follower.id, f"data-{follower.id}")
    cluster.run(SECOND)
    for server in cluster.up:
        known = server.node.raft.configuration
        ids = {member.id: member.data_id for member in known.voters if member.id != leader.id}
        assert ids == {other.id: f"data-{other.id}" for other in cluster.followers}


# --------------------------------------------------------------------- leadership


def test_leader_hands_over_before_removal(cluster, client):
    # Otherwise it would never learn the outcomes of its clients' last commands.
    old = cluster.leader
    client.send("QUORATE.MEMBER", "REMOVE", old.id)
    client.send("APPEND", "k", "x")
    cluster.settle()
    cluster.run(SECOND)
    refusal, length = client.take_replies()
    assert str(refusal) == "TRYAGAIN not now: leadership is handed over first"
    assert length == 1
    assert cluster.leader is not old
    assert ask(cluster, cluster.leader.connect(), "QUORATE.MEMBER", "REMOVE", old.id) == "OK"
    cluster.run(SECOND)
    assert old.id not in members(cluster)


def test_removed_node_redirects_clients(
    cluster,
):
    removed, leader = cluster.followers[0], cluster.leader
    waiting = removed.connect()
    assert ask(cluster, waiting, "APPEND", "k", "x") == "1"
    assert ask(cluster, leader.connect(), "QUORATE.MEMBER", "REMOVE", removed.id) == "OK"
    waiting.send("APPEND", "k", "x")
    waiting.send("GET", "k")
    cluster.collect()
    removed.node.removed()
    other = removed.connect()
    for words in (("APPEND", "k", "y"), ("GET", "k"), ("ONCE", 4, 1, 0, "SET", "k", "v")):
        answer = ask(cluster, other, *words)
        assert answer == "NOTLEADER this node was removed from the cluster: use another one"
    assert ask(cluster, other, "PING") == "PONG"
    length, value = waiting.take_replies()
    assert length == 2
    assert str(value).startswith("NOTLEADER")


def test_removed_node_without_leader(cluster):
    removed = cluster.followers[0]
    waiting = removed.connect()
    cluster.isolate(removed.id)
    waiting.send("APPEND", "k", "x")
    cluster.settle()
    removed.node.removed()
    removed.link_changed(cluster.leader.id, up=False)
    cluster.run(2 * Settings().election_timeout_us)
    (reply,) = waiting.take_replies()
    assert str(reply).startswith("UNKNOWN"), "it was on its way to the leader"


def test_removed_node_times_out(cluster):
    """A removed node does not send a write again, so a lost answer leaves it without an outcome."""
    removed = cluster.followers[0]
    waiting = removed.connect()
    assert ask(cluster, waiting, "APPEND", "k", "x") == "1"
    cluster.loses = lambda packet: isinstance(packet.message, ForwardAnswer)
    waiting.send("APPEND", "k", "x")
    cluster.settle()
    removed.node.removed()
    cluster.run(NodeLimits().command_timeout_us + SECOND // 10)
    (reply,) = waiting.take_replies()
    assert str(reply).startswith("UNKNOWN")
    due = removed.node.deadline(cluster.now)
    assert due is None or due > cluster.now


@pytest.mark.parametrize("words", [(), (2,)], ids=["to anybody", "to one"])
def test_paused_leader_hands_over_nothing(cluster, words):
    client = cluster.leader.connect()
    cluster.now += 5 * SECOND
    client.send("QUORATE.MEMBER", "TRANSFER", *words)
    cluster.collect()
    (reply,) = client.take_replies()
    assert str(reply).startswith("TRYAGAIN")


def test_duplicate_data_is_refused(cluster, client):
    """If one of the two members were removed, all nodes would refuse the other one too."""
    cluster.add(4)
    assert ask(cluster, client, *ADD_FOUR) == "OK"
    cluster.run(SECOND)
    refusal = ask(cluster, client, "QUORATE.MEMBER", "ADD", 5, "peer:5", "client:5", "data-4")
    assert refusal.startswith("ERR member 4 has the data directory data-4")


def test_no_transfer_to_lost_node(cluster, client):
    dead = cluster.followers[0]
    cluster.crash(dead)
    cluster.run(2 * SECOND)
    refusal = ask(cluster, client, "QUORATE.MEMBER", "TRANSFER", dead.id)
    assert refusal == f"ERR node {dead.id} cannot be reached, so it cannot lead"
    assert not cluster.leader.node.raft.is_transferring, "writes would wait"


@pytest.fixture
def one_is_far_behind():
    """A cluster whose first follower needs a snapshot, which does not arrive until `release`."""
    cluster = Cluster(snapshots=SnapshotSettings(max_raft_state=8192))
    cluster.run_until_led()
    client, behind = cluster.leader.connect(), cluster.followers[0]
    cluster.isolate(behind.id)
    for number in range(50):
        assert ask(cluster, client, "SET", f"key-{number}", "x" * 300) == "OK"
    cluster.holds = lambda packet: isinstance(packet.message, InstallSnapshot)
    cluster.cut.clear()
    cluster.run(SECOND // 10)
    return cluster


def test_needed_voters_are_not_removed(
    one_is_far_behind,
):
    """Otherwise writes would be blocked until the follower has the snapshot."""
    cluster = one_is_far_behind
    client, (behind, other) = cluster.leader.connect(), cluster.followers
    refusal = ask(cluster, client, "QUORATE.MEMBER", "REMOVE", other.id)
    assert refusal == (
        f"TRYAGAIN not now: voter {behind.id} is being brought up, and is needed without member "
        f"{other.id}"
    )
    assert len(voters(cluster)) == 3
    assert ask(cluster, client, "QUORATE.MEMBER", "REMOVE", behind.id) == "OK"
    assert ask(cluster, client, "SET", "k", "v") == "OK"


def test_no_transfer_to_lagging_node(
    one_is_far_behind,
):
    cluster = one_is_far_behind
    client, behind = cluster.leader.connect(), cluster.followers[0]
    refusal = ask(cluster, client, "QUORATE.MEMBER", "TRANSFER", behind.id)
    assert refusal == f"TRYAGAIN not now: node {behind.id} is being brought up"
    assert not cluster.leader.node.raft.is_transferring, "writes would wait"
    cluster.release()
    cluster.run(SECOND)
    assert ask(cluster, client, "QUORATE.MEMBER", "TRANSFER", behind.id) == "OK"
    cluster.run(SECOND)
    assert cluster.leader is behind


def test_transfer_loses_no_commands(cluster, client):
    old, (other, _) = cluster.leader, cluster.followers
    client.send("QUORATE.MEMBER", "TRANSFER", other.id)
    client.send("APPEND", "k", "x")
    for server in cluster.followers:
        server.connect().send("APPEND", "k", "y")
    cluster.settle()
    cluster.run(SECOND)
    assert cluster.leader is other
    assert old.node.raft.current_term == other.node.raft.current_term == 2
    assert client.take_replies()[0] == b"OK"
    assert ask(cluster, client, "STRLEN", "k") == "3"


@pytest.mark.long
def test_lonely_leader_keeps_its_commands(cluster, client):
    other = cluster.followers[0]
    cluster.isolate(other.id)
    assert ask(cluster, client, "QUORATE.MEMBER", "TRANSFER", other.id) == "OK"
    client.send("SET", "k", "v")
    cluster.settle()
    assert client.take_replies() == []
    cluster.run(SECOND)
    assert client.take_replies() == [b"OK"], "after an election timeout it goes on"
