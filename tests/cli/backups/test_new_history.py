"""Tokens and cluster time in the cluster that `quorate restore` or `quorate recover` makes."""

import pytest
from tests.support.in_process import quorate
from tests.support.running import error_of

from quorate.kv.formats.entries import LoggedCommand, decode_reply, encode_request
from quorate.raft.configuration import Member, NodeId
from quorate.raft.entry import Entry, EntryKind, encode_date
from quorate.raft.ready import LogWrite
from quorate.replica.records import LevelChange
from quorate.replica.replicated_state import encode_level
from quorate.restore.node_data import NodeData
from quorate.runtime.clock import wall_clock_ms
from quorate.runtime.files.disk import DirectoryDisk
from quorate.storage.store import Store

pytestmark = pytest.mark.long

ADDRESSES = ("--client=127.0.0.1:1", "--peer=127.0.0.1:2")
DAY_MS = 86_400_000
TIME_MS = 70_000
LEAST_TOKEN = 9 * 10**17


def old_cluster(path, *, level=7, date_ms=DAY_MS):
    """Writes the directory of a sole voter, whose cluster time is `TIME_MS`."""
    me = Member(NodeId(1), "h:2", "h:1")
    entry = Entry(1, 1, TIME_MS, EntryKind.LEVEL, encode_level(LevelChange(level, date_ms)))
    with DirectoryDisk(path, create=True) as disk:
        Store.initialize(disk, cluster_id="old", node=me.id, data_id="data-1", members=(me,))
        store = Store.open(disk)
        store.append(LogWrite(1, 1, None, (entry,)))
        store.sync()
        store.close()
    return path


def restore(old, *options, name="new"):
    new = old.with_name(name)
    return new, quorate(
        "restore", str(old), f"--data-dir={new}", f"--cluster-id={name}", *ADDRESSES, *options
    )


def recover(old, *options):
    own = (f"--data-dir={old}", "--id=1", *ADDRESSES)
    return old, quorate("recover", "--force-new-cluster", "--cluster-id=new", *own, *options)


def replay(path):
    with DirectoryDisk(path) as disk:
        return NodeData(disk).replay()


def execute(state, command):
    return int(decode_reply(state.machine.apply(encode_request(LoggedCommand(0, "", [command])))))


@pytest.mark.parametrize("make", [restore, recover])
def test_tokens_begin_at_the_clock_and_leases_resume_where_they_stopped(make, tmp_path):
    before_ms = wall_clock_ms()
    state = replay(make(old_cluster(tmp_path / "old"))[0]).state
    assert execute(state, b"QUORATE.TOKEN") > before_ms * 1000
    after_outage = encode_date(before_ms)
    state.apply(Entry(state.last_applied + 1, 9, TIME_MS + 5, EntryKind.NO_OP, after_outage))
    assert execute(state, b"QUORATE.CLOCK") == TIME_MS + 5


@pytest.mark.parametrize("make", [restore, recover])
def test_least_token_holds_and_the_next_restore_warns(make, tmp_path):
    new, ended = make(old_cluster(tmp_path / "old"), f"--least-token={LEAST_TOKEN}")
    assert (ended.returncode, ended.stderr) == (0, b"")
    assert execute(replay(new).state, b"QUORATE.TOKEN") > LEAST_TOKEN
    assert b"is ahead of this machine's clock" in restore(new, name="newer")[1].stderr


@pytest.mark.parametrize("make", [restore, recover])
def test_least_token_is_refused_at_a_level_without_tokens(make, tmp_path):
    _, ended = make(old_cluster(tmp_path / "old", level=6), "--least-token=5")
    assert (ended.returncode, b"leave out --least-token" in ended.stderr) == (2, True)


@pytest.mark.parametrize("level", [6, 7])
def test_recovery_warns_if_the_date_is_ahead(level, tmp_path):
    old = old_cluster(tmp_path / "old", level=level, date_ms=wall_clock_ms() + DAY_MS)
    for ended in (quorate("recover", f"--data-dir={old}", "--id=1"), recover(old)[1]):
        assert (ended.returncode, b"tokens may repeat" in ended.stderr) == (0, level == 7)


def test_repeated_recovery_does_not_ignore_a_greater_least_token(tmp_path):
    old, _ = recover(old_cluster(tmp_path / "old"), "--least-token=5")
    assert recover(old, "--least-token=5")[1].returncode == 0
    assert "give another --cluster-id" in error_of(recover(old, "--least-token=6")[1])
