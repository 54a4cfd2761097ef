"""`quorate member heal`, and what else meets a quarantined node or its directory."""

import subprocess
import sys

import pytest
from tests.integration.load import AppendLoad, Ledger
from tests.support.cluster import Connection
from tests.support.eventually import HANG_S, eventually

from quorate.client.clerk.blocking import Clerk
from quorate.protocol.status import Quarantine
from quorate.runtime.files.disk import DirectoryDisk
from quorate.storage.quarantine import save_quarantine

pytestmark = [pytest.mark.processes, pytest.mark.long]

CAUSE = "its contents differ"


def mark(machine):
    """Stops a node, and leaves its directory as a quarantine does."""
    machine.stop()
    with DirectoryDisk(machine.data_dir) as disk:
        save_quarantine(disk, Quarantine(CAUSE))


def quarantine(machines, machine, *options):
    mark(machine)
    machine.start(*options)
    machines.wait_until_following(machine)


def call(machine, *words):
    with Connection(("127.0.0.1", machine.port)) as connection:
        return connection.call(*words)


def test_one_command_heals_a_node_under_load(machines):
    sick, second, third = machines.found(3)
    quarantine(machines, sick)
    before = sick.status()
    assert "is not quarantined" in machines.member_fails("heal", second.node)
    assert "cannot lead" in machines.member_fails("transfer", sick.node)
    assert "there is no member 7" in machines.member_fails("heal", 7)
    assert call(sick, "QUORATE.MEMBER", "HEAL", before.data_id).code == "TRYAGAIN"

    third.kill()
    leader = machines.leader([sick, second])
    eventually(lambda: not leader.status().members[2].is_in_touch, "the leader misses a voter")
    assert "nothing was changed" in machines.member_fails("heal", sick.node, "--timeout=2")
    third.start()

    ledger = Ledger()
    with AppendLoad(machines.servers, ledger, "k") as load:
        eventually(lambda: load.done > 50, "clients write")
        healed = machines.run_member("heal", sick.node, servers=[second])
    assert healed.returncode == 0, healed.stderr
    assert healed.stdout.startswith("node 1 is a voter again")
    after = sick.status()
    assert (after.pid, after.quarantine, after.obstacle) == (before.pid, None, "")
    assert after.data_id != before.data_id
    ledger.check([value for value in call(sick, "MGET", *load.keys) if value is not None])
    assert "does not have the data" in call(sick, "QUORATE.MEMBER", "HEAL", before.data_id).text

    exported = machines.quorate("export", "--from", sick.data_dir / "old-1", "-")
    assert exported.returncode == 0, exported.stderr
    assert f"may be wrong: the node was quarantined, because {CAUSE}" in exported.stderr


def test_healing_goes_on_after_an_interruption(machines):
    sick, *others = machines.found(3)
    assert call(sick, "SET", "k", "v") == b"OK"
    quarantine(machines, sick)
    machines.member("remove", sick.node)
    assert "add its client address" in machines.member_fails("heal", sick.node, servers=others)

    # The node has crashed after it has moved one of its files.
    sick.kill()
    (sick.data_dir / "old.moving").mkdir()
    (sick.data_dir / "identity.json").rename(sick.data_dir / "old.moving/identity.json")
    sick.start()
    machines.wait_until_up(sick)
    assert machines.member("heal", sick.node).startswith("node 1 is a voter again")
    assert call(sick, "GET", "k") == b"v"

    leader = machines.leader(machines.running)
    forced = machines.run_member("heal", leader.node, "--force")
    assert forced.returncode == 0, forced.stderr
    assert call(leader, "GET", "k") == b"v"


def test_a_learner_stays_one_after_an_interruption(machines):
    (voter,), learner = machines.found(1), machines.new(2)
    learner.start(f"--join={voter.client}")
    machines.wait_until_up(learner)
    machines.member("add", learner.client, "--learner", servers=[voter])
    quarantine(machines, learner)
    healed = machines.run_member("heal", learner.node)
    assert healed.stdout.startswith("node 2 is a learner again")
    assert healed.stderr.endswith(" --learner\n")
    quarantine(machines, learner)
    machines.member("remove", learner.node)
    assert machines.member("heal", learner.node, "--learner").startswith("node 2 is a learner")


def test_recover_warns_and_makes_a_cluster_that_serves(machines):
    (sick,) = machines.found(1)
    assert call(sick, "SET", "k", "v") == b"OK"
    mark(sick)
    recovered = machines.quorate(
        *("recover", "--force-new-cluster", f"--data-dir={sick.data_dir}", "--id=1"),
        *("--cluster-id=new", f"--client={sick.client}", f"--peer={sick.peer}"),
    )
    assert recovered.returncode == 0
    assert "was quarantined" in recovered.stderr
    sick.start()
    with Clerk([sick.client]) as clerk:
        assert clerk.get("k", timeout=HANG_S) == b"v"


_PROGRAM = """
import sys, quorate
from quorate import Clerk
servers = sys.argv[1:]
with Clerk(servers) as clerk:
    clerk.append("k", "c")
    clerk.get("k")
if hasattr(quorate, "Redis"):
    with quorate.Redis.from_url("redis://" + ",".join(servers)) as store:
        store.get("k")
        store.append("k", "r")
"""


def test_own_clients_go_to_another_node(machines):
    sick, other, _ = machines.found(3)
    quarantine(machines, sick, "--shed-with-loading")
    assert call(sick, "GET", "k").code == "LOADING"
    subprocess.run([sys.executable, "-c", _PROGRAM, sick.client], check=True, timeout=HANG_S)
    assert call(other, "GET", "k") == b"cr"


def test_a_quarantined_node_leaves_archive_and_backups_to_the_others(machines, tmp_path):
    sick, other, _ = machines.found(3)
    archive = tmp_path / "archive"
    quarantine(machines, sick, f"--archive={archive}")
    assert call(other, "SET", "k", "v") == b"OK"
    assert b'"id":2' in call(sick, "QUORATE.ASK", 2, "QUORATE.STATUS")  # as the web console does
    backup = machines.quorate("backup", f"--servers={sick.client},{other.client}", tmp_path / "b")
    assert backup.returncode == 0, backup.stderr
    sick.stop()  # a node that stops archives its last entries
    assert not [path for path in archive.rglob("*") if path.is_file()]
