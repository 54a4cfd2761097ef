"""This code opens the data directory, backup and archive of each release from level 7 on."""

import json

import pytest
from tests.integration.compatibility.record_level_7 import answers_path, data_path
from tests.integration.compatibility.record_level_8 import TAKEN_JOB
from tests.integration.compatibility.released import NEXT_RELEASE
from tests.integration.compatibility.sample_nodes import (
    ACCESS,
    PASSWORD,
    check_users,
    send,
    start,
    unpack,
)
from tests.support.eventually import eventually

from quorate import Clerk, LockTimeoutError
from quorate.cli.backups.sources import open_source, replay_source
from quorate.restore.points_in_time import PointInTime, verify_archive
from quorate.wire.announcement import LEVELS

pytestmark = pytest.mark.long


@pytest.fixture(params=range(7, LEVELS.offered + 1))
def level(request):
    return request.param


@pytest.fixture
def answers(level):
    """The answers of the release; see `record_level_7.py`."""
    return json.loads(answers_path(level).read_text())


@pytest.fixture
def stored(tmp_path, level):
    """A folder with `data`, `backup.tar` and `archive`."""
    unpack(data_path(level), tmp_path / "stored")
    return tmp_path / "stored"


@pytest.fixture
def node(machines):
    """A node at new addresses, without data; it does not run yet."""
    machine = machines.new(1)
    machine.access = ACCESS
    return machine


def check_contents(node, answers):
    lines = [line for line, _ in answers["reads"]]
    assert list(map(list, zip(lines, send(node, *lines), strict=True))) == answers["reads"]
    check_users(node)


def check_locks_and_feeds_continue(node, answers):
    with Clerk(node.client, password=PASSWORD) as clerk:
        with clerk.lock("new") as held:
            assert held.token > int(answers["last_token"])
        for name in ("early", "late"):
            with pytest.raises(LockTimeoutError):
                clerk.lock(name, timeout=0).acquire()
            changes = clerk.changes(f"{name}:fed:", wait=0)
            clerk.put(f"{name}:fed:new", "value")
            assert [change.value for change in changes] == [b"value"]


@pytest.mark.processes
def test_node_starts_on_the_directory(node, answers, level):
    unpack(data_path(level), node.directory)
    status = start(node, answers)
    assert status.snapshot_index == answers["snapshot_index"] < answers["last_index"]
    assert status.level == level
    assert send(node, *answers["sessions"]) == list(answers["sessions"].values())
    check_contents(node, answers)  # so nothing was executed again
    check_locks_and_feeds_continue(node, answers)
    if level >= 8:
        assert status.preference.nodes == (1,)
        *replies, third = send(node, "CONFIG SET maxmemory 1mb", *[f"RPUSH again {TAKEN_JOB}"] * 3)
        assert replies == ["OK", 1, 2]
        assert "maxmemory" in third["error"]


@pytest.mark.processes
@pytest.mark.parametrize("source", ["backup.tar", "archive"])
def test_cluster_is_restored(machines, node, stored, answers, source, level):
    addresses = (f"--client={node.client}", f"--peer={node.peer}")
    ended = machines.quorate(
        "restore", stored / source, f"--data-dir={node.data_dir}", "--cluster-id=new", *addresses
    )
    assert ended.returncode == 0, ended.stderr
    status = start(node, answers)
    assert (status.level, status.preference) == (level, None)
    check_contents(node, answers)
    check_locks_and_feeds_continue(node, answers)


@pytest.mark.parametrize("source", ["data", "backup.tar", "archive"])
def test_last_token_is_kept(stored, answers, source):
    """A running node cannot show this: its next token is at least the date."""
    with open_source(str(stored / source)) as opened:
        assert replay_source(opened, None).machine.last_token == int(answers["last_token"])


def test_archive_is_whole_and_has_the_digests_of_its_node(stored, answers):
    with open_source(str(stored / "archive")) as reader:
        for index, digest in answers["digests"]:
            assert replay_source(reader, PointInTime(index=index)).machine.digest().hex() == digest
        findings = verify_archive(reader)
    assert reader.archive.snapshots()
    assert (len(findings.spans), findings.gaps, reader.damage) == (1, [], [])


@pytest.mark.processes
@pytest.mark.parametrize("level", range(7, LEVELS.highest))
def test_all_data_is_kept_at_the_next_level(node, answers, level):
    unpack(data_path(level), node.directory)
    node.program = NEXT_RELEASE
    start(node, answers)
    assert send(node, "QUORATE.LEVEL RAISE") == ["OK"]
    eventually(lambda: node.status().level == LEVELS.highest, "the level is raised")
    send(node, "BGSAVE")
    eventually(lambda: node.status().snapshot_index > answers["last_index"], "it has a snapshot")
    node.kill()
    assert start(node, answers).level == LEVELS.highest
    check_contents(node, answers)
    check_locks_and_feeds_continue(node, answers)
