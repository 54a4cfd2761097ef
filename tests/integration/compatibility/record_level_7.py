"""Writes the data directory, backup and archive that `test_samples.py` opens.

    .venv/bin/python -m tests.integration.compatibility.record_level_7

It was run with the code of release 0.3.0, and refuses to replace its samples. They belong to the
only node of a cluster, and have the same contents. The directory was copied after `kill -9`; its
snapshot has all that level 7 adds, and so has the log behind it. The answers of the release are
stored too: to reads, and to the calls of sessions. So are digests of the state, by index.
"""

import contextlib
import json
import shutil
import tarfile
import tempfile
from hashlib import sha1
from pathlib import Path

from tests.integration.compatibility.sample_nodes import (
    PASSWORD,
    SAMPLES,
    YEAR_2200_MS,
    Client,
    set_password,
    start,
)
from tests.support.eventually import eventually
from tests.support.machines import Machines

from quorate.client.core.coordination.scripts import LOCK_SCRIPT

_LEASE_MS = 3_600_000  # of cluster time, which stands still while no node runs
_LONG_BYTES = 1_100_000  # a snapshot has such a string in parts
_TOKEN = 90210

# These are executed before the snapshot and behind it; `@` stands for `early` and for `late`.
_LOCK = (
    f"EVALSHA {sha1(LOCK_SCRIPT).hexdigest()} 4 "
    "quorate:lock:@:holders quorate:lock:@:queue quorate:lock:@:leases quorate:locks"
)
_WRITES = f"""
SET @:text "some words" PXAT {YEAR_2200_MS}
SET @:expired soon PX 1
SETRANGE @:long {_LONG_BYTES} end
MSETEX 2 @:first 1 @:second 2 PXAT {YEAR_2200_MS + 1}
DELEX @:second IFEQ 2
HSET @:hash lasting 1
HSETEX @:hash PXAT {YEAR_2200_MS + 2} FIELDS 1 expiring 2
HSETEX @:hash PX 1 FIELDS 1 expired 3
RPUSH @:list a b c
BLMOVE @:list @:taken LEFT RIGHT 0
SADD @:set 1 2 three
ZADD @:zset 1.5 a -inf b
EVAL "for n = 1, 120 do redis.call('XADD', KEYS[1], n .. '-1', 'n', n) end" 1 @:stream
XADD @:stream * other fields of @
XGROUP CREATE @:stream workers 0
XGROUP CREATE @:stream idle $
XGROUP CREATECONSUMER @:stream idle unused
XREADGROUP GROUP workers ann COUNT 5 STREAMS @:stream >
XACK @:stream workers 2-1
XCLAIM @:stream workers bob 0 4-1 RETRYCOUNT 7
XDEL @:stream 3-1
XTRIM @:stream MINID 2
XGROUP CREATE @:empty workers $ MKSTREAM
COPY @:stream @:copy DB 3
QUORATE.FEED ADD quorate:feed:@ @:fed: 1000
SET @:fed:text value
MULTI
HSET @:fed:hash field value
DEL @:fed:text
EXEC
XGROUP CREATE quorate:feed:@ readers 0
XREADGROUP GROUP readers ann COUNT 1 STREAMS quorate:feed:@ >
{_LOCK} acquire holder:1 {_LEASE_MS} 1
{_LOCK} acquire waiter:1 {_LEASE_MS} 1
PUBLISH @:news hello
SCRIPT LOAD "return '@'"
FUNCTION LOAD "#!lua name=@ |redis.register_function('@', function() return '@' end)"
ACL SETUSER @ on >@-password ~@:* &@:* +get +subscribe
"""
_SETTINGS = {
    "early": "maxmemory 16mb maxmemory-policy allkeys-lfu notify-keyspace-events KEA",
    "late": "notify-keyspace-events Kgt max-work-ms 4321",
}
# No reply may depend on when it is read: `XINFO STREAM` has dates where `XPENDING` has idle times.
_READS = f"""
GET @:text
PEXPIRETIME @:text
GETRANGE @:long {_LONG_BYTES - 2} -1
PEXPIRETIME @:first
EXISTS @:expired @:second
HGETALL @:hash
HPEXPIRETIME @:hash FIELDS 3 lasting expiring expired
LRANGE @:list 0 -1
LRANGE @:taken 0 -1
SMEMBERS @:set
ZRANGE @:zset 0 -1 WITHSCORES
XINFO STREAM @:stream FULL COUNT 0
XINFO STREAM @:empty FULL
XRANGE quorate:feed:@ - + COUNT 3
XPENDING quorate:feed:@ readers
HGETALL quorate:lock:@:holders
LRANGE quorate:lock:@:queue 0 -1
FCALL @ 0
ACL GETUSER @
SELECT 3
XPENDING @:copy workers
SELECT 0
"""
_OTHER_READS = [
    *(f"EVALSHA {sha1(text).hexdigest()} 0" for text in (b"return 'early'", b"return 'late'")),
    *(f"CONFIG GET {name}" for name in _SETTINGS["early"].split()[::2]),
    "CONFIG GET max-work-ms",
    "GET counted",
    "DBSIZE",
]


