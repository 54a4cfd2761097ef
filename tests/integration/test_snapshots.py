"""Real nodes take snapshots under load, restart from them, and send them to each other."""

from statistics import median

import pytest
from tests.integration.load import AppendLoad, Ledger, check_each_node
from tests.support.eventually import eventually

from quorate.storage.segments import MIN_SEGMENT_SIZE
from quorate.wire.resp_client import encode_command

pytestmark = [pytest.mark.processes, pytest.mark.both_builds]

MAX_RAFT_STATE = 40_000
SERVE_OPTIONS = ("--max-raft-state", str(MAX_RAFT_STATE))


def snapshot_index(cluster, node):
    """Returns the last index of a node's newest snapshot, from its file name; 0 without one."""
    names = [path.name for path in cluster.local.data_dir(node).glob("*.snapshot")]
    return max((int(name.partition("-")[0]) for name in names), default=0)


def segment_count(cluster, node):
    return len(list(cluster.local.data_dir(node).glob("*.wal")))


class SnapshotCount:
    """Counts the snapshots of a node, its own and received ones, from now on."""

    def __init__(self, cluster, node):
        self._cluster = cluster
        self._node = node
        self._seen = {snapshot_index(cluster, node)}

    def update(self):
        """Looks for a new snapshot; returns how many there were."""
        self._seen.add(snapshot_index(self._cluster, self._node))
        return len(self._seen) - 1


def wait_for_snapshots(cluster, count, *nodes):
    """Waits until each of these nodes has had this many new snapshots."""
    counts = [SnapshotCount(cluster, node) for node in nodes]
    eventually(
        lambda: min([each.update() for each in counts]) >= count, f"{count} snapshots of each node"
    )


@pytest.mark.long
def test_snapshots_survive_a_full_restart(healed_cluster, key):
    cluster, ledger = healed_cluster, Ledger()
    with AppendLoad(cluster.servers, ledger, key) as load:
        wait_for_snapshots(cluster, 5, *cluster.nodes)
        cluster.kill(*cluster.nodes)
        before = {node: snapshot_index(cluster, node) for node in cluster.nodes}
        cluster.restart(*cluster.nodes)
        wait_for_snapshots(cluster, 2, *cluster.nodes)
    check_each_node(cluster, ledger, load.keys)
    eventually(
        lambda: all(s.raft_state_bytes < 2 * MAX_RAFT_STATE for s in cluster.statuses().values()),
        "the logs are short",
    )
    for node, index in before.items():
        assert 0 < index < snapshot_index(cluster, node)
    eventually(
        lambda: all(segment_count(cluster, node) <= 2 for node in cluster.nodes),
        "unused segments are removed",
    )


@pytest.mark.long
def test_a_snapshot_for_a_lagging_node(healed_cluster, key):
    cluster, ledger = healed_cluster, Ledger()
    with cluster.connect(cluster.nodes[0]) as client:
        for number in range(40):  # 4 MB: a snapshot of many pieces
            assert client.call("SET", f"{key}-large-{number}", b"v" * 100_000) == b"OK"
    lagging = cluster.followers()[0]
    others = [node for node in cluster.nodes if node != lagging]
    with AppendLoad(cluster.servers, ledger, key) as load:
        cluster.kill(lagging)
        behind = snapshot_index(cluster, lagging)
        # After three snapshots no other node's log has the entries that this one needs.
        wait_for_snapshots(cluster, 3, *others)
        goal = max(cluster.status(node).commit_index for node in others)
        done = load.done
        cluster.local.start_node(lagging)
        eventually(
            lambda: lagging in cluster.statuses() and cluster.status(lagging).last_applied >= goal,
            "it has caught up",
        )
        assert load.done > done, "clients were served meanwhile"
        assert snapshot_index(cluster, lagging) > behind
        wait_for_snapshots(cluster, 1, lagging)  # one of its own
    check_each_node(cluster, ledger, load.keys)
    with cluster.connect(lagging) as client:
        assert client.call("GET", f"{key}-large-39") == b"v" * 100_000


@pytest.mark.long
def test_snapshots_hold_stored_replies(healed_cluster, key):
    cluster = healed_cluster
    with cluster.connect(cluster.leader()) as client:
        session = client.call("QUORATE.SESSION")
        assert isinstance(session, int)
        once = ("ONCE", session, 1, 0, "APPEND", key, "abc")
        assert client.call(*once) == 3
        index = cluster.status(cluster.leader()).commit_index
    with AppendLoad(cluster.servers, Ledger(), f"{key}-load"):
        eventually(
            lambda: min(snapshot_index(cluster, node) for node in cluster.nodes) > index,
            "each node has a snapshot that covers it",
        )
    cluster.kill(*cluster.nodes)
    cluster.restart(*cluster.nodes)
    with cluster.connect(cluster.leader()) as client:
        assert client.call(*once) == 3
        assert client.call("GET", key) == b"abc"


@pytest.mark.soak
@pytest.mark.serial
@pytest.mark.timeout(900)
@pytest.mark.fresh_processes
def test_hundreds_of_snapshots(start_cluster):
    cluster = start_cluster(serve_options=SERVE_OPTIONS)
    counts = {node: SnapshotCount(cluster, node) for node in cluster.nodes}
    memory = {node: [] for node in cluster.nodes}
    disk = {node: [] for node in cluster.nodes}
    writes = b"".join(encode_command("SET", f"key-{n}", b"v" * 100) for n in range(100))
    with cluster.connect(cluster.leader()) as client:
        while (taken := min(count.update() for count in counts.values())) < 300:
            client.send(writes)
            assert client.replies(100) == [b"OK"] * 100
            if taken // 3 >= len(memory[cluster.nodes[0]]):
                for node in cluster.nodes:
                    memory[node].append(cluster.memory_bytes(node))
                    files = list(cluster.local.data_dir(node).iterdir())
                    disk[node].append(sum(disk_bytes(path) for path in files))
    for node in cluster.nodes:
        early, late = memory[node][20:50], memory[node][-30:]
        print(f"node {node}: {median(early)} bytes of memory early, {median(late)} late,")
        print(f"  at most {max(disk[node])} bytes of disk")
        assert median(late) < 1.05 * median(early)
        # The active segment, the next one, one that is being removed, and the snapshots.
        assert max(disk[node]) < 3 * MIN_SEGMENT_SIZE + 1_000_000


def disk_bytes(path):
    try:
        return path.stat().st_blocks * 512
    except FileNotFoundError:  # removed since
        return 0
