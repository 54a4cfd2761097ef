"""The state of a class is saved and restored by commands that do not know the class."""

import pytest
from tests.embedded.shelf import Shelf
from tests.support.in_process import quorate

from quorate.raft.configuration import Member, NodeId
from quorate.runtime.files.disk import DirectoryDisk
from quorate.server.config import ServerConfig, StartError, check_identity
from quorate.storage.identity import load_identity
from quorate.storage.store import Store

pytestmark = pytest.mark.long


@pytest.fixture
def saved(fleet):
    """A backup with one item. The stopped node 1 has two."""
    node = fleet.start(1, size=1)
    node.call(Shelf.put, "first")
    fleet.run("backup", fleet.directory / "backup.tar")
    node.call(Shelf.put, "second")
    fleet.stop(1)
    return fleet.directory / "backup.tar"


def new_cluster(fleet, node):
    addresses = [f"--peer={fleet.peers[node]}", f"--client={fleet.admins[node]}"]
    return [
        f"--id={node}",
        f"--data-dir={fleet.directory / str(node)}",
        "--cluster-id=new",
        *addresses,
    ]


@pytest.mark.parametrize(("source", "items"), [("backup.tar", 1), ("1", 2)])
def test_restore_makes_a_cluster_that_others_join(fleet, saved, source, items):
    assert b"the state of Shelf" in quorate("verify", saved.parent / source).stdout
    restored = quorate("restore", saved.parent / source, *new_cluster(fleet, 2))
    assert b"cluster='new', node=2" in restored.stdout
    options = {"cluster": "new", "members": {n: fleet.peers[n] for n in (2, 3)}}
    assert fleet.start(2, **options).call(Shelf.put, "more") == items + 1
    assert fleet.start(3, **options).call(Shelf.count) == items + 1


def test_what_needs_the_class_is_refused_and_a_survivor_is_recovered(fleet, saved):
    for arguments, complaint in (
        (["export", "--from", saved, "-"], b"has no keys"),
        (["verify", saved, "--at=3"], b"leave out --at"),
        (["recover", *new_cluster(fleet, 1), "--skip=500:1"], b"there is no command 500:1"),
    ):
        assert complaint in quorate(*arguments).stderr
    damaged = bytearray(saved.read_bytes())
    damaged[700] ^= 1
    saved.write_bytes(damaged)
    assert b"is damaged" in quorate("verify", saved).stderr

    assert quorate("recover", "--force-new-cluster", *new_cluster(fleet, 1)).returncode == 0
    server = ServerConfig(node=NodeId(1), data_dir="1", client_address="a:1", peer_address="a:2")
    with DirectoryDisk(saved.parent / "1") as disk, pytest.raises(StartError, match="of Shelf"):
        check_identity(server, load_identity(disk))
    assert fleet.start(1, size=1, cluster="new").call(Shelf.count) == 2


def test_the_directory_of_a_server_is_refused(fleet):
    members = (Member(NodeId(1), fleet.peers[1], fleet.admins[1]),)
    with DirectoryDisk(fleet.directory / "1", create=True) as disk:
        Store.initialize(disk, cluster_id="machine", node=NodeId(1), data_id="a", members=members)
    with pytest.raises(ValueError, match="belongs to a key/value server"):
        fleet.start(1, size=1)


def test_a_directory_of_release_0_2_is_not_taken_for_keys(fleet):
    directory, members = fleet.directory / "1", (Member(NodeId(1), fleet.peers[1]),)
    with DirectoryDisk(directory, create=True) as disk:
        Store.initialize(disk, cluster_id="machine", node=NodeId(1), data_id="a", members=members)
    assert b"the state of a `ReplicatedMachine`" in quorate("verify", directory).stdout
    assert b"has no keys" in quorate("export", "--from", directory, "-").stderr
