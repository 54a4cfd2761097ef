"""After a failover or a restart, a server has all data, and each write once."""

import pytest
from tests.simulated_clusters.cluster import MS, SECOND, settings, started, value_at

from quorate.raft.settings import Settings
from quorate.replica.settings import SnapshotSettings

pytestmark = pytest.mark.long

# ---------------------------------------------------------------------- 7: a leader starts empty


def test_new_leader_has_all_data():
    """7. RedisLabs/redisraft#14 ("Total data loss on failover"), found by Jepsen:
    https://jepsen.io/analyses/redis-raft-1b3fbf6

    At each failover, also in healthy clusters, all data was lost: the next leader started with an
    empty table.

    Here leaders are killed, lose power and are cut off, and all servers lose power at once. The
    next leader answers at once with everything that was acknowledged, including clients' sessions.
    """
    cluster = started()
    session = cluster.call(cluster.leader, "QUORATE.SESSION")
    for failover in range(9):
        leader = cluster.leader
        element = b"%d;" % failover
        assert cluster.call(leader, "SET", element, element) == b"OK"
        call = ("ONCE", session, failover + 1, failover, "APPEND", "all", element)
        length = cluster.call(leader, *call)
        assert length == 2 * (failover + 1)
        candidates = cluster.followers
        match failover % 4:
            case 0:
                leader.kill(power=False)
            case 1:
                leader.kill(power=True)
            case 2:
                cluster.network.cut(cluster.links_of(leader))
            case _:
                candidates = list(cluster.servers.values())
                for server in candidates:
                    server.kill(power=True)
                for server in candidates:
                    server.start()
        new = cluster.wait_for_leader(*candidates)
        elements = [b"%d;" % number for number in range(failover + 1)]
        assert cluster.call(new, "MGET", *elements, "all") == [*elements, b"".join(elements)]
        assert cluster.call(new, *call) == length, "it was executed again"
        cluster.network.heal()
        if not leader.is_up:
            leader.start()
        cluster.run(SECOND)
        cluster.wait_for_agreement()


# ---------------------------------------------------------------------- 8: the applied index

EVERY_ENTRY = SnapshotSettings(max_raft_state=1, part_bytes=1, pause_us=0)
"""A snapshot after each entry. Nothing else on the disk tells how much was applied."""
ONE_BY_ONE = Settings(max_committed_bytes=1)
"""Each entry is applied by itself, so that servers can die between any two."""


@pytest.mark.parametrize("snapshots", [EVERY_ENTRY, SnapshotSettings()], ids=["many", "none"])
def test_crash_applies_each_entry_once(snapshots):
    """8. etcd-io/etcd#13766 and its postmortem (etcd-io/etcd, pull request 13967): "consistent
    index not being saved atomically".

    The applied data and the applied index were written separately. A member that was killed between
    the two had skipped entries, or applied them again when it started: its data differed from that
    of the others from then on, and nothing reported it.

    Here the state is in memory, and on the disk only in snapshots, whose last entry is recorded in
    the same file. A server that dies at any moment of applying, or of taking a snapshot, starts
    from that, and has each append once.
    """
    cluster = started(settings=settings(raft=ONE_BY_ONE, snapshots=snapshots))
    appended = 0
    for number, moment in enumerate(range(0, 6 * MS, 200)):
        victim = list(cluster.servers.values())[number % 3]
        clients = [cluster.client(s) for s in cluster.servers.values() if s is not victim]
        calls = [client.send("APPEND", "k", b"x") for client in clients for _ in range(3)]
        appended += len(calls)
        cluster.run(moment)
        victim.kill(power=number % 2 == 0)
        victim.start()
        cluster.wait_for_replies(calls)
        cluster.wait_for_agreement()
        for server in cluster.servers.values():
            assert value_at(server, b"k") == b"x" * appended
