"""`quorate serve --initialize` is safe at every start, so it can stand in a unit file."""

import re

import pytest
from tests.integration.findings.observer import Observer
from tests.support.eventually import HANG_S, eventually
from tests.support.soak import first_in_ci

from quorate.client.clerk.blocking import Clerk

pytestmark = pytest.mark.processes


def founding_options(founders, cluster_id="c"):
    members = [f"--member={m.node}={m.peer},{m.client}" for m in founders]
    return [f"--initialize={cluster_id}", *members]


def knows_data(machine):
    status = machine.status()
    return status is not None and all(member.data_id for member in status.members)


def refusal(machine, *options):
    """Starts a node that has to refuse; returns the last line of its log."""
    machine.start(*options)
    assert machine.wait() == 1
    line = machine.log.splitlines()[-1]
    assert line.startswith("quorate: error: ")
    return line


@pytest.mark.long
def test_the_first_command_restarts_nodes(machines):
    founders = machines.found(3)
    with Clerk(machines.servers) as clerk:
        clerk.put("k", "v", timeout=HANG_S)
    data_ids = [machine.data_id for machine in founders]
    for machine in founders:
        machine.stop()
    for machine in founders:
        machine.start(*founding_options(founders))
    machines.wait_until_serving(founders)
    with Clerk(machines.servers) as clerk:
        assert clerk.get("k", timeout=HANG_S) == b"v"
    assert [machine.data_id for machine in founders] == data_ids


@pytest.mark.long
def test_a_directory_of_another_node(machines):
    (machine,) = machines.found(1)
    machine.stop()
    assert "is the data directory of a node of cluster c, not of d: correct --initialize" in (
        refusal(machine, *founding_options([machine], "d"))
    )
    other = machines.new(2)
    other.data_dir = machine.data_dir
    assert "is the data directory of node 1, not of node 2" in refusal(
        other, *founding_options([other])
    )


@pytest.mark.long
@pytest.mark.parametrize("pattern", ["data", "data/*", "data/identity.json*"])
def test_an_interrupted_first_start(machines, pattern):
    machine = machines.new(1)
    options = founding_options([machine])
    machine.start(*options)
    eventually(lambda: [*machine.directory.glob(pattern)], f"{pattern} is there")
    machine.kill()
    machine.start(*options)
    machines.wait_until_serving([machine])


@pytest.mark.long
@pytest.mark.parametrize(("nodes", "lost"), first_in_ci((3, 2), (3, 1), (5, 1), (5, 3)))
def test_lost_disks_begin_no_new_cluster(machines, nodes, lost):
    """Even if the nodes without data are a majority."""
    founders = machines.found(nodes)
    with Clerk(machines.servers) as clerk:
        clerk.put("k", "v", timeout=HANG_S)
    eventually(lambda: all(map(knows_data, founders)), "all know the data of all")
    victims, survivors = founders[:lost], founders[lost:]
    for machine in victims:
        machine.kill()
        machine.lose_data()
    for machine in victims:
        line = refusal(machine, *founding_options(founders))
        assert "cluster c exists already" in line
        assert "--join 127.0.0.1:" in line
        assert f"`quorate member rejoin {machine.client} --servers " in line
        assert not machine.data_dir.exists()
    if lost > 1:
        return
    (machine,) = victims
    # The advice in that line works, and afterwards the usual command too.
    advice = re.search(r"`(--join .*?)`", refusal(machine, *founding_options(founders)))
    assert advice is not None
    machine.start(*advice[1].split())
    machines.wait_until_up(machine)
    assert machines.member("rejoin", machine.client, servers=survivors) == "node 1 is a voter again"
    machine.stop()
    machine.start(*founding_options(founders))
    machines.wait_until_serving(founders)
    with Clerk(machine.client) as clerk:
        assert clerk.get("k", timeout=HANG_S) == b"v"


@pytest.mark.long
@pytest.mark.parametrize(("nodes", "lost"), first_in_ci((3, 2), (5, 3)))
def test_a_majority_without_its_disks(machines, nodes, lost):
    """The nodes without data start first, when they cannot ask any other node."""
    founders = machines.found(nodes)
    with Clerk(machines.servers) as clerk:
        clerk.put("k", "v", timeout=HANG_S)
    eventually(lambda: all(map(knows_data, founders)), "all know the data of all")
    for machine in founders:
        machine.kill()
    victims, survivors = founders[:lost], founders[lost:]
    for machine in victims:
        machine.lose_data()
        machine.start(*founding_options(founders))
    eventually(lambda: all(m.data_dir.exists() for m in victims), "they begin a new cluster")
    for machine in survivors:
        machine.start(*founding_options(founders))
    for machine in survivors:
        machines.wait_until_up(machine)
    for machine in victims:
        assert machine.wait() == 1
        line = machine.log.splitlines()[-1]
        assert line.startswith("quorate: error: cluster c exists already")
        assert f"`quorate member rejoin {machine.client} --servers " in line
    for machine in survivors:
        assert machine.is_running


