"""13. openziti/fabric#576, apple/foundationdb#5375: a node started with another cluster's data.

Nodes recognized each other as members by address or number alone. So a node with the data of
another cluster was accepted: "It assumes that indices that it already has are the same", and from
then on the nodes had different data (on hashicorp/raft). Or the node deleted its data, which the
new cluster had no use for (FoundationDB).

Here the data directory holds the id of its cluster, and nodes exchange it before anything else.
Nodes of different clusters refuse each other, and both log the reason. Such a node counts for no
majority and changes nothing, not even its own data; with its former data it is a member again.
"""

import pytest
from tests.integration.test_node_identity import serves, wait_for_log
from tests.support.cluster import Connection

from quorate.protocol.replies import ErrorReply
from quorate.runtime.net.local_ports import LOOPBACK

pytestmark = pytest.mark.processes


def is_unavailable(machine):
    with Connection((LOOPBACK, machine.port)) as connection:
        reply = connection.call("GET", "k")
    return isinstance(reply, ErrorReply) and reply.code == "UNAVAILABLE"


@pytest.mark.soak  # CI has `test_a_node_of_another_cluster` in tests/integration
def test_node_with_foreign_data_is_refused(machines):
    founders = machines.found(3, cluster_id="wrong", options=["--command-timeout-s=0.5"])
    one, two, three = founders
    serves(three, "k")
    for machine in founders:
        machine.stop()
        machine.data_dir.rename(machine.directory / "wrong")
    members = [f"--member={m.node}={m.peer},{m.client}" for m in founders]
    for machine in founders:
        machine.start("--initialize=right", "--command-timeout-s=0.5", *members)
    machines.wait_until_following(three)
    serves(three, "k")
    three.stop()
    right_data = three.data_dir.rename(three.directory / "right")
    (three.directory / "wrong").rename(three.data_dir)
    three.start("--command-timeout-s=0.5")
    for machine in founders:
        wait_for_log(machine, "belongs to cluster", "'wrong'", "'right'")
    serves(one, "k")
    assert is_unavailable(three), "it has no majority"
    # Neither side counts the other for its majority.
    two.stop()
    assert is_unavailable(one)
    assert is_unavailable(three)
    # With its former data it is a member again, and makes a majority.
    three.stop()
    three.data_dir.rename(three.directory / "wrong")
    right_data.rename(three.data_dir)
    three.start()
    machines.wait_until_following(three)
    serves(three, "k")
