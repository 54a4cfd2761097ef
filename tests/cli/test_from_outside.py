"""Commands on a machine that reaches only a part of the cluster."""

import json

import pytest
from tests.integration.findings.observer import lines_of
from tests.support.eventually import eventually
from tests.support.soak import first_in_ci

pytestmark = pytest.mark.machines


@pytest.fixture(params=first_in_ci(3, 5))
def network(new_network, request):
    """A cluster led by node 2, and one more host for the operator, which reaches only node 1."""
    network = new_network(request.param + 1)
    *nodes, operator = network.hosts
    network.found(len(nodes))
    moved = nodes[0].quorate("member", "transfer", 2, f"--servers={nodes[0].client}")
    assert moved.returncode == 0, moved
    network.cut(operator, *nodes[1:])
    return network


def explain(network, *options):
    return network.hosts[-1].quorate("explain", f"--servers={network.hosts[0].client}", *options)


def test_the_leader_is_out_of_reach(network):
    explained = explain(network)
    assert (explained.returncode, explained.stderr) == (0, "")
    first, *others = lines_of(explained)
    assert first.startswith("node 2 leads term ")
    for host, line in zip(network.hosts[1:-1], others, strict=True):
        assert line.startswith(f"this machine cannot reach node {host.number}: {host.client} d")


def test_commands_are_forwarded(network):
    one, *others, operator = network.hosts
    servers = f"--servers={one.client}"
    listed = operator.quorate("member", "list", servers)
    assert [line.split()[:2] for line in listed.stdout.splitlines()[1:]] == [
        [str(host.number), "leader" if host.number == 2 else "voter"] for host in (one, *others)
    ]
    removed = operator.quorate("member", "remove", 3, servers)
    assert removed.stdout == "node 3 is no longer a member: stop it if it is running\n"
    moved = operator.quorate("member", "transfer", 1, servers)
    assert moved.stdout.startswith("node 1 leads term ")
    shown = operator.quorate("status", f"--servers={one.client},{others[0].client}", "--json")
    by_id = {node["id"]: node for node in json.loads(shown.stdout)}
    assert (by_id[1]["role"], by_id[1]["reachable"]) == ("leader", True)
    assert (by_id[2]["role"], by_id[2]["reachable"]) == ("follower", False)


def test_no_node_is_in_reach(network):
    one, *_, operator = network.hosts
    network.cut(operator, one)
    explained = explain(network, "--timeout=0.5")
    assert explained.returncode == 1
    assert explained.stdout.splitlines() == [
        "none of these nodes answers: start them, check the network, or correct --servers",
        f"  {one.client} did not answer within 0.5 s",
        "a node that is running but does not answer may be waiting for a disk that hangs",
    ]
    assert "the cluster does not serve, as far as this machine can tell" in explained.stderr


def test_recover_is_advised_after_a_real_loss(new_network):
    network = new_network(4)
    _, *others, operator = network.hosts
    _, *processes = network.found(3)
    network.cut(operator, *others)
    for process in processes:
        process.kill()
        process.wait()
    explained = eventually_without(network, "2 of the 3 voters are needed")
    assert f"voter 2 at {others[0].client} cannot be reached: start it, or check" in explained
    assert "if a majority of the voters is lost for ever, `quorate recover`" in explained


@pytest.mark.parametrize("nodes", first_in_ci(3, 5))
@pytest.mark.real_timeouts
def test_the_majority_is_behind_a_cut(new_network, nodes):
    """The operator reaches only a minority, while the others serve."""
    network = new_network(nodes + 1)
    one, *others, operator = network.hosts
    network.found(nodes)
    network.cut(operator, *others)
    network.cut(one, *others)
    explained = eventually_without(network, "`quorate explain` on their machines")
    assert explained.startswith("no leader is known to node 1\n")
    assert f"voter 2 at {others[0].client} cannot be reached: start it, or check" in explained
    assert "recover" not in explained
    servers = f"--servers={others[0].client}"
    assert others[0].quorate("explain", servers, "--timeout=0.5").returncode == 0


def eventually_without(network, text):
    """Waits until `explain` reports an outage, with this text; returns what it prints."""

    def outage():
        explained = explain(network, "--timeout=0.5")
        has_ended = explained.returncode == 1 and "leads term" not in explained.stdout
        return explained.stdout if has_ended and text in explained.stdout else None

    return eventually(outage, text)


def test_a_node_that_others_cannot_find(new_network):
    """Debian's /etc/hosts leads a machine's own name to 127.0.1.1."""
    one, two, three = new_network(3).hosts
    names = one.hosts_file.read_text()
    one.hosts_file.write_text(names.replace(f"{one.address} m1", "127.0.1.1 m1"))
    members = [f"--member={n}=m{n}:18501,m{n}:18401" for n in (1, 2, 3)]
    for host in (one, two, three):
        host.serve("--initialize=c", *members)
    assert two.quorate("put", "--servers=m2:18401", "--timeout=100", "k", "v").returncode == 0

    def told(host, text):
        return text in host.quorate("explain", "--servers=m2:18401").stdout

    refused = "m1:18501: Connection refused, though node 1 is connected to this node: it listens"
    eventually(lambda: told(three, refused), "what node 2 or 3 says")
    eventually(lambda: told(one, "it listens only on 127.0.1.1:18501"), "what node 1 says")
