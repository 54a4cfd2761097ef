"""`quorate recover`: without --force-new-cluster it changes nothing."""

import msgspec
import pytest
from tests.support.in_process import quorate
from tests.support.running import error_of

from quorate.kv.acl.users import Users
from quorate.raft.configuration import Member, NodeId
from quorate.raft.entry import Entry, EntryKind
from quorate.raft.ready import LogWrite
from quorate.runtime.files.disk import DirectoryDisk
from quorate.storage.store import Store
from quorate.storage.users_file import save_users

ME = NodeId(2)
MEMBERS = tuple(Member(NodeId(node), f"h{node}:2", f"h{node}:1") for node in (1, 2, 3))
NEW_CLUSTER = ("--cluster-id=new", "--client=127.0.0.1:1", "--peer=127.0.0.1:2")
FORCE = "--force-new-cluster"


@pytest.fixture
def data_dir(tmp_path):
    """The directory of node 2 of three, whose log ends with entry 2 of term 7."""
    path = tmp_path / "data"
    with DirectoryDisk(path, create=True) as disk:
        Store.initialize(disk, cluster_id="old", node=ME, data_id="data-2", members=MEMBERS)
        store = Store.open(disk)
        entries = tuple(Entry(index, 7, 0, EntryKind.NO_OP) for index in (1, 2))
        store.append(LogWrite(1, 8, None, entries))
        store.sync()
        store.close()
    return path


def contents(path):
    return {file.name: file.read_bytes() for file in path.iterdir()}


@pytest.fixture
def recover(data_dir):
    """`quorate recover` on node 2's directory."""

    def run(*arguments):
        return quorate("recover", f"--data-dir={data_dir}", "--id=2", *arguments)

    return run


@pytest.mark.long
@pytest.mark.parametrize("arguments", [(), NEW_CLUSTER])
def test_without_force_it_only_shows(recover, data_dir, arguments):
    before = contents(data_dir)
    ended = recover(*arguments)
    assert (ended.returncode, ended.stderr) == (0, b"")
    assert contents(data_dir) == before
    text = ended.stdout.decode()
    lines = text.splitlines()
    assert lines[0] == "node 2 of cluster old, data data-2"
    assert lines[1] == "last entry: term 7, index 2"
    assert [line.split() for line in lines[4:7]] == [
        [str(node), "voter", f"h{node}:2", f"h{node}:1"] for node in (1, 2, 3)
    ]
    assert "Writes that only lost nodes had are lost" in text
    assert "greatest term" in text
    assert "Wipe" in text
    assert lines[-1] == "Nothing was changed."


@pytest.mark.long
def test_force_makes_a_new_cluster(recover):
    ended = recover(FORCE, *NEW_CLUSTER)
    assert (ended.returncode, ended.stderr) == (0, b"")
    assert ended.stdout.startswith(b"node 2 is the only member of the new cluster new, with all")
    assert recover(FORCE, *NEW_CLUSTER).stdout == ended.stdout, "it can be repeated"
    assert recover(*NEW_CLUSTER).returncode == 0, "and shown again"
    shown = recover().stdout.decode().splitlines()
    assert shown[0].startswith("node 2 of cluster new, data ")
    assert shown[1] == "last entry: term 9, index 3"
    assert shown[4].split() == ["2", "voter", "127.0.0.1:2", "127.0.0.1:1"]


@pytest.mark.long
@pytest.mark.processes
@pytest.mark.parametrize(
    ("client", "needs_it"), [("127.0.0.1:1", False), ("localhost:1", False), ("10.0.0.2:1", True)]
)
def test_the_printed_start_command_works(recover, data_dir, client, *, needs_it):
    """A node at an address that other machines reach is not started without --insecure."""
    shown = recover(FORCE, "--cluster-id=new", f"--client={client}", "--peer=127.0.0.1:2").stdout
    (line,) = [line for line in shown.decode().splitlines() if line.startswith("start it:")]
    start = line.split()[2:]
    assert start[0] == "quorate"
    assert ("--insecure" in start) is needs_it
    with DirectoryDisk(data_dir):  # in use, so that the node does not start
        ended = quorate(*start[1:])
    assert b"insecure" not in ended.stderr


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "status", "words"),
    [
        ((FORCE,), 2, "needs --cluster-id, --client and --peer"),
        ((FORCE, *NEW_CLUSTER[:2]), 2, "needs --cluster-id, --client and --peer"),
        ((FORCE, "--cluster-id=old", *NEW_CLUSTER[1:]), 1, "give the new one another"),
        (("--cluster-id=old",), 1, "give the new one another id, so that it rejects the old"),
        (("--cluster-id=",), 2, "bad cluster id"),
        (("--client=nonsense",), 2, "--client: bad server address"),
        (("--client=a..b:1",), 2, "--client: bad server address 'a..b:1': no host has such a name"),
        (
            ("--client=h:1", "--peer=h:1"),
            2,
            "--client and --peer are both h:1: give them different ports",
        ),
        (("--client=0.0.0.0:1",), 2, "--client: 0.0.0.0:1 stands for all addresses"),
        (("--peer=[::0]:1",), 2, "--peer: [::0]:1 stands for all addresses"),
        (("--id=1",), 1, "the data directory of node 2, not of node 1"),
        (("--data-dir=",), 2, "the directory name is empty"),
        (("--data-dir=/nowhere/at/all",), 1, "/nowhere/at/all holds no data of a node: give"),
    ],
)
def test_a_refusal_changes_nothing(recover, data_dir, arguments, status, words):
    before = contents(data_dir)
    ended = recover(*arguments)
    assert (ended.returncode, ended.stdout) == (status, b"")
    assert words in error_of(ended)
    assert contents(data_dir) == before


def test_a_running_node_is_refused(recover, data_dir):
    with DirectoryDisk(data_dir):
        ended = recover(FORCE, *NEW_CLUSTER)
    assert ended.returncode == 1
    assert "is in use by another process" in error_of(ended)


@pytest.mark.long
def test_cluster_with_a_password_is_started_with_tls(recover, data_dir):
    with DirectoryDisk(data_dir) as disk:
        closed = msgspec.structs.replace(Users().default, is_enabled=False)
        save_users(disk, Users(default=closed, index=1))
    ended = recover(FORCE, "--cluster-id=new", "--client=10.0.0.2:7001", "--peer=10.0.0.2:8001")
    steps = dict(line.split(":", 1) for line in ended.stdout.decode().splitlines()[1:])
    assert steps["certificates"].endswith("--cluster new --member 2=10.0.0.2:8001,10.0.0.2:7001")
    assert steps["start it"].endswith(
        ":8001 --tls-dir tls --admin-password-file tls/admin-password"
    )
