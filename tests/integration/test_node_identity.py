"""Real nodes that have lost their data, were copied, removed or moved, or are of other clusters."""

import shutil
import signal

import pytest
from tests.support.eventually import HANG_S, eventually
from tests.support.machines import Machines
from tests.support.soak import first_in_ci

from quorate.client.clerk.blocking import Clerk

pytestmark = pytest.mark.processes


def wait_for_log(machine, *texts):
    """Waits until the node has logged one line with all of these texts."""

    def is_there():
        return any(all(text in line for text in texts) for line in machine.log.splitlines())

    eventually(is_there, f"node {machine.node} logs {texts}")


def serves(machine, key):
    """Checks that a client which knows only this node is served."""
    with Clerk(machine.client) as clerk:
        length = clerk.append(key, "x", timeout=HANG_S)
        assert clerk.get(key, timeout=HANG_S) == b"x" * length


@pytest.mark.long
def test_a_wiped_node_is_refused_until_it_rejoins(machines):
    one, two, three = machines.found(3)
    serves(one, "k")
    lost = three.data_id
    three.kill()
    three.lose_data()
    three.start(f"--join={one.client}", f"--join={two.client}")
    wait_for_log(
        three, "already has a member 3, with other data", f"quorate member rejoin {three.client}"
    )
    wait_for_log(three, "node 3 has lost its data", f"{lost!r}", "`quorate member rejoin` it")
    for other in (one, two):
        wait_for_log(other, "node 3 has lost its data", f"{lost!r}", "`quorate member rejoin` it")
    status = machines.wait_until_up(three)
    assert (status.leader, status.members) == (None, ())
    # `add` does not replace the member that has lost its data.
    refusal = machines.member_fails("add", three.client)
    assert "let it in with `quorate member rejoin`" in refusal
    assert machines.member("rejoin", three.client) == "node 3 is a voter again"
    assert three.data_id != lost
    assert machines.wait_until_following(three).leader is not None
    one.kill()
    serves(three, "k")


@pytest.mark.soak
def test_a_voter_that_missed_a_rejoin(machines):
    """After a restart, node 4 learns from node 5 that it has rejoined, before any new commit.

    Node 3 cannot lead, because it lacks the last write.
    """
    one, two, three, four, five = machines.found(5)
    four.stop()
    five.stop()
    five.lose_data()
    five.start(f"--join={one.client}")
    machines.wait_until_up(five)
    machines.member("rejoin", five.client, servers=[one, two, three])
    three.stop()
    with Clerk([one.client, two.client]) as clerk:
        clerk.put("k", "v")
    for machine in (one, two, five):
        machine.kill()
    for machine in (three, four, five):
        machine.start()
    with Clerk([three.client, four.client, five.client]) as clerk:
        assert clerk.get("k", timeout=HANG_S) == b"v"


@pytest.mark.soak
@pytest.mark.real_timeouts
def test_replacing_a_machine_that_hangs(machines):
    """To the other nodes it looks like a power failure; their connections to it are still open."""
    one, two, three = machines.found(3)
    if machines.leader([one, two, three]) is three:
        machines.member("transfer", "1")
    three.signal(signal.SIGSTOP)
    new = machines.new(3)
    new.start(f"--join={one.client}")
    machines.wait_until_up(new)
    assert machines.member("rejoin", new.client, servers=[one, two]) == "node 3 is a voter again"
    serves(new, "k")


def explain_outage(without, asked):
    """Waits until `quorate explain` reports that a dead node is missed; returns what it prints."""
    servers = ",".join(machine.client for machine in asked)

    def is_missed():
        ended = Machines.quorate("explain", f"--servers={servers}")
        text = f"voter {without.node} at {without.client} cannot be reached"
        return ended.stdout if ended.returncode == 1 and text in ended.stdout else None

    return eventually(is_missed, f"node {without.node} is missed")


@pytest.mark.soak
def test_explain_with_a_wiped_node(machines):
    one, two, three = machines.found(3)
    serves(one, "k")
    two.kill()
    three.kill()
    three.lose_data()
    three.start(f"--join={one.client}")
    machines.wait_until_up(three)
    wait_for_log(one, "node 3 has lost its data")
    text = explain_outage(two, [one, two, three])
    assert "2 of the 3 voters are needed, but only 1 can be reached from this machine" in text
    assert f"node 3 at {three.client} has lost its data and does not count" in text
    assert "`quorate recover`" in text
    advice = [line for line in text.splitlines() if "[member-refused]" not in line]  # a quotation
    assert "rejoin" not in "".join(advice)


