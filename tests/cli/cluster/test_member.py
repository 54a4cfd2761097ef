"""`quorate member` on a real cluster."""

import json

import pytest
from tests.support import running
from tests.support.eventually import eventually
from tests.support.in_process import quorate
from tests.support.machines import Machines

from quorate.admin.errors import ExitStatus
from quorate.wire.announcement import LEVELS

pytestmark = [pytest.mark.processes, pytest.mark.long]

HEADINGS = ["id", "role", "client", "peer", "lacks", "silent", "data", "id"]
NO_SERVER = "127.0.0.1:1"


class Operator(Machines):
    """Runs its commands inside the test's process."""

    @staticmethod
    def quorate(*arguments):
        ended = quorate(*arguments)
        ended.stdout, ended.stderr = ended.stdout.decode(), ended.stderr.decode(errors="replace")
        return ended


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Two nodes that serve; each test leaves them running."""
    directory = tmp_path_factory.mktemp("machines")
    with Operator(directory) as machines:
        machines.found(2)
        yield machines


def rows_of(table):
    headings, *rows = (line.split() for line in table.splitlines())
    assert headings == HEADINGS
    return rows


def start_new_node(cluster, node):
    """Starts a node that waits to be added."""
    machine = cluster.new(node)
    machine.start(*(f"--join={other.client}" for other in cluster.running))
    cluster.wait_until_up(machine)
    return machine


# ---------------------------------------------------------------------- list


def test_list_as_a_table(cluster):
    rows = rows_of(cluster.member("list"))
    leader = cluster.leader(cluster.running)
    for machine, row in zip(cluster.running, rows, strict=True):
        role = "leader" if machine is leader else "voter"
        assert row[:4] == [str(machine.node), role, machine.client, machine.peer]
        assert row[-1] == machine.data_id[:8]
    one, two = rows
    assert {len(one), len(two)} == {5, 8}, "the leader has no lag and no silence of its own"


def test_list_as_json(cluster):
    members = json.loads(cluster.member("list", "--json"))
    leader = cluster.leader(cluster.running)
    for machine, member in zip(cluster.running, members, strict=True):
        if machine is not leader:
            assert member.pop("match_index") > 0
            assert member.pop("silent_ms") >= 0
            assert member.pop("is_in_touch") is True
            assert member.pop("answer_ms") >= 0
            assert member.pop("apply_lag_ms") >= 0
        assert {key: value for key, value in member.items() if value is not None} == {
            "id": machine.node,
            "votes": True,
            "is_promoting": False,
            "peer_address": machine.peer,
            "client_address": machine.client,
            "data_id": machine.data_id,
            "latest_level": LEVELS.highest,
            "is_far_behind": False,
        }


def test_a_timeout_without_a_leader(cluster):
    ended = cluster.quorate("member", "list", f"--servers={NO_SERVER}", "--timeout=0.2")
    assert (ended.returncode, ended.stdout) == (ExitStatus.FAILED, "")
    assert ended.stderr.startswith(f"quorate: error: no leader found at {NO_SERVER}: ")


# ---------------------------------------------------------------------- changes


def test_there_is_no_level_to_raise(cluster):
    assert (
        cluster.member("raise-level")
        == f"the cluster already has the latest level, {LEVELS.highest}"
    )


def test_all_changes_of_one_member(cluster):
    one, two = cluster.running
    new = start_new_node(cluster, 3)
    assert cluster.member("add", new.client, "--learner") == "node 3 is a learner"
    assert rows_of(cluster.member("list"))[2][1] == "learner"
    new.kill()
    new.lose_data()
    new.start(*(f"--join={other.client}" for other in (one, two)))
    cluster.wait_until_up(new)
    assert cluster.member("rejoin", new.client) == "node 3 is a learner again"
    assert cluster.member("rejoin", new.client) == "node 3 is a learner", "as before"
    refusal = cluster.member_fails("transfer", 3, status=ExitStatus.NOT_EXECUTED)
    assert refusal == "node 3 is no voter, so it cannot lead"
    assert cluster.member("promote", 3) == "node 3 is a voter"
    assert cluster.member("promote", 3) == "node 3 is a voter", "as before"
    assert cluster.member("add", new.client) == "node 3 is a voter", "as before"
    assert cluster.member("add", new.client, "--learner") == "node 3 is a voter", "it still votes"
    assert rows_of(cluster.member("list"))[2][1] in {"voter", "leader"}
    answer = cluster.member("transfer", 3, servers=[one])
    assert answer.startswith("node 3 leads term ")
    assert cluster.leader([one, two, new]) is new
    # A leader that is removed transfers its leadership first.
    assert cluster.member("remove", 3, servers=[one]).startswith("node 3 is no longer a member")
    assert cluster.members([one, two]) == {1: True, 2: True}
    refusal = cluster.member_fails("remove", 3, status=ExitStatus.NOT_EXECUTED, servers=[one])
    assert refusal == "there is no member 3: see `quorate member list`"
    new.stop()


def test_rejoin_of_a_new_node(cluster):
    new = start_new_node(cluster, 3)
    assert cluster.member("rejoin", new.client) == "node 3 is a voter"
    cluster.remove(new)


def test_a_node_with_data_is_refused(cluster):
    """Its cluster has the same id, and its log may look like the leader's."""
    others = cluster.running
    alone = cluster.new(4)
    alone.start("--initialize=c", f"--member=4={alone.peer},{alone.client}")
    cluster.leader([alone])
    try:
        for command in ("add", "rejoin"):
            refusal = cluster.member_fails(
                command, alone.client, status=ExitStatus.FAILED, servers=others
            )
            assert refusal.startswith(f"node 4 at {alone.client} already has data: ")
            assert refusal.endswith("start it with `--join` and an empty data directory")
    finally:
        alone.kill()
    assert cluster.members(others) == {1: True, 2: True}


