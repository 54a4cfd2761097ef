"""After a majority is lost, a new cluster continues with one survivor's data."""

import contextlib
import re
import shutil
import subprocess

import pytest
from tests.support.eventually import HANG_S, eventually
from tests.support.steady import STEADY_QUORATE

from quorate import Clerk, ClerkSettings

pytestmark = pytest.mark.processes

ALWAYS_ASKING = ClerkSettings(leader_check_us=1)
"""With each request, this Clerk asks which servers there are."""


def run(*arguments):
    """Runs `quorate ARGUMENTS...`, which has to succeed; returns what it prints."""
    ended = subprocess.run(
        [*STEADY_QUORATE, *map(str, arguments)],
        capture_output=True,
        text=True,
        timeout=HANG_S,
        check=False,
    )
    assert ended.returncode == 0, ended.stderr
    return ended.stdout


def own_options(cluster, node):
    """The options that `recover` and `serve` need to know the node."""
    member = cluster.local.members[node - 1]
    directory = cluster.local.data_dir(node)
    return [f"--id={node}", f"--data-dir={directory}", f"--client={member.client}",
            f"--peer={member.peer}"]  # fmt: skip


@contextlib.contextmanager
def serving(cluster, node, *options):
    """Runs a node of the new cluster."""
    with cluster.local.log_path(node).open("ab") as log:
        process = subprocess.Popen(
            [*STEADY_QUORATE, "serve", "--stop-with-stdin", *own_options(cluster, node), *options],
            stdin=subprocess.PIPE,
            stdout=log,
            stderr=log,
        )
    try:
        yield
    finally:
        process.kill()
        process.communicate()


def last_entry(cluster, node):
    """Returns the term and index of a survivor's last entry."""
    shown = run("recover", f"--id={node}", f"--data-dir={cluster.local.data_dir(node)}")
    found = re.search(r"last entry: term (\d+), index (\d+)", shown)
    assert found is not None
    return int(found[1]), int(found[2])


@pytest.mark.long
def test_the_best_survivor_continues(start_cluster):
    cluster = start_cluster()
    with Clerk(cluster.servers) as clerk:
        for number in range(50):
            clerk.append("orders", f"{number};", timeout=HANG_S)
    with cluster.connect(cluster.nodes[0]) as client:
        session = client.call("QUORATE.SESSION")
        assert isinstance(session, int)
        assert client.call("ONCE", session, 1, 0, "APPEND", "once", "x") == 1
    cluster.kill(*cluster.nodes)
    best = max(cluster.nodes, key=lambda node: last_entry(cluster, node))
    others = [node for node in cluster.nodes if node != best]
    run("recover", "--force-new-cluster", "--cluster-id=phoenix", *own_options(cluster, best))
    for node in others:
        shutil.rmtree(cluster.local.data_dir(node))

    expected = b"".join(b"%d;" % number for number in range(50))
    survivor = cluster.local.members[best - 1].client
    with contextlib.ExitStack() as nodes:
        first = nodes.enter_context(contextlib.ExitStack())
        first.enter_context(serving(cluster, best))
        clerk = nodes.enter_context(Clerk(survivor, settings=ALWAYS_ASKING))
        assert clerk.get("orders", timeout=HANG_S) == expected
        with cluster.connect(best) as client:
            again = client.call("ONCE", session, 1, 0, "APPEND", "once", "x")
            assert again == 1, "the session has survived, so it is executed once"
        assert clerk.get("once", timeout=HANG_S) == b"x"

        for node in others:
            nodes.enter_context(serving(cluster, node, f"--join={survivor}"))
        for node in others:
            add(cluster, best, node)
        assert clerk.append("orders", "more", timeout=HANG_S) == len(expected) + 4
        for node in others:
            with cluster.connect(node) as client:
                assert client.call("GET", "orders") == expected + b"more"

        # The Clerk was given the survivor alone, and learns the other nodes.
        for _ in range(2):  # the answer to its question comes after the first one's reply
            assert clerk.get("orders", timeout=HANG_S) == expected + b"more"
        first.close()
        assert clerk.append("orders", "!", timeout=HANG_S) == len(expected) + 5


def add(cluster, voter, node):
    """Adds `node` as a voter, through the leader that `voter` knows."""
    member = cluster.local.members[node - 1]

    def is_added():
        status = cluster.statuses().get(node)
        leader = cluster.status(voter).leader
        if status is None or leader is None:
            return False
        with cluster.connect(leader) as client:
            added = client.call(
                "QUORATE.MEMBER", "ADD", node, member.peer, member.client, status.data_id
            )
            print(added)
        known = cluster.status(leader)
        return known.configuration_is_committed and any(
            each.id == node and each.votes for each in known.members
        )

    eventually(is_added, f"node {node} is a voter")


@pytest.mark.long
def test_old_nodes_are_refused(start_cluster):
    cluster = start_cluster()
    cluster.wait_until_caught_up()  # `recover` rejects an empty log
    cluster.kill(*cluster.nodes)
    first, second = cluster.nodes[:2]
    run("recover", "--force-new-cluster", "--cluster-id=phoenix", *own_options(cluster, first))
    with serving(cluster, first), Clerk(cluster.local.members[0].client) as clerk:
        clerk.put("k", "new", timeout=HANG_S)
        cluster.local.start_node(second)
        cluster.status(second)
        assert clerk.get("k", timeout=HANG_S) == b"new"
        status = cluster.status(second)
        assert status.leader is None
        assert status.cluster_id != "phoenix"
