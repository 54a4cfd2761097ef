"""The members of a local cluster are found in its data directories."""

import shutil

import msgspec
import pytest

from quorate.cli.up.cluster_file import ClusterFile
from quorate.cli.up.members import find_nodes
from quorate.raft.configuration import Configuration, Member, NodeId
from quorate.raft.entry import Entry, EntryKind
from quorate.raft.ready import LogWrite
from quorate.runtime.files.disk import DirectoryDisk
from quorate.storage.store import Store

pytestmark = pytest.mark.long

FILE = msgspec.structs.replace(ClusterFile.of_ports([1, 2, 3], [11, 12, 13]), initialized=True)
BEGUN = tuple(Member(member.id, member.peer, member.client) for member in FILE.members)
FOURTH = Member(NodeId(4), "127.0.0.1:14", "127.0.0.1:4", "data-4")


def make(path, node, members=BEGUN):
    """Makes the data directory of a node that was never started."""
    with DirectoryDisk(path, create=True) as disk:
        Store.initialize(
            disk,
            cluster_id=FILE.cluster_id,
            node=NodeId(node),
            data_id=f"data-{node}",
            members=members,
        )


def run(path, *configurations):
    """Starts and ends a node, whose log gets these configurations."""
    with DirectoryDisk(path) as disk:
        store = Store.open(disk)
        known = store.take_durable_state().entries
        entries = tuple(
            Entry(
                index=len(known) + number,
                term=1,
                time_ms=0,
                kind=EntryKind.CONFIGURATION,
                configuration=configuration,
            )
            for number, configuration in enumerate(configurations, start=1)
        )
        store.append(LogWrite(1, 1, None, entries))
        store.sync()
        store.close()


def named(*members):
    """Returns a configuration with the data ids that the leader adds."""
    return Configuration(
        tuple(msgspec.structs.replace(member, data_id=f"data-{member.id}") for member in members)
    )


@pytest.fixture
def directory(tmp_path):
    for node in (1, 2, 3):
        make(tmp_path / f"node-{node}" / "data", node)
    return tmp_path


def found(directory):
    return find_nodes(directory, FILE, wait_s=0)


def places(nodes, directory):
    return {
        node.member.id: None if node.data_dir is None else str(node.data_dir.relative_to(directory))
        for node in nodes.members
    }


def test_a_new_cluster_has_its_first_members(directory):
    usual = {node: f"node-{node}/data" for node in (1, 2, 3)}
    assert places(found(directory), directory) == usual
    run(directory / "node-1" / "data", named(*BEGUN))
    assert places(found(directory), directory) == usual


def test_the_longest_log_names_the_members(directory):
    one, two, three = named(*BEGUN).voters
    make(directory / "4", 4, ())
    run(directory / "node-2" / "data", named(*BEGUN))
    now = Configuration((one, three, FOURTH), removed=("data-2",))
    run(directory / "node-3" / "data", named(*BEGUN), Configuration((one, two, three, FOURTH)), now)
    nodes = found(directory)
    expected = {1: "node-1/data", 3: "node-3/data", 4: "4"}
    assert places(nodes, directory) == expected
    assert (nodes.removed, nodes.waiting) == ((2,), ())


def test_a_waiting_node_is_reported(directory):
    run(directory / "node-1" / "data", named(*BEGUN))
    make(directory / "4", 4, ())
    assert (found(directory).removed, found(directory).waiting) == ((), (4,))


def test_lost_data_is_reported(directory):
    run(directory / "node-1" / "data", named(*BEGUN))
    shutil.rmtree(directory / "node-2")
    assert places(found(directory), directory)[2] is None


def test_the_latest_copy_is_chosen(directory):
    data = directory / "node-1" / "data"
    run(data, named(*BEGUN))
    shutil.copytree(data, directory / "a-copy")
    assert places(found(directory), directory)[1] == "node-1/data", "both are the same"
    run(data, named(*BEGUN))
    assert places(found(directory), directory)[1] == "node-1/data"
    shutil.rmtree(directory / "a-copy")
    shutil.move(data, directory / "moved")
    assert places(found(directory), directory)[1] == "moved"


def test_a_running_node_is_recognised(directory):
    run(directory / "node-1" / "data", named(*BEGUN))
    with DirectoryDisk(directory / "node-3" / "data"):
        assert [node.is_running for node in found(directory).members] == [False, False, True]
