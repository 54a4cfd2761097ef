"""`/livez` and `/readyz` from the start of a node to its stop."""

from contextlib import ExitStack

import pytest
from tests.server.web.site import port_of, running_cluster
from tests.support.cluster import ProcessCluster
from tests.support.eventually import eventually

pytestmark = [pytest.mark.processes, pytest.mark.long]


def test_ready_only_with_a_majority(tmp_path):
    with running_cluster(tmp_path) as cluster:
        leader, followers = cluster.leader(), cluster.followers()
        port = port_of(cluster, leader)
        with cluster.paused(*followers):
            assert port.get("/readyz").status == 503  # although it may still think that it leads
            assert port.get("/livez").status == port.get("/metrics").status == 200
        port.wait_for("/readyz", "ready")


def test_not_ready_while_stopping(tmp_path):
    options = ("--command-timeout-s", "60")
    with running_cluster(tmp_path, nodes=1, serve_options=options) as cluster:
        port = port_of(cluster)
        with cluster.connect(1) as client:  # replies that it does not read keep the node running
            client.call("SET", "k", bytes(1_000_000))
            client.send(b"GET k\r\n" * 30)
            client.socket.recv(1)
            cluster.local.begin_stop(1)
            assert port.wait_for("/readyz", "not ready: the node is stopping").status == 503
            assert port.get("/livez").status == 200


def test_full_node_is_not_ready_and_takes_no_order(tmp_path):
    """Its error for a connection too many once passed for the permission to add a member."""
    options = ("--max-connections", "4")
    with running_cluster(tmp_path, nodes=1, serve_options=options) as cluster, ExitStack() as stack:
        port = port_of(cluster)

        def is_full():
            stack.enter_context(cluster.connect(1))
            return "a read was refused" in port.get("/readyz").text

        eventually(is_full, "the node is full")
        eventually(
            lambda: is_full() and "max number" in port.call("add", address=port.address).text,
            "an order is refused",
        )
        stack.close()
        port.wait_for("/readyz", "ready")


def test_alive_while_it_waits_for_its_cluster(tmp_path):
    with ProcessCluster(tmp_path, nodes=2) as cluster:
        cluster.local.add_http_ports()
        cluster.local.start_node(1)
        port = port_of(cluster)
        port.wait_for("/livez", "alive")
        assert port.wait_for("/readyz", "not ready: the node knows no leader").status == 503
        found = port.call("cluster").json()
        assert not found["serves"]
        assert any("2 of the 2 voters are needed" in line for line in found["findings"])
