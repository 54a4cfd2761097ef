"""Real nodes on faulty machines: each difference is found, hidden from clients, and healed."""

import contextlib
import os
import threading
from pathlib import Path

import pytest
import redis
from tests.integration.findings.observer import Observer
from tests.support.cluster import ProcessCluster
from tests.support.eventually import eventually

import quorate

pytestmark = [pytest.mark.processes, pytest.mark.long]

STORE_HEX = (
    "redis.call('SET', KEYS[1], string.format('%x', 2^32)) return redis.call('GET', KEYS[1])"
)


class Faults:
    """Turns the faults of `faulty_machine` on and off."""

    def __init__(self, cluster, folder):
        self._cluster = cluster
        self._folder = folder

    def spoil_memory(self, node):
        order = self._folder / f"memory-{self._cluster.local.pid(node)}"
        order.touch()
        eventually(lambda: not order.exists(), "the value is changed")

    @contextlib.contextmanager
    def wrong_arithmetic(self, node):
        order = self._folder / f"arithmetic-{self._cluster.local.pid(node)}"
        order.touch()
        yield
        order.unlink()


@contextlib.contextmanager
def faulty_cluster(tmp_path, monkeypatch, *, nodes):
    with ProcessCluster(tmp_path / "nodes", nodes=nodes) as cluster:
        with monkeypatch.context() as patches:
            patches.setenv("FAULTS", str(tmp_path))
            folder = Path(__file__).with_name("faulty_machine")
            patches.setenv("PYTHONPATH", str(folder), prepend=os.pathsep)
            cluster.start()
        with cluster.redis(1) as client:
            client.set("victim", "right")
            client.execute_command("ACL SETUSER reader on >secret +@read +ping -keys ~a* ~b*")
        cluster.wait_until_caught_up()
        yield cluster, Faults(cluster, tmp_path)


@contextlib.contextmanager
def load(cluster):
    """Counts up without a pause, and checks in the end that each write took effect once."""
    is_over, counts = threading.Event(), []

    def write():
        with quorate.Clerk(cluster.servers) as clerk:
            while not is_over.is_set():
                counts.append(clerk.increment("counter"))

    writer = threading.Thread(target=write)
    writer.start()
    try:
        eventually(lambda: len(counts) > 100, "the load has begun")
        yield
        assert writer.is_alive()
    finally:
        is_over.set()
        writer.join()
    assert counts == [*range(1, len(counts) + 1)]


def values_of(cluster, key):
    """Returns what each node answers; None for a refusal."""
    values = dict.fromkeys(cluster.nodes)
    for node in cluster.nodes:
        with contextlib.suppress(redis.RedisError, OSError), cluster.connect(node) as connection:
            reply = connection.call("GET", key)
            values[node] = reply if isinstance(reply, bytes) else None
    return values


def check_hidden_and_heal(cluster, node, key, right):
    observer = Observer.of(cluster, node)
    assert f"quorate member heal {node}" in observer.sees("replica-quarantined")
    expected = {each: None if each == node else right for each in cluster.nodes}
    eventually(lambda: cluster.leader() != node, "another node leads")
    assert values_of(cluster, key) == expected
    healed = observer.run("member", "heal", str(node))
    assert healed.returncode == 0, healed.stderr
    observer.sees_end("replica-quarantined")
    assert set(values_of(cluster, key).values()) == {right}
    compared = observer.run("compare")
    assert compared.returncode == 0, compared.stdout + compared.stderr
    assert "all 3 members have equal contents" in compared.stdout


def test_a_changed_value_and_another_result_are_found_and_healed(tmp_path, monkeypatch):
    with faulty_cluster(tmp_path, monkeypatch, nodes=3) as (cluster, faults), load(cluster):
        odd = cluster.followers()[0]
        faults.spoil_memory(odd)
        assert values_of(cluster, "victim")[odd] == b"wrong"
        compared = Observer.of(cluster, odd).run("compare")
        assert compared.returncode == 1
        assert compared.stdout.count(", differs from the majority, quarantined") == 1
        assert f"quorate member heal {odd}" in compared.stderr
        assert values_of(cluster, "victim")[odd] is None
        check_hidden_and_heal(cluster, odd, "victim", b"right")

        odd = cluster.leader()
        with faults.wrong_arithmetic(odd), cluster.connect(odd) as connection:
            assert connection.call("EVAL", STORE_HEX, 1, "hex") == b"100000001"
        check_hidden_and_heal(cluster, odd, "hex", b"100000000")


@pytest.mark.soak
def test_two_nodes_that_differ_and_then_are_not_compared(tmp_path, monkeypatch):
    with faulty_cluster(tmp_path, monkeypatch, nodes=2) as (cluster, faults):
        observer = Observer.of(cluster, 1)
        faults.spoil_memory(2)
        with cluster.redis(1) as client:
            client.config_set("compare-period-s", 1)
            assert "no majority tells which side is right" in observer.sees("replicas-differ")
            compared = observer.run("compare")
            assert (compared.returncode, "no majority" in compared.stderr) == (1, True)
            client.set("victim", "right")
        observer.sees_end("replicas-differ")
        cluster.kill(2)
        assert observer.run("compare").returncode == 5
        observer.sees("replica-not-compared")
        cluster.restart(2)
        observer.sees_end("replica-not-compared")


def test_a_member_that_does_not_answer_is_no_success(tmp_path):
    with ProcessCluster(tmp_path) as cluster:
        cluster.start()
        absent, asked = cluster.followers()
        cluster.kill(absent)
        compared = Observer.of(cluster, asked).run("compare")
        assert compared.returncode == 5
        assert f"node {absent}: not compared: it does not answer" in compared.stdout
        assert "only 2 of 3 members have a digest" in compared.stderr
