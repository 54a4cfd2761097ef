"""10. cockroachdb/cockroach#32631, etcd-io/etcd#2819, #3591: a disk that is full, and freed again.

A node's disk filled up under load, and some space was freed while it ran. The node had gone on as
if the data that did not fit had been written, so its log had a hole: "Was the raft log corrupted,
truncated, or lost?" (CockroachDB). Or the node stopped, and could not read its own log when there
was space again (etcd).

Here a segment of the log gets its space before anything is written to it. If there is none, the
node stops before it promises anything that depends on the write, and the others go on serving. The
next start removes the unfinished segment; with free space the node then catches up by itself.
(`tests/server/test_server.py` uses a file system that is really full.)
"""

import pytest
from tests.simulated_clusters.cluster import MS, TIMEOUT, settings, started, value_at

from quorate.replica.settings import SnapshotSettings
from quorate.verification.swarm.rare_events import count_rare_events

pytestmark = pytest.mark.long

SETTINGS = settings(
    snapshots=SnapshotSettings(max_raft_state=10_000, retry_us=100 * MS), segment_size=4_096
)
"""With these, the log often needs a new segment."""
NO_SPACE = "there is no space for a spare segment"
ELEMENT = "x" * 300
STEP = 20 * MS


class Load:
    """A cluster of three, clients at two of its servers, and the victim: the third one."""

    def __init__(self, *, victim_leads):
        self.cluster = started(settings=SETTINGS)
        self.victim = self.cluster.leader if victim_leads else self.cluster.followers[0]
        others = [server for server in self.cluster.servers.values() if server is not self.victim]
        self._clients = [self.cluster.client(server) for server in others]
        self._calls = []

    def run(self, duration_us):
        for _ in range(duration_us // STEP):
            self._calls += [
                client.send("APPEND", f"key-{len(self._calls) % 9}", ELEMENT)
                for client in self._clients
            ]
            self.cluster.run(STEP)

    def limit_disk(self, free_bytes):
        files = self.victim.disk.files
        used = sum(files.open(name).size for name in files.names())
        files.limit_capacity(used + free_bytes)

    def check(self):
        """Checks that every call was executed soon, and that the victim has all data."""
        self.cluster.wait_for_replies(self._calls)
        assert all(isinstance(call.reply, int) for call in self._calls)
        assert max(call.ended - call.begun for call in self._calls) < 3 * TIMEOUT
        self.cluster.wait_for_agreement()
        length = sum(len(value_at(self.victim, b"key-%d" % number) or b"") for number in range(9))
        assert length == len(self._calls) * len(ELEMENT)


def fill_disk(*, victim_leads, free_bytes):
    load = Load(victim_leads=victim_leads)
    victim = load.victim
    load.run(100 * MS)
    load.limit_disk(free_bytes)
    load.run(800 * MS)
    assert not victim.is_up
    assert "free some space and start the node again" in victim.failure
    victim.disk.files.limit_capacity(None)
    victim.start()
    assert victim.is_up, victim.failure
    load.run(200 * MS)
    load.check()


@pytest.mark.parametrize("victim_leads", [False, True])
def test_node_recovers_from_full_disk(victim_leads):
    for free_bytes in (0, 100, 700, 2_500):
        fill_disk(victim_leads=victim_leads, free_bytes=free_bytes)


@pytest.mark.parametrize("victim_leads", [False, True])
@pytest.mark.interpreted
def test_disk_freed_in_time_stops_no_node(victim_leads):
    """There is no space for the next segment, but again before that segment is needed."""
    load = Load(victim_leads=victim_leads)
    victim = load.victim
    load.run(100 * MS)
    for _ in range(3):
        load.limit_disk(0)
        with count_rare_events() as events:
            for _ in range(50):
                if not events[NO_SPACE]:
                    load.run(STEP)
        assert events[NO_SPACE]
        assert victim.is_up, victim.failure
        victim.disk.files.limit_capacity(None)
        load.run(400 * MS)
        assert victim.is_up, victim.failure
        victim.kill(power=True)
        victim.start()
        assert victim.is_up, victim.failure
        load.run(100 * MS)
    load.check()
