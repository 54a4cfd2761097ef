"""`verify`, `export`, `restore` and `recover --skip` on a directory in which commands fail."""

import json
import os
import subprocess
from functools import partial

import pytest
from tests.planted_bugs.failing_command import PROGRAM, fail
from tests.restore.stopped_nodes import ORDERED, command, log_of, store_log, transaction, writes
from tests.support.eventually import HANG_S
from tests.support.running import error_of

from quorate.admin.errors import CommandFailure
from quorate.admin.failed_command import describe_failure
from quorate.cli.backups.recover import recover_without
from quorate.cli.backups.verify import verify
from quorate.kv.catalogue import COMMANDS
from quorate.kv.formats.entries import SetMaxMemory, Shrink, encode_request
from quorate.kv.work import DEFAULT_MAX_WORK_MS
from quorate.raft.configuration import Member, NodeId
from quorate.replica.state_machine import NewHistory, Place
from quorate.restore.new_cluster import is_made
from quorate.restore.node_data import NodeData
from quorate.runtime.files.disk import DirectoryDisk

NEW_CLUSTER = ("--cluster-id=new", "--client=127.0.0.1:1", "--peer=127.0.0.1:2")
LONG_KEY = "k" * 64
CAUSES = {
    "secret": "ValueError",
    "memory": "MemoryError",
    "kill": "the process was killed, probably for lack of memory",
    "hang": "it did not end within 5 s",
}
"""By the value with which the planted command fails."""


@pytest.mark.parametrize(
    ("encoded", "text"),
    [
        (command("SET k secret"), "SET on 'k' in database 0"),
        (command("MSET a secret b\n\x1b secret"), r"MSET on 'a', 'b\n\x1b' in database 0"),
        (command("DEL a b c d e f"), "DEL on 'a', 'b', 'c', 'd', 'e' and more in database 0"),
        (command(f"HSET {LONG_KEY}k secret secret"), f"HSET on '{LONG_KEY}'... in database 0"),
        (command("EVAL secret 1 k secret"), "EVAL on 'k' in database 0"),
        (command("EVAL secret 9 secret"), "EVAL in database 0"),
        (command("FLUSHALL"), "FLUSHALL in database 0"),
        (transaction("INCR a", "SET b secret", "INCR a"), "a transaction of INCR, SET on 'a', 'b'"),
        (encode_request(SetMaxMemory("", 1)), "a change of users or settings"),
        (encode_request(Shrink()), "a node's own write for eviction"),
    ],
)
def test_a_command_is_shown_without_values(encoded, text):
    assert describe_failure(Place(7, 2), encoded, "why") == f"command 7:2 ({text}) fails: why"


def planted(*arguments):
    words = [*PROGRAM, *map(str, arguments)]
    return subprocess.run(words, capture_output=True, timeout=HANG_S, check=False)


def directory_with(path, *texts):
    """Entry 4 sets `before`, and entry 5 has these commands."""
    with DirectoryDisk(path / "data", create=True) as disk:
        log = log_of([writes(ORDERED, 1, "SET before 1")], [writes(ORDERED, 2, *texts)])
        store_log(disk, log)
    return path / "data"


def files_in(path):
    return {file.name: file.is_file() and file.read_bytes() for file in path.iterdir()}


def keys_in(exported):
    assert exported.returncode == 0, exported.stderr
    return sorted(
        filter(None, (json.loads(line).get("key") for line in exported.stdout.splitlines()))
    )


@pytest.mark.processes
@pytest.mark.long
@pytest.mark.parametrize(
    "ways", [("secret", "memory", "kill"), pytest.param(tuple(CAUSES), marks=pytest.mark.soak)]
)
def test_commands_that_fail_are_found_and_skipped(tmp_path, ways):
    data = directory_with(tmp_path, *(f"SETRANGE k 0 {way}" for way in ways), "SET after 1")
    before = files_in(data)
    found = planted("verify", data, "--timeout=5")
    lines = found.stdout.decode().splitlines()[1 : 1 + len(ways)]
    causes = [line.partition("fails: ")[2] for line in lines]
    assert [cause.partition(" in ")[0] for cause in causes] == [CAUSES[way] for way in ways]
    assert b"secret" not in found.stdout + found.stderr
    assert b"digest" not in found.stdout, "there may be no memory left for it"
    assert files_in(data) == before
    advised = error_of(found).split("`")[1].split()[1:]
    for _ in range(2):
        assert planted(*advised, "--timeout=5", "--force-new-cluster", *NEW_CLUSTER).returncode == 0
    assert keys_in(planted("export", "--from", data)) == ["after", "before"]
    assert files_in(data / "old-1") == before
    assert not (data / "old-2").exists()


