"""The identity of clusters in which nodes of an earlier release take part."""

import pytest
import redis
from tests.integration.test_start_command import founding_options
from tests.support.eventually import eventually
from tests.support.steady import STEADY_QUORATE

from quorate.wire.announcement import LEVELS

pytestmark = [pytest.mark.processes, pytest.mark.long]


def identities(nodes):
    return {node.status().cluster_identity for node in nodes}


def test_a_mixed_founding_gets_its_identity_with_the_raise(machines, release_of_level_6):
    def prepare(machine):
        machine.program = release_of_level_6 if machine.node == 1 else STEADY_QUORATE

    nodes = machines.found(3, prepare=prepare)
    with redis.Redis(port=nodes[1].port) as client:
        client.set("k", "v")
    assert identities(nodes) == {""}
    for node in nodes:
        node.stop()
        node.program = STEADY_QUORATE
        node.start()
    machines.wait_until_serving(nodes)
    leader = machines.leader(nodes)
    eventually(
        lambda: {m.latest_level for m in leader.status().members} == {LEVELS.offered},
        "all are heard",
    )
    absent = next(node for node in nodes if node is not leader)  # it learns it from a hello
    absent.kill()
    machines.member("raise-level", servers=[leader])
    absent.start()
    machines.wait_until_serving(nodes)
    eventually(lambda: "" not in identities(nodes), "all have an identity")
    (identity,) = identities(nodes)

    assert machines.quorate("snapshot", f"--servers={nodes[0].client}").returncode == 0
    for node in nodes:
        node.kill()
    nodes[0].start()
    assert machines.wait_until_up(nodes[0]).cluster_identity == identity


def test_data_of_an_earlier_release_stays_out_of_a_new_founding(machines, release_of_level_6):
    machines.program = release_of_level_6
    *victims, survivor = nodes = machines.found(3)
    for node in nodes:
        node.kill()
        node.program = STEADY_QUORATE
    unmounted = survivor.data_dir.rename(survivor.directory / "unmounted")
    for node in victims:
        node.lose_data()
    for node in nodes:
        node.start(*founding_options(nodes))
    machines.wait_until_serving(nodes)
    survivor.kill()
    survivor.lose_data()
    unmounted.rename(survivor.data_dir)
    survivor.start()
    eventually(lambda: "founded twice" in survivor.log, "it is refused")
    assert (survivor.status().leader, survivor.status().cluster_identity) == (None, "")
