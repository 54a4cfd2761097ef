"""Keys expire in time, whatever becomes of leaders and clocks."""

import msgspec
import pytest
from tests.node.memory_cluster import SECOND, START_MS, Cluster

from quorate.raft.entry import EntryKind
from quorate.raft.messages import AppendEntries

HOUR = 3600 * SECOND


def ask(cluster, *words):
    client = cluster.run_until_led().connect()
    client.send(*words)
    cluster.run(SECOND // 1000)
    (reply,) = client.take_replies()
    return reply


def fail_over(cluster):
    """Crashes the leader, and restarts it when there is another one."""
    leader = cluster.leader
    cluster.crash(leader)
    cluster.run_until_led()
    cluster.restart(leader)


def power_failure(cluster, duration):
    """Stops all servers for a while."""
    for server in list(cluster.up):
        cluster.crash(server)
    cluster.now += duration
    for server in cluster.servers.values():
        cluster.restart(server)
    cluster.run_until_led()
    cluster.run(SECOND)


def test_idle_cluster_expires_keys(cluster):
    ask(cluster, "SET", "k", "v", "PX", "500")
    begun = cluster.now
    while any(server.node.state.next_deadline_ms for server in cluster.up):
        cluster.run(SECOND // 100)
    assert 450_000 < cluster.now - begun < 650_000


@pytest.mark.long
def test_elections_take_no_time_from_keys(cluster):
    begun = cluster.now
    ask(cluster, "SET", "k", "v", "EX", "100")
    for _ in range(12):
        fail_over(cluster)
        cluster.run(SECOND)
        left_ms = ask(cluster, "PTTL", "k")
        assert abs(100_000 - left_ms - (cluster.now - begun) // 1000) < 100


def test_outage_counts(cluster):
    ask(cluster, "SET", "short", "v", "EX", "1800")
    ask(cluster, "SET", "long", "v", "EX", "7200")
    power_failure(cluster, HOUR)
    assert ask(cluster, "GET", "short") is None
    assert ask(cluster, "TTL", "long") == pytest.approx(3600, abs=5)


def test_outage_of_a_single_node_counts():
    cluster = Cluster(size=1)
    cluster.run_until_led()
    cluster.run(SECOND)
    assert ask(cluster, "SET", "k", "v", "EX", "7200") == b"OK"
    power_failure(cluster, HOUR)
    assert ask(cluster, "TTL", "k") == pytest.approx(3600, abs=5)


@pytest.mark.parametrize("error_ms", [-10_000_000, 10_000_000])
def test_one_wrong_clock_changes_nothing(cluster, error_ms):
    ask(cluster, "SET", "k", "v", "EX", "7200")
    cluster[2].clock.unix_error_ms = error_ms
    power_failure(cluster, HOUR)
    assert ask(cluster, "TTL", "k") == pytest.approx(3600, abs=5)


def test_clocks_that_disagree(cluster):
    ask(cluster, "SET", "k", "v", "EX", "1800")
    cluster.set_clock_errors({1: 10_000_000, 2: -10_000_000})
    power_failure(cluster, HOUR)
    assert ask(cluster, "TTL", "k") == pytest.approx(1800, abs=5)


@pytest.mark.long
@pytest.mark.parametrize("later_leaders", [0, 1, 2])
def test_majority_that_agrees_only_later(cluster, later_leaders):
    """After an outage, the server with the wrong clock is back before the last one.

    A successor of the first leader got its time, and did not know that the date was missing.
    """
    ask(cluster, "SET", "short", "v", "EX", "1800")
    ask(cluster, "SET", "long", "v", "EX", "7200")
    cluster[2].clock.unix_error_ms = -10_000_000
    for server in list(cluster.up):
        cluster.crash(server)
    cluster.now += HOUR
    cluster.restart(cluster[1])
    cluster.restart(cluster[2])
    cluster.run_until_led()
    cluster.run(5 * SECOND)
    for _ in range(later_leaders):
        assert cluster.leader.node.transfer_leadership(cluster.now)
        cluster.run(SECOND)
    assert ask(cluster, "GET", "short") == b"v"
    cluster.restart(cluster[3])
    cluster.run(SECOND)
    assert ask(cluster, "GET", "short") is None
    assert ask(cluster, "TTL", "long") == pytest.approx(3600, abs=12)


def test_date_never_goes_back(cluster):
    cluster.set_clock_errors({1: -10_000_000, 2: -10_000_000, 3: -10_000_000})
    power_failure(cluster, SECOND)
    for server in cluster.up:
        assert server.node.state.date_ms >= START_MS


def test_time_from_before_an_outage_is_not_added_to_it(cluster):
    """One server keeps the time while the others forget it, and votes for the leader after next.

    The first leader after the outage has moved the date on by what cluster time had lost. With the
    old cluster time, the date would run ahead by as much.
    """
    begun = cluster.now
    ask(cluster, "SET", "k", "v", "EX", "100")
    keeper, *others = cluster.followers[0], cluster.followers[1], cluster.leader
    cluster.isolate(keeper.id)
    cluster.run(5 * SECOND)
    for server in others:
        cluster.crash(server)
    for server in others:
        cluster.restart(server)
    cluster.run(2 * SECOND)
    cluster.crash(cluster.leader)
    cluster.heal()
    left_ms = ask(cluster, "PTTL", "k")
    assert abs(100_000 - left_ms - (cluster.now - begun) // 1000) < 100


def test_late_heartbeats_tell_an_old_time(cluster):
    """Connections outlive a failure of the network, and then deliver what the old leader had sent.

    A follower took the old time for the present one, so the next leader did not notice the outage.
    """
    begun = cluster.now
    ask(cluster, "SET", "k", "v", "EX", "100")
    cluster.holds = lambda packet: isinstance(packet.message, AppendEntries)
    cluster.run(SECOND)
    for server in cluster.up:
        cluster.isolate(server.id)
    cluster.run(20 * SECOND)
    cluster.heal()
    left_ms = ask(cluster, "PTTL", "k")
    assert abs(100_000 - left_ms - (cluster.now - begun) // 1000) < 100


@pytest.mark.long
def test_date_is_lost_with_its_leader(cluster):
    """The first leader after an outage tells its time to all, and the date to none."""
    ask(cluster, "SET", "k", "v", "EX", "7200")
    cluster.holds = lambda packet: isinstance(packet.message, AppendEntries)
    for server in list(cluster.up):
        cluster.crash(server)
    cluster.now += HOUR
    for server in cluster.servers.values():
        cluster.restart(server)
    while not any(server.node.raft.is_leader for server in cluster.up):
        cluster.run(SECOND // 100)
    for packet in cluster.take_held():
        if isinstance(packet.message, AppendEntries):
            heartbeat = msgspec.structs.replace(packet.message, entries=())
            cluster.hand_over(msgspec.structs.replace(packet, message=heartbeat))
    cluster.crash(cluster.leader)
    cluster.release()
    cluster.run_until_led()
    cluster.run(SECOND)
    assert ask(cluster, "TTL", "k") == pytest.approx(3600, abs=5)


@pytest.mark.long
def test_entries_of_clients_free_expired_keys(cluster):
    """While there are some, the leader appends none of its own."""
    leader = cluster.leader
    client = leader.connect()
    for number in range(2000):
        client.send("SET", number, "v", "PX", 100)
    cluster.run(200_000)
    before = leader.node.raft.last_index
    for _ in range(100):
        client.send("SET", "k", "v")
        cluster.run(2_000)
    entries = map(leader.node.raft.entry_at, range(before + 1, leader.node.raft.last_index + 1))
    assert sum(entry.kind is EntryKind.NO_OP for entry in entries) < 5
    cluster.run(SECOND)
    assert leader.node.state.next_deadline_ms is None