@pytest.mark.long
def test_a_late_founding_member(machines):
    early = [machines.new(node) for node in (1, 2)]
    late = machines.new(3)
    for machine in early:
        machine.start(*founding_options([*early, late]))
    waits = f"waits for {late.client}: a cluster starts only when all its members are up"
    eventually(lambda: any(waits in machine.log for machine in early), "they say for whom")
    assert not any(machine.status().last_index for machine in early)
    late.start(*founding_options([*early, late]))
    machines.wait_until_serving([*early, late])


@pytest.mark.long
@pytest.mark.parametrize("options", [(), ("--rejoin",)])
def test_a_sole_founder_finds_the_cluster_that_has_grown(machines, options):
    """After losing its disk, it served an empty cluster beside the members that it had added."""
    (first,) = machines.found(1)
    added = [machines.new(node) for node in (2, 3)]
    for machine in added:
        machine.start(f"--join={first.client}")
        machines.wait_until_up(machine)
        machines.member("add", machine.client, servers=[first])
    with Clerk(first.client) as clerk:
        clerk.put("k", "v", timeout=HANG_S)
    first.kill()
    first.lose_data()
    if not options:
        assert "cluster c exists already" in refusal(first, *founding_options([first]))
        return
    first.start(*founding_options([first]), *options)
    eventually(lambda: "node 1 is a voter" in first.log, "it has rejoined")
    with Clerk(first.client) as clerk:
        assert clerk.get("k", timeout=HANG_S) == b"v"


@pytest.mark.soak
def test_a_cluster_that_is_founded_twice(machines):
    """Nodes 1 and 2 lose their disks, and node 3 starts without its own. The logs were spliced."""
    *victims, survivor = founders = machines.found(3)
    with Clerk(survivor.client) as clerk:
        clerk.put("k", "first", timeout=HANG_S)
    (first,) = {machine.status().cluster_identity for machine in founders}
    for machine in founders:
        machine.kill()
    unmounted = survivor.data_dir.rename(survivor.directory / "unmounted")
    for machine in victims:
        machine.lose_data()
    for machine in founders:
        machine.start(*founding_options(founders))
    machines.wait_until_serving(founders)
    survivor.kill()
    survivor.lose_data()
    unmounted.rename(survivor.data_dir)
    (second,) = {machine.status().cluster_identity for machine in victims}
    assert len({"", first, second}) == 3

    survivor.start(*founding_options(founders))
    observer = Observer(victims[0].client, lambda: victims[0].log)
    explained = observer.sees("member-refused")
    for text in ("founded twice", first, second):
        assert text in explained
        assert text in survivor.log
    assert (survivor.status().leader, survivor.status().cluster_identity) == (None, first)

    survivor.kill()
    survivor.lose_data()
    survivor.start(f"--join={victims[0].client}")
    machines.wait_until_up(survivor)
    machines.member("rejoin", survivor.client, servers=victims)
    assert survivor.status().cluster_identity == second
    observer.sees_end("member-refused")


@pytest.mark.long
def test_no_cluster_begins_beside_a_recovered_one(machines):
    """Nodes 2 and 3 came back empty, and took node 1 for a member without data."""
    survivor, *victims = founders = machines.found(3)
    lost = survivor.status().cluster_identity
    for machine in founders:
        machine.kill()
    addresses = (f"--client={survivor.client}", f"--peer={survivor.peer}")
    own = ("--id=1", f"--data-dir={survivor.data_dir}", *addresses)
    ended = machines.quorate("recover", *own, "--cluster-id=recovered", "--force-new-cluster")
    assert ended.returncode == 0, ended.stderr
    survivor.start()
    assert machines.wait_until_up(survivor).cluster_identity not in ("", lost)
    for machine, options in zip(victims, ((), ("--rejoin",)), strict=True):
        machine.lose_data()
        line = refusal(machine, *founding_options(founders), *options)
        assert f"its member at {survivor.client} has the data of cluster recovered" in line
