"""Writes the data directory that `test_level_6_data.py` opens, with the code of that release.

    .venv/bin/python -m tests.integration.compatibility.record_level_6

The directory belongs to the only node of a cluster, which was ended with `kill -9`. Its snapshot
has every kind of data, and so has the log behind it. The answers of the release are stored too: to
`READS`, and to the calls of sessions. So is the digest of the state.
"""

import json
import tarfile
import tempfile
from hashlib import sha1
from pathlib import Path

from tests.integration.compatibility.released import LEVEL_6, released_program
from tests.integration.compatibility.sample_nodes import SAMPLES, YEAR_2200_MS, Client, set_password
from tests.support.eventually import eventually
from tests.support.machines import Machines

DATA = SAMPLES / f"{LEVEL_6}.tar.gz"
ANSWERS = SAMPLES / f"{LEVEL_6}.json"

_TOKEN = 90210

# These are executed before the snapshot and behind it; `@` stands for `early` and for `late`.
_WRITES = f"""
SET @:text "some words" PXAT {YEAR_2200_MS}
SET @:expired soon PX 1
INCRBYFLOAT @:number 1.5
SETBIT @:bits 100000 1
PFADD @:distinct a b c
RPUSH @:list a b c b
PEXPIREAT @:list {YEAR_2200_MS + 1}
HSET @:hash one 1 two 2 three 3
HPEXPIREAT @:hash {YEAR_2200_MS + 2} FIELDS 1 two
SADD @:set {" ".join(map(str, range(600)))}
SPOP @:set 590
ZADD @:zset 1.5 a -inf b 1e300 c
GEOADD @:places 13.361389 38.115556 Palermo 15.087269 37.502669 Catania
LPUSH early:list @
SUNIONSTORE @:union early:set @:set
SET @:moved "in database 3"
MOVE @:moved 3
MULTI
INCR transactions
SORT @:list ALPHA STORE @:sorted
EXEC
EVAL "return redis.call('SET', KEYS[1], cjson.encode({{math.random(1000), ARGV[1]}}))" 1 @:json @
EVAL "redis.call('SET', KEYS[1], 'undone') while true do end" 1 @:undone
SCRIPT LOAD "return '@'"
FUNCTION LOAD "#!lua name=@ |redis.register_function('@', function() return '@' end)"
ACL SETUSER @ on >@-password ~@:* +get
"""
_READS = """
GET @:text
PEXPIRETIME @:text
GET @:number
BITPOS @:bits 1
GET @:distinct
LRANGE @:list 0 -1
PEXPIRETIME @:list
HGETALL @:hash
HPEXPIRETIME @:hash FIELDS 2 one two
SMEMBERS @:set
SMEMBERS @:union
ZRANGE @:zset 0 -1 WITHSCORES
GEOPOS @:places Palermo Catania
LRANGE @:sorted 0 -1
GET @:json
EXISTS @:expired @:undone @:moved
FCALL @ 0
ACL GETUSER @
SELECT 3
GET @:moved
SELECT 0
"""
READS = [
    *_READS.replace("@", "early").strip().splitlines(),
    *_READS.replace("@", "late").strip().splitlines(),
    *(f"EVALSHA {sha1(text).hexdigest()} 0" for text in (b"return 'early'", b"return 'late'")),
    "GET transactions",
    "GET counted",
    "DBSIZE",
    "CONFIG GET maxmemory",
]


def _write(client, name):
    """Returns the calls of new sessions, with their replies."""
    for line in _WRITES.replace("@", name).strip().splitlines():
        reply = client(line)
        assert isinstance(reply, dict) == ("undone" in line), (line, reply)
    plain, ordered = client("QUORATE.SESSION"), client(f"QUORATE.OPEN {_TOKEN}")
    calls = [
        f"ONCE {plain} 1 0 INCR counted",
        f"ONCE {plain} 2 0 RPOP {name}:list 2",
        f"QUORATE.BATCH {ordered} {_TOKEN} 1 2 INCR counted 3 INCRBY counted 10",
    ]
    return {call: client(call) for call in calls}


def record(machines):
    """Runs the node; returns its data directory and the answers."""
    (node,) = machines.found(1, options=["--max-raft-state=never", "--enable-debug-command"])
    set_password(node)
    client = Client(node.port)
    client("CONFIG SET maxmemory 50mb")
    sessions = _write(client, "early")
    client("BGSAVE")
    snapshot_index = eventually(lambda: node.status().snapshot_index, "the snapshot is taken")
    sessions |= _write(client, "late")
    client("CONFIG SET maxmemory 60mb")
    reads = [client(line) for line in READS]
    assert not any(isinstance(reply, dict) for reply in reads), reads
    index, digest = client("DEBUG STATE")
    client.close()
    node.kill()
    return node.data_dir, {
        "reads": reads,
        "sessions": sessions,
        "snapshot_index": snapshot_index,
        "last_index": index,
        "digest": digest,
    }


def main():
    with tempfile.TemporaryDirectory() as directory:
        program = released_program(LEVEL_6)
        with Machines(Path(directory) / "machines", program) as machines:
            data_dir, answers = record(machines)
            with tarfile.open(DATA, "w:gz") as archive:
                archive.add(data_dir, "data")
    ANSWERS.write_text(json.dumps(answers) + "\n")


if __name__ == "__main__":
    main()