@pytest.mark.soak
def test_a_new_node_with_a_taken_number(machines):
    one, two, three = machines.found(3)
    serves(three, "k")
    newcomer = machines.new(3)
    while newcomer.client < three.client:  # so that the new node is asked last
        newcomer.move()
    newcomer.start(f"--join={one.client}")
    machines.wait_until_up(newcomer)
    one.kill()
    two.kill()
    text = explain_outage(one, [three, newcomer])
    assert f"voter 2 at {two.client} cannot be reached" in text
    assert "lost its data" not in text


@pytest.mark.soak
def test_a_wrong_id_replaces_no_running_member(machines):
    one, _two, three = machines.found(3)
    serves(one, "k")
    mistyped = machines.new(3)
    mistyped.start(f"--join={one.client}")
    wait_for_log(mistyped, "already has a member 3, with other data", "another --id")
    machines.wait_until_up(mistyped)
    refusal = machines.member_fails("rejoin", mistyped.client, status=1)
    assert refusal == (
        f"member 3 is running at {three.client} with other data. To replace it, stop it first, or "
        f"use --force. If the id is wrong, start the node at {mistyped.client} with another --id "
        "and an empty data directory"
    )
    assert {member.id: member.data_id for member in one.status().members}[3] == three.data_id
    # With --force it is replaced although it is running.
    assert machines.member("rejoin", mistyped.client, "--force") == "node 3 is a voter again"
    assert {member.id: member.data_id for member in one.status().members}[3] == mistyped.data_id


@pytest.mark.long
def test_a_wrong_id_replaces_no_leader(machines):
    (one,) = machines.found(1)
    mistyped = machines.new(1)
    mistyped.start(f"--join={one.client}")
    machines.wait_until_up(mistyped)
    refusal = machines.member_fails("rejoin", mistyped.client, status=1, servers=[one])
    assert refusal.startswith(f"member 1 is running at {one.client} with other data. ")


@pytest.mark.long
def test_a_former_cluster_of_the_same_id(machines):
    """Its log may have the same indices and terms as the leader's, but other entries."""
    (one,) = machines.found(1)
    joined = machines.new(2)
    machines.join(joined)
    one.kill()
    joined.kill()
    one.lose_data()
    one.start("--initialize=c", f"--member=1={one.peer},{one.client}")
    machines.wait_until_serving([one])
    joined.start(f"--join={one.client}")
    machines.wait_until_up(joined)
    refusal = machines.member_fails("add", joined.client, status=1, servers=[one])
    assert refusal.startswith(f"node 2 at {joined.client} already has data: ")
    assert machines.members([one]) == {1: True}


@pytest.mark.long
@pytest.mark.parametrize("is_in_use", first_in_ci(False, True))
def test_a_copied_directory_is_refused(machines, *, is_in_use):
    one, two, three = machines.found(3)
    copy = machines.new(3)
    if is_in_use:
        serves(three, "k")
        shutil.copytree(three.data_dir, copy.data_dir)
    else:
        three.stop()
        shutil.copytree(three.data_dir, copy.data_dir)
        three.start()
        machines.wait_until_following(three)
    copy.start()
    for machine in (copy, one, two):
        wait_for_log(machine, "another process says that it is node 3", "on a copy of its data")
    one.kill()
    serves(three, "k")


def ends_as_outdated(machine):
    """Checks that the node ends by itself, and that its last line says why and what to do."""
    assert machine.wait() == 1
    last = machine.log.splitlines()[-1]
    assert last.startswith(f"quorate: error: {machine.data_dir}")
    assert f"is a copy or a backup of the data directory of node {machine.node}" in last
    assert "`quorate serve --join`" in last
    assert "`quorate member rejoin`" in last


@pytest.mark.long
@pytest.mark.parametrize("nodes", first_in_ci(3, 5))
def test_an_outdated_backup_is_refused(machines, tmp_path, nodes):
    one, *_, last = machines.found(nodes)
    last.stop()
    shutil.copytree(last.data_dir, tmp_path / "backup")
    last.start()
    machines.wait_until_following(last)
    serves(last, "k")
    last.kill()
    last.lose_data()
    shutil.copytree(tmp_path / "backup", last.data_dir)
    last.start()
    ends_as_outdated(last)
    wait_for_log(one, f"another process says that it is node {nodes}", "on a backup", "rejoin")
    # Another start changes nothing, although the directory counts each start.
    last.start()
    ends_as_outdated(last)
    last.lose_data()
    last.start(f"--join={one.client}")
    machines.wait_until_up(last)
    assert machines.member("rejoin", last.client) == f"node {nodes} is a voter again"
    serves(last, "k")


