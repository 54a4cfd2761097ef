"""Stores a backup and an archive of a checkout, which `test_released.py` opens for ever after.

    .venv/bin/python -m tests.archive.released.record NAME

The cluster starts with release 0.1.0 and is upgraded, so that the archive has entries of level 1
and of the latest level. Later clients reject a node of 0.1.0, so run this in a checkout of release
0.7.0 (commit 5af06912). `format-1.tar.gz` was recorded at commit b21d7e64.

Never replace a stored file. To record a new format, write a module like
`tests.integration.compatibility.record_level_10`.
"""

import json
import sys
import tarfile
import tempfile
from pathlib import Path

from tests.integration.compatibility.released import released_program
from tests.support.cluster import ProcessCluster
from tests.support.eventually import eventually
from tests.support.running import quorate

from quorate.cli.up.cluster import LocalCluster
from quorate.cli.up.cluster_file import ClusterFile
from quorate.protocol.replies import ErrorReply

YEAR_2200_MS = 7_258_118_400_000
LEVEL_1 = [("SET", "text", "grüß dich"), ("APPEND", b"\0\xff", b"\r\n\xfe")]
LATER = [
    ("SET", "expiring", "v", "PXAT", YEAR_2200_MS),
    ("RPUSH", "list", *range(300)),
    ("SADD", "set", *range(300)),
    ("ZADD", "ranks", 0.1, "ann", "inf", "bob"),
    ("HSET", "hash", "a", 1, "b", 2),
    ("HPEXPIREAT", "hash", YEAR_2200_MS, "FIELDS", 1, "a"),
    ("PFADD", "counted", "x", "y"),
    ("EVAL", "return redis.call('SPOP', KEYS[1])", 1, "set"),
    (
        "FUNCTION",
        "LOAD",
        "#!lua name=mine\nredis.register_function('one', function() return 1 end)",
    ),
    ("ACL", "SETUSER", "reader", "on", ">secret", "~*", "+@read"),
    ("COPY", "list", "copy", "DB", 3),
]


def run(*arguments):
    ended = quorate(*arguments)
    assert ended.returncode == 0, ended.stderr


def write(cluster, commands):
    """Returns the node's index and digest after each command."""
    digests = {}
    with cluster.connect(1) as connection:
        for command in commands:
            assert not isinstance(connection.call(*map(text_of, command)), ErrorReply), command
            index, digest = connection.call("DEBUG", "STATE")
            digests[index] = digest.decode()
    return digests


def text_of(word):
    return word if isinstance(word, bytes) else str(word)


def record(folder):
    options = [f"--archive={folder / 'archive'}", "--enable-debug-command"]
    cluster = ProcessCluster(folder / "cluster", nodes=1, serve_options=options)
    upgraded, file = cluster.local, ClusterFile.load(folder / "cluster")
    (folder / "release").mkdir()
    program = released_program()
    cluster.local = LocalCluster(folder / "cluster", file, program=program)
    with cluster:
        cluster.start()
        cluster.redis(1).set("first", "release")
    cluster.local = upgraded
    servers = f"--servers={cluster.servers[0]}"
    with cluster:
        cluster.start()
        digests = write(cluster, LEVEL_1)
        run("member", "raise-level", servers)
        digests |= write(cluster, LATER)
        run("backup", folder / "backup.tar", servers)
        of_backup = digests[max(digests)]
        # So much log that the archive takes the backup's snapshot.
        digests |= write(cluster, [("SET", "long", "x" * 20_000), ("DEL", "long", "text")])
        eventually(lambda: list(folder.glob("archive/*/snapshots/*")), "a snapshot is archived")
    (folder / "digests.json").write_text(json.dumps({"backup": of_backup, "archive": digests}))


def main(name):
    with tempfile.TemporaryDirectory() as temporary:
        record(Path(temporary))
        with tarfile.open(Path(__file__).with_name(f"{name}.tar.gz"), "x:gz") as stored:
            for part in ("archive", "backup.tar", "digests.json"):
                stored.add(Path(temporary) / part, part)


if __name__ == "__main__":
    main(sys.argv[1])