def data_path(level):
    return SAMPLES / f"level-{level}.tar.gz"


def answers_path(level):
    return SAMPLES / f"level-{level}.json"


def _lines(text, name):
    return text.replace("@", name).strip().splitlines()


def succeed(client, line):
    reply = client(line)
    assert not isinstance(reply, dict), (line, reply)
    return reply


def write_level_7(client, name):
    """Returns the calls of new sessions, with their replies."""
    for line in (f"CONFIG SET {_SETTINGS[name]}", *_lines(_WRITES, name)):
        succeed(client, line)
    plain, ordered = client("QUORATE.SESSION"), client(f"QUORATE.OPEN {_TOKEN}")
    calls = [
        f"ONCE {plain} 1 0 INCR counted",
        f"ONCE {plain} 2 0 XREADGROUP GROUP workers cat COUNT 2 STREAMS {name}:stream >",
        f"QUORATE.BATCH {ordered} {_TOKEN} 1 2 INCR counted 3 INCRBY counted 10",
    ]
    return {call: succeed(client, call) for call in calls}


def _evict(client):
    """Leaves the marks of an eviction, and enough log for the archive to take a snapshot."""
    succeed(client, "CONFIG SET maxmemory 1mb maxmemory-policy allkeys-lfu")
    keys = [f"cached:{number}" for number in range(20)]
    for key in keys:
        assert client.call("SET", key, "x" * 100_000) == "OK"
    assert 0 < client.call("DEL", *keys) < len(keys)


def _fill(node, client, write, more_reads):
    """Returns the answers. The node has a subscriber at its snapshot."""
    _evict(client)
    client.call("SCRIPT", "LOAD", LOCK_SCRIPT)
    with contextlib.closing(Client(node.port)) as subscriber:
        succeed(subscriber, "SUBSCRIBE early:news")
        sessions = write(client, "early")
        digests = [client("DEBUG STATE")]
        client("BGSAVE")
        snapshot_index = eventually(lambda: node.status().snapshot_index, "the snapshot is taken")
        sessions |= write(client, "late")
    reads = [*_lines(_READS, "early"), *_lines(_READS, "late"), *_OTHER_READS, *more_reads]
    return {
        "reads": [(line, succeed(client, line)) for line in reads],
        "sessions": sessions,
        "last_token": succeed(client, "QUORATE.TOKEN"),
        "snapshot_index": snapshot_index,
        "digests": [*digests, client("DEBUG STATE")],
    }


def record(machines, folder, write, more_reads):
    """Runs the node, and puts the three samples into the folder; returns the answers."""
    archive = folder / "archive"
    machines.serve_options = [
        *("--max-raft-state=never", "--enable-debug-command", f"--archive={archive}"),
    ]
    (node,) = machines.found(1)
    set_password(node)
    with contextlib.closing(Client(node.port)) as client:
        answers = _fill(node, client, write, more_reads)
    last = answers["last_index"] = answers["digests"][-1][0]
    eventually(lambda: node.status().archive.restorable_index >= last, "the log is archived")
    eventually(lambda: list(archive.glob("*/snapshots/*.snapshot")), "a snapshot is archived")
    node.kill()
    shutil.copytree(node.data_dir, folder / "data")
    note = folder / "data" / "archived.json"
    note.write_text(note.read_text().replace(str(folder), ""))  # no path of this machine

    node.serve_options = []  # the archive stays as it is
    start(node, answers)
    password_file = node.directory / "password"
    password_file.write_text(PASSWORD)
    access = (f"--servers={node.client}", f"--password-file={password_file}")
    ended = machines.quorate("backup", folder / "backup.tar", *access)
    assert ended.returncode == 0, ended.stderr
    return answers


def main(level, write, more_reads=()):
    with tempfile.TemporaryDirectory() as directory:
        folder = Path(directory)
        with Machines(folder / "machines") as machines:
            answers = record(machines, folder, write, more_reads)
        with tarfile.open(data_path(level), "x:gz") as stored:
            for part in ("data", "backup.tar", "archive"):
                stored.add(folder / part, part)
    answers_path(level).write_text(json.dumps(answers) + "\n")


if __name__ == "__main__":
    main(7, write_level_7)