@pytest.mark.processes
@pytest.mark.long
def test_a_command_that_hangs_is_found(tmp_path):
    found = planted("verify", directory_with(tmp_path, "SETRANGE k 0 hang"), "--timeout=2")
    assert b"5:1 (SETRANGE on 'k' in database 0) fails: it did not end within 2 s" in found.stdout


def test_default_timeout_outlasts_the_work_that_nodes_allow():
    """A good script of over a minute counted as failed, so `--skip` would have dropped it."""
    (timeout,) = (option for option in verify.params if "--timeout" in option.opts)
    interpreted_s = 5 * DEFAULT_MAX_WORK_MS / 1000
    assert timeout.default > interpreted_s


@pytest.mark.processes
@pytest.mark.long
def test_only_the_commands_that_fail_can_be_skipped(tmp_path):
    data = directory_with(tmp_path, "SET a 1", "SETRANGE k 0 x", "SETRANGE k 0 y")
    before = files_in(data)
    recover = ("recover", f"--data-dir={data}", "--id=1")
    for places, refusal in {
        "5:1 5:2 5:3": "command 5:1 applies here without an error",
        "5:2": f"more commands fail than --skip names: run `quorate recover --data-dir {data} "
        "--id 1 --skip 5:2 --skip 5:3`",
        "5:3": "command 5:2 fails here too, before those that --skip names. If the nodes have got",
        "5:4": "there is no command 5:4",
        "6:1": "ends with index 5, before command 6:1, so it may lack acknowledged writes",
        "5": "is not INDEX:POSITION",
    }.items():
        skips = [f"--skip={place}" for place in places.split()]
        assert refusal in error_of(planted(*recover, *skips, "--force-new-cluster", *NEW_CLUSTER))
    checked = planted(*recover, "--skip=5:3", "--skip=5:2").stdout
    assert b"may have been acknowledged" in checked
    assert checked.endswith(b"Nothing was changed.\n")
    assert files_in(data) == before


@pytest.mark.processes
@pytest.mark.long
def test_a_lack_of_memory_asks_for_more(tmp_path):
    data = directory_with(tmp_path, "SETRANGE k 0 memory")
    assert "Try it with more memory first" in error_of(planted("export", "--from", data))


@pytest.mark.long
@pytest.mark.processes
def test_a_failure_after_the_check_shows_no_value_and_can_be_repeated(tmp_path, monkeypatch):
    data = directory_with(tmp_path, "SETRANGE k 0 x", "SETRANGE k 0 secret")
    checker = os.getpid()

    def fail_also_here(call, key, offset, value):
        return fail(call, key, offset, value) if value == b"x" or os.getpid() == checker else 0

    member = Member(NodeId(1), "127.0.0.1:2", "127.0.0.1:1", "data")
    recover = partial(
        recover_without, cluster_id="new", member=member, history=NewHistory(0), timeout_s=HANG_S
    )
    monkeypatch.setattr(COMMANDS[b"SETRANGE"], "run", fail_also_here)
    with DirectoryDisk(data) as disk:
        with pytest.raises(CommandFailure, match=r"5:2 .* is not complete") as raised:
            recover(disk, [Place(5, 1)])
        assert "secret" not in str(raised.value)
        checker = None
        recover(disk, [Place(5, 1)])
        assert is_made(NodeData(disk), "new")


@pytest.mark.processes
@pytest.mark.long
def test_the_data_before_a_failing_command_can_be_read(tmp_path):
    data = directory_with(tmp_path, "SETRANGE k 0 secret")
    before = files_in(data)
    assert "`--at 4` gives the data before" in error_of(planted("export", "--from", data))
    exported = planted("export", "--from", data, "--at=4")
    assert keys_in(exported) == ["before"]
    assert b"may hold writes that were never acknowledged" in exported.stderr
    assert planted("verify", data, "--at=4").returncode == 0
    restored = planted("restore", data, "--at=4", f"--data-dir={tmp_path / 'new'}", *NEW_CLUSTER)
    assert restored.stdout.startswith(b"restored index 4 ")
    assert keys_in(planted("export", "--from", tmp_path / "new")) == ["before"]
    with DirectoryDisk(data):
        assert "in use by a running node" in error_of(planted("verify", data))
    assert files_in(data) == before
