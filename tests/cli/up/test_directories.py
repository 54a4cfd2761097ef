"""What `quorate up` makes of a directory that it has not written itself."""

import contextlib

import msgspec
import pytest
from tests.support.running import free_base_port

from quorate.admin.errors import CommandFailure
from quorate.cli.up.cluster_file import LocalClusterError
from quorate.cli.up.up import open_cluster
from quorate.raft.configuration import Member, NodeId
from quorate.runtime.files.disk import DirectoryDisk
from quorate.runtime.net.local_ports import free_ports
from quorate.storage.identity import load_identity, save_identity
from quorate.storage.store import Store


def members_at(host, count):
    ports = iter(free_ports(2 * count))
    return tuple(
        Member(NodeId(node + 1), f"{host}:{next(ports)}", f"{host}:{next(ports)}")
        for node in range(count)
    )


def make(path, members, *, node=1, cluster="c", is_backup=False):
    with DirectoryDisk(path, create=True) as disk:
        Store.initialize(
            disk,
            cluster_id=cluster,
            node=node,
            data_id=path.name,
            members=members,
            segment_size=4096,
        )
        save_identity(disk, msgspec.structs.replace(load_identity(disk), is_outdated=is_backup))


def data_dirs(directory, base_port=None):
    with contextlib.ExitStack() as lock:
        _, found = open_cluster(directory, base_port, None, lock)
    return [node.data_dir for node in found.members]


def refusal(directory):
    before = sorted(directory.rglob("*"))
    with pytest.raises(LocalClusterError) as raised:
        data_dirs(directory)
    assert sorted(directory.rglob("*")) == before
    return str(raised.value)


def test_the_directory_of_one_node(tmp_path):
    make(tmp_path, members_at("127.0.0.1", 1))
    assert data_dirs(tmp_path) == data_dirs(tmp_path) == [tmp_path]


def test_the_directories_of_several_members(tmp_path):
    members = members_at("127.0.0.1", 3)
    for node in (1, 3):
        make(tmp_path / f"data-{node}", members, node=node)
    assert data_dirs(tmp_path) == [tmp_path / "data-1", None, tmp_path / "data-3"]


def test_more_nodes_are_added_where_the_next_start_finds_them(tmp_path):
    make(tmp_path, members_at("127.0.0.1", 1))
    with contextlib.ExitStack() as lock, pytest.raises(CommandFailure) as raised:
        open_cluster(tmp_path, None, 3, lock)
    assert "has 1 node, not 3" in str(raised.value)
    assert f"`quorate serve --id 2 --data-dir {tmp_path}/up/node-2/data " in str(raised.value)


@pytest.mark.long
def test_several_clusters(tmp_path):
    for name in "ab":
        make(tmp_path / name, members_at("127.0.0.1", 1), cluster=name)
    assert "holds the data of several clusters (a in " in refusal(tmp_path)


def test_a_node_that_other_machines_reach(tmp_path):
    make(tmp_path, members_at("db.test", 1))
    assert "has an address that other machines can reach" in refusal(tmp_path)


def test_an_unpacked_backup(tmp_path):
    make(tmp_path, members_at("127.0.0.1", 1), is_backup=True)
    assert f"`quorate restore {tmp_path}`" in refusal(tmp_path)


@pytest.mark.parametrize(
    ("name", "advice"),
    [
        ("identity.json", "quorate verify"),
        ("0000000001.wal", "put its identity.json back"),
        ("archive.json", "quorate restore"),
        ("dump.rdb", "quorate import"),
    ],
)
def test_data_that_no_node_starts_on(tmp_path, name, advice):
    (tmp_path / name).write_text("data")
    assert advice in refusal(tmp_path)


def test_a_project_is_not_hidden_from_git(tmp_path):
    (tmp_path / "app.py").touch()
    assert len(data_dirs(tmp_path, free_base_port())) == 3
    assert not (tmp_path / ".gitignore").exists()