@pytest.mark.soak
def test_a_copy_of_a_running_node_is_refused(machines, tmp_path):
    """The copy has counted all starts, but lacks entries that the node has acknowledged."""
    one, two, three = machines.found(3)
    if machines.leader([one, two, three]) is three:
        machines.member("transfer", "1")
    shutil.copytree(three.data_dir, tmp_path / "backup")
    serves(three, "k")
    leader = machines.leader([one, two, three])
    written = eventually(leader.status, "the leader answers").commit_index
    eventually(
        lambda: (status := leader.status()) and status.members[2].match_index >= written,
        "node 3 has acknowledged the write",
    )
    three.kill()
    three.lose_data()
    shutil.copytree(tmp_path / "backup", three.data_dir)
    three.start()
    ends_as_outdated(three)


@pytest.mark.long
def test_a_complete_backup_is_accepted(machines, tmp_path):
    _, _, three = machines.found(3)
    serves(three, "k")
    three.stop()
    shutil.copytree(three.data_dir, tmp_path / "backup")
    three.lose_data()
    shutil.copytree(tmp_path / "backup", three.data_dir)
    three.start()
    machines.wait_until_following(three)
    serves(three, "k")


@pytest.mark.long
def test_a_removed_node_never_comes_back(machines):
    one, two, three = machines.found(3)
    answer = machines.member("remove", 3)
    assert answer == "node 3 is no longer a member: stop it if it is running"
    wait_for_log(three, "node 3 was removed from the cluster: stop it")
    three.stop()
    three.start()
    for machine in (three, one, two):
        wait_for_log(
            machine, "refuse", "node 3 was removed from the cluster", "`quorate member add`"
        )
    machines.wait_until_up(three)
    assert "was removed from the cluster" in machines.member_fails("add", three.client, status=1)
    assert machines.members([one, two]) == {1: True, 2: True}
    three.stop()
    three.lose_data()
    machines.join(three)
    one.kill()
    serves(three, "k")


@pytest.mark.long
def test_a_node_that_moves(machines):
    one, two, three = machines.found(3)
    three.stop()
    three.move()
    three.start()
    wait_for_log(three, "tell them with `quorate member set-address 3 ")
    machines.wait_until_following(three)
    answer = machines.member("set-address", 3, three.client, three.peer)
    assert answer == (
        f"node 3 is at {three.client} for clients and at {three.peer} for the other nodes"
    )
    # A node that starts now connects to the new address; both are needed for a majority.
    one.kill()
    two.stop()
    two.start()
    machines.wait_until_following(two)
    serves(two, "k")
    assert three.log.count("tell them with") == 1


@pytest.mark.soak
def test_a_removal_needs_a_majority(machines):
    one, two, three = machines.found(3)
    leader = machines.leader([one, two, three])
    dead, other = (machine for machine in (one, two, three) if machine is not leader)
    dead.kill()

    def is_silent():
        status = leader.status()
        assert status is not None
        return any(m.id == dead.node and (m.silent_ms or 0) > 500 for m in status.members)

    eventually(is_silent, "the leader misses the dead node")
    refusal = machines.member_fails("remove", other.node)
    assert f"{dead.node} cannot be reached: nothing could be written any more" in refusal
    assert "--force" in refusal
    assert machines.members([leader, other]) == dict.fromkeys((1, 2, 3), True)
    # The dead node can be removed.
    assert machines.member("remove", dead.node).startswith(
        f"node {dead.node} is no longer a member"
    )
    serves(other, "k")


@pytest.mark.long
def test_a_node_of_another_cluster(machines):
    (one,) = machines.found(1)
    foreign, unused = machines.new(7), machines.new(8)
    foreign.start(
        "--initialize=d",
        f"--member=7={foreign.peer},{foreign.client}",
        f"--member=1={one.peer},{unused.client}",  # an answer there would end the start
    )
    for machine in (one, foreign):
        wait_for_log(machine, "node 7 belongs to cluster 'd' and node 1 to cluster 'c'")
    refusal = machines.member_fails("add", foreign.client, status=1, servers=[one])
    assert refusal == (
        f"node 7 at {foreign.client} belongs to cluster d, not to c: start it with `--join` and an "
        "empty data directory"
    )
    ended = machines.run_member("add", unused.client, "--timeout=2", servers=[one])
    *_, refusal = ended.stderr.splitlines()
    assert f"{unused.client} did not answer" in refusal
    assert "start the node there with `quorate serve --join`" in refusal
    assert (ended.returncode, ended.stdout) == (1, "")


@pytest.mark.soak
def test_all_nodes_have_moved(machines):
    founders = machines.found(3)
    serves(founders[0], "k")
    for machine in founders:
        machine.stop()
        machine.move()
    found_at = [f"--member={m.node}={m.peer},{m.client}" for m in founders]
    for machine in founders:
        machine.start(*found_at)
    serves(founders[0], "k")
    for machine in founders:
        machines.member("set-address", machine.node, machine.client, machine.peer)
    (status, *_) = machines.statuses(founders)
    assert {known.client_address for known in status.members} == {m.client for m in founders}
