"""A new release of a class does not change what the old release has acknowledged."""

import shutil

import msgspec
import pytest
from tests.embedded.shelf import ON_REQUEST, QUICK
from tests.support.eventually import eventually
from tests.support.in_process import quorate

from quorate import EmbeddedNode, NodeStoppedError, Replicated, command, query
from quorate.server.life.history import CHECKSUMS_NAME

pytestmark = pytest.mark.long


def release(fee, wording="too much"):
    class Bank(Replicated):
        balance: int = 100

        @command
        def pay(self, amount: int) -> int:
            if amount > self.balance:
                raise ValueError(wording)
            self.balance -= amount + fee
            return self.balance

        @query
        def read(self) -> int:
            return self.balance

    return Bank


OLD, NEW = release(1), release(2)


@pytest.fixture
def bank(members, tmp_path):
    def make(cls, node=1, *, size=1, name=None, settings=ON_REQUEST, **options):
        founders = dict(list(members.items())[:size])
        directory = tmp_path / (name or str(node))
        return EmbeddedNode(
            cls, node=node, members=founders, directory=directory, settings=settings, **options
        )

    return make


@pytest.fixture
def killed(bank, tmp_path):
    """The directory of a node that was killed after one payment and one rejection."""
    with bank(OLD, name="running") as node:
        node.call(OLD.pay, 10)
        with pytest.raises(ValueError, match="too much"):
            node.call(OLD.pay, 1000)
        return shutil.copytree(tmp_path / "running", tmp_path / "1")


def balance(bank, cls, **options):
    with bank(cls, **options) as node:
        return node.call(cls.read)


def test_each_closed_node_keeps_the_acknowledged_state(bank):
    with bank(OLD, 1, size=3) as node, bank(OLD, 2, size=3), bank(OLD, 3, size=3):
        node.call(OLD.pay, 10)
    with bank(NEW, 1, size=3) as one, bank(NEW, 2, size=3) as two, bank(NEW, 3, size=3) as three:
        assert [node.call(NEW.read) for node in (one, two, three)] == [89] * 3


def test_a_small_state_is_saved_soon_after_a_command(bank):
    with bank(OLD, settings=QUICK) as node:
        node.call(OLD.pay, 10)
        eventually(lambda: node.status().snapshot_index, "the node has a snapshot")


@pytest.mark.usefixtures("killed")
def test_another_reply_stops_each_replay_until_the_old_release_was_closed(bank):
    for _ in range(2):
        with pytest.raises(NodeStoppedError, match=f"another reply.*{CHECKSUMS_NAME}"):
            balance(bank, NEW)
    assert balance(bank, OLD) == 89
    assert balance(bank, NEW) == 89


@pytest.mark.usefixtures("killed")
def test_the_wording_of_an_error_may_change(bank):
    assert balance(bank, release(1, "not enough money")) == 89


@pytest.mark.parametrize("damage", [None, lambda data: data[:3], lambda data: data[::-1]])
def test_missing_or_damaged_checksums_allow_the_replay(bank, killed, damage):
    file = killed / CHECKSUMS_NAME
    if damage is None:
        file.unlink()
    else:
        file.write_bytes(damage(file.read_bytes()))
    assert balance(bank, NEW) == 88


def test_an_adopted_state_is_not_checked(bank, killed):
    assert quorate("adopt", "--data-dir", str(killed)).returncode == 0
    assert balance(bank, NEW) == 88


def test_a_quarantined_node_keeps_a_backup_of_its_state(bank, members, tmp_path):
    with bank(NEW, 1, size=3) as node, bank(NEW, 2, size=3), bank(OLD, 3, size=3) as outvoted:
        outvoted.call(OLD.read)
        node.call(NEW.pay, 10)
        (kept,) = eventually(lambda: list(tmp_path.glob("3/quarantined-*.tar")), "it is kept")
        node.call(NEW.pay, 10)
    with bank(OLD, 3, size=3):
        assert list(tmp_path.glob("3/quarantined-*")) == [kept]
    target = ("--data-dir", str(tmp_path / "new"), "--cluster-id", "new")
    result = quorate("restore", str(kept), *target, "--peer", members[1], "--client", members[2])
    assert result.returncode == 0, result.stderr
    restored = msgspec.json.decode((tmp_path / "new/identity.json").read_bytes())["identity"]
    own = {"members": {restored["node"]: members[1]}, "directory": tmp_path / "new"}
    with EmbeddedNode(OLD, node=restored["node"], cluster="new", settings=QUICK, **own) as node:
        assert node.call(OLD.read) == 89


def test_a_quarantined_node_without_that_backup_copies_its_files_once(bank, killed):
    (killed / "quarantine.json").touch()
    for _ in range(2):
        with bank(NEW):
            (kept,) = killed.glob("quarantined-*")
    (kept / "quarantine.json").unlink()
    assert balance(bank, OLD, name=f"1/{kept.name}") == 89