def test_transfer_without_an_id(cluster):
    before = cluster.leader(cluster.running)
    (other,) = (machine for machine in cluster.running if machine is not before)
    assert cluster.member("transfer").startswith(f"node {other.node} leads term ")


def test_waiting_for_restarted_nodes(cluster):
    one, two = cluster.running
    new = start_new_node(cluster, 3)
    assert cluster.member("add", new.client) == "node 3 is a voter"

    logged = {}

    def succeeds_after_restart(of, *command):
        for machine in of:
            machine.kill()
            logged[machine.node] = len(machine.log)
            machine.start()
        # As a process, which takes about as long to start as the nodes do.
        return running.quorate("member", *command, f"--servers={one.client}").returncode == 0

    # On a busy machine a start may take longer than the commands wait.
    eventually(lambda: succeeds_after_restart([new], "transfer", 3), "node 3 leads")
    eventually(lambda: succeeds_after_restart([new, two], "remove", 3), "node 3 is removed")
    assert cluster.members([one, two]) == {1: True, 2: True}
    # The removal does not need node 3, which may not handle signals yet.
    eventually(lambda: "serves clients" in new.log[logged[3] :], "node 3 has started")
    new.stop()


def test_set_address(cluster):
    one, two = cluster.running
    taken = cluster.member_fails("set-address", 2, one.client, two.peer)
    assert taken == f"member 1 has the address {one.client}: each needs its own"
    assert (
        cluster.member_fails("set-address", 7, NO_SERVER, "127.0.0.1:2") == "there is no member 7"
    )
    text = f"node 2 is at {two.client} for clients and at {two.peer} for the other nodes"
    assert cluster.member("set-address", 2, two.client, two.peer) == text


@pytest.mark.parametrize(
    ("arguments", "status", "reason"),
    [
        (["promote", 7], ExitStatus.NOT_EXECUTED, "there is no learner 7"),
        (["prefer", 7], ExitStatus.NOT_EXECUTED, "there is no member 7"),
        (["transfer", 7], ExitStatus.NOT_EXECUTED, "node 7 is no voter, so it cannot lead"),
        *(
            (
                [command, NO_SERVER, "--timeout=0.3"],
                ExitStatus.FAILED,
                f"{NO_SERVER} did not answer: Connection refused: start the node there with",
            )
            for command in ("add", "rejoin")
        ),
    ],
)
def test_failures_take_one_line(cluster, arguments, status, reason):
    assert cluster.member_fails(*arguments, status=status).startswith(reason)


@pytest.mark.parametrize(
    ("arguments", "name"),
    [
        (["add", "nowhere"], "CLIENTHOST:PORT"),
        (["set-address", 1, NO_SERVER, "127.0.0.1:x"], "PEERHOST:PORT"),
        (["set-address", 1, "\udcff:1", "127.0.0.1:2"], "CLIENTHOST:PORT"),
        (["set-address", 1, "0.0.0.0:1", "127.0.0.1:2"], "CLIENTHOST:PORT"),
        (["remove", 0], "ID"),
    ],
)
def test_invalid_arguments(cluster, arguments, name):
    error = cluster.member_fails(*arguments, status=ExitStatus.USAGE)
    assert error.startswith(f"Invalid value for '{name}': ")


# ---------------------------------------------------------------------- prefer


def test_a_preference_is_shown_suspended_resumed_and_ended(cluster):
    def status():
        return cluster.quorate("status", f"--servers={cluster.running[0].client}").stdout

    node = cluster.leader(cluster.running).node
    assert cluster.member("prefer", node) == f"node {node} is preferred as the leader"
    assert f"Node {node} is preferred as the leader." in status()
    assert "other members are preferred" in cluster.run_member("transfer").stderr
    eventually(lambda: "min after a manual transfer" in status(), "it is suspended")
    cluster.member("prefer", node)
    assert "suspended" not in status()
    cluster.run_member("transfer", cluster.leader(cluster.running).node)  # it is to keep leading
    assert "min after a manual transfer" in status()
    assert cluster.member("prefer", "--none") == "no member is preferred"
    assert "preferred" not in status()
    assert "give either" in cluster.run_member("prefer").stderr
