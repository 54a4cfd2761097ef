"""Records a stopped cluster of three nodes and its exports, with the code of a release.

    .venv/bin/python -m tests.integration.compatibility.record_cluster VERSION

A sample is never replaced. `test_stopped_clusters.py` opens it. It contains:

- The three data directories. Node 3 was stopped first, so it lacks the last writes.
- The release's answers to reads, and to the call of a session.
- Since 0.3.0, Celery's keys: a result, half a chord, the task of a killed worker, and queued tasks.
- An export in each format that the release writes.
"""

import contextlib
import json
import socket
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

import redis
from tests.integration.compatibility import celery_sample
from tests.integration.compatibility.record_level_7 import succeed
from tests.integration.compatibility.released import RELEASES, released_program, released_python
from tests.integration.compatibility.sample_nodes import SAMPLES, YEAR_2200_MS, Client
from tests.support.eventually import eventually
from tests.support.machines import Machines

CELERY_LEVEL = 7
"""Celery's workers need the channels of this level."""

# By the level that they need. `@` stands for `early`, before the snapshot, and for `late`.
_WRITES = {
    1: ['SET @:text "some|words é"', "APPEND @:text !", 'SET @:empty ""'],
    6: [
        f"SET @:expiring value PXAT {YEAR_2200_MS}",
        "SETBIT @:binary 8 1",
        "PFADD @:distinct a b c",
        "RPUSH @:list a b c b",
        "HSET @:hash one 1 two 2",
        f"HPEXPIREAT @:hash {YEAR_2200_MS + 1} FIELDS 1 two",
        "SADD @:set 1 2 three",
        "ZADD @:zset 1.5 a -inf b 1e300 c",
        "SELECT 3",
        'SET @:text "in database 3"',
        "SELECT 0",
        "FUNCTION LOAD \"#!lua name=@ |redis.register_function('@', function() return '@' end)\"",
    ],
    7: [
        *(f"XADD @:stream {number}-1 n {number}" for number in (1, 2, 3)),
        "XGROUP CREATE @:stream workers 0",
        "XREADGROUP GROUP workers ann COUNT 2 STREAMS @:stream >",
        "XACK @:stream workers 1-1",
    ],
}
_READS = {
    1: ["GET @:text", "GET @:empty"],
    6: [
        *("GET @:expiring", "PEXPIRETIME @:expiring", "GET @:binary", "PFCOUNT @:distinct"),
        *("LRANGE @:list 0 -1", "HMGET @:hash one two", "HPEXPIRETIME @:hash FIELDS 2 one two"),
        *("SORT @:set ALPHA", "ZRANGE @:zset 0 -1 WITHSCORES", "FCALL @ 0"),
        *("SELECT 3", "GET @:text", "SELECT 0"),
    ],
    7: ["XRANGE @:stream - +", "XPENDING @:stream workers"],
}
_EXPORTS = {6: ["export.jsonl"], 9: ["export.rdb"]}


def sample_path(version):
    return SAMPLES / f"cluster-{version}.tar.gz"


def exports_of(level):
    return _up_to(level, _EXPORTS)


def _up_to(level, table):
    return [each for since, items in table.items() if since <= level for each in items]


def _lines(table, level, *names):
    return [line.replace("@", name) for name in names for line in _up_to(level, table)]


@contextlib.contextmanager
def three_machines(directory, version, program):
    """Yields machines at the addresses that the release's sample has in its log.

    Each release has its own loopback address. An abstract socket locks it against other test runs.
    """
    _, minor, patch = version.split(".")
    host = f"127.77.{minor}.{int(patch) + 1}"
    with socket.socket(socket.AF_UNIX) as lock:
        eventually(lambda: _can_bind(lock, f"\0quorate tests {host}"), f"{host} is free")
        with Machines(directory, program) as machines:
            for node in (1, 2, 3):
                machine = machines.new(node)
                machine.client, machine.peer = f"{host}:{7700 + node}", f"{host}:{7710 + node}"
            yield machines


def _can_bind(lock, name):
    with contextlib.suppress(OSError):
        lock.bind(name)
        return True
    return False


def connect(node):
    host, _, port = node.client.partition(":")
    return contextlib.closing(Client(int(port), host=host, username=None, password=None))


def _leave_celery_work(python, leader):
    servers = [leader.client]
    subprocess.run(celery_sample.command(python, "send-early", servers), check=True)
    with redis.Redis.from_url(f"redis://{leader.client}/1", protocol=2) as store:
        with celery_sample.worker(python, "hang", servers):
            eventually(lambda: store.exists("celery-task-meta-half"), "half the chord is done")
            eventually(
                lambda: (store.llen("celery"), store.hlen("unacked")) == (0, 1), "one task hangs"
            )
        subprocess.run(celery_sample.command(python, "send-late", servers), check=True)
        print(*sorted(store.keys()))


def record(machines, python, level, folder):
    """Runs and stops the cluster, and writes the exports to `folder`; returns the answers."""
    one, two, three = nodes = machines.all
    members = [f"--member={node.node}={node.peer},{node.client}" for node in nodes]
    for node in nodes:
        node.start("--initialize=recorded", "--max-raft-state=never", *members)
    machines.wait_until_serving(nodes)

    def run(*arguments):
        subprocess.run([*machines.program, *arguments, f"--servers={one.client}"], check=True)

    if machines.leader(nodes) is not one:
        run("member", "transfer", "1")
    with connect(one) as client:
        for line in _lines(_WRITES, level, "early"):
            succeed(client, line)
        run("snapshot")
        machines.wait_until_following(three)
        three.stop()
        for line in _lines(_WRITES, level, "late"):
            succeed(client, line)
        call = f"ONCE {client('QUORATE.SESSION')} 1 0 APPEND late:text ?"
        answers = {"sessions": {call: succeed(client, call)}}
        reads = _lines(_READS, level, "early", "late")
        answers["reads"] = [[line, succeed(client, line)] for line in reads]
    for name in exports_of(level):
        run("export", folder / name)
    if level >= CELERY_LEVEL:
        _leave_celery_work(python, one)
    status = one.status()
    assert (status.level or 1, status.snapshot_index > 0) == (level, True)
    two.stop()
    one.stop()
    return answers


def main(version):
    commit, level = RELEASES[version]
    python = released_python(commit)
    with tempfile.TemporaryDirectory() as directory:
        folder = Path(directory)
        with three_machines(folder, version, released_program(commit)) as machines:
            answers = record(machines, python, level, folder)
        (folder / "answers.json").write_text(json.dumps(answers))
        parts = [node.data_dir.relative_to(folder) for node in machines.all]
        with tarfile.open(sample_path(version), "x:gz") as stored:
            for part in ("answers.json", *exports_of(level), *parts):
                stored.add(folder / part, part)


if __name__ == "__main__":
    main(*sys.argv[1:])
