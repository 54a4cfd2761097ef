"""How the log of level 11 was recorded: `python -m tests.replica.recorded_logs.level11`.

The logs start at level 10, and repeat its calls. The log `thresholds` adds the new rules, and makes
their calls at level 10 first. See `level2` before you record them again.
"""

import random

from tests.fuzz.choices import Choices
from tests.replica.recorded_logs import level7, level8, level9, level10
from tests.replica.recorded_logs.level4 import APP, set_user
from tests.replica.recorded_logs.level5 import transaction
from tests.replica.recorded_logs.level7 import configure, run, run_lines, words_of
from tests.replica.recorded_logs.level7_calls import expand
from tests.replica.recorded_logs.level8 import as_script, as_transaction, fill
from tests.replica.recorded_logs.level9 import adding
from tests.replica.recorded_logs.log import execute_commands, settings_of, use_sessions

from quorate.codec.batch import decode_results
from quorate.kv.formats.entries import Watched, decode_reply

FEED = "quorate:feed:f"
CALL = "return redis.pcall(unpack(ARGV))"

REVEALING = (
    "QUORATE.FEED ADD quorate:feed:new fed: 9",
    f"XRANGE {FEED} - +",
    f"XREADGROUP GROUP g ann STREAMS {FEED} 0",
    f"XLEN {FEED}",
    *("XCLAIM s g bob 0 1", "XCLAIM s g bob 0 1 JUSTID"),
    *("XAUTOCLAIM s g bob 0 0", "XAUTOCLAIM s g bob 0 0 JUSTID"),
    *("ZADD z INCR 1 a", "ZADD z 1 a"),
)
"""Calls that show stored values, beside similar ones that do not."""

LOCKS = """
HSET quorate:lock:a:holders ann 7, RPUSH quorate:lock:a:queue 1..600, ZADD quorate:locks 1 a
SET quorate:lock:b 1 PX 5, SET quorate:lock:c 1 EX 900, SET quorate:locksmith 1
HSETEX quorate:lock:d EX 900 FIELDS 1 a 1, COPY quorate:lock:d quorate:lock:d DB 1
SET quorate:consumer:other 1-1, RPUSH quorate:consumer:list a, SET fed:a 1
"""

EXPIRING_FIELDS = """
HPEXPIRE h 5 FIELDS 2 0 1, HEXPIRE h 900 FIELDS 1 2, HSETEX h PX 9 FIELDS 2 a 1 b x^300
HSETEX h KEEPTTL FIELDS 1 a 2, HINCRBY h a 1, HGETEX h PX 7 FIELDS 2 3 none, HSET h 0 w
HPTTL h FIELDS 3 0 1 none, HMGET h 0..99, HPEXPIRE h 800 GT FIELDS 60 0..59, PEXPIRE h 9000
COPY h copy REPLACE, DUMP h, OBJECT ENCODING h, HRANDFIELD h 3, HSCAN h 0 COUNT 5, HDEL h 4..40
wait 6
HLEN h, HGETALL h, HPERSIST h FIELDS 1 2, HGETDEL h FIELDS 1 a, RENAME copy h, HSET h c x^33000
HDEL h c, HDEL h 41..400, HSET h d 1
wait 900
HLEN h
"""

FUNCTIONS = """
local function f() return 1 end
local n = 0 local function f() n = n + 1 return n end
local function g() g = error return 1 end local function f() return g() end
local n = 0 local function f() n = n + 1 error(n) end
local t = {0} local function f() t[1] = t[1] + 1 return t[1] end
local g = ('12'):gmatch('.') local function f() return g() end
local function f() return redis.call('INCR', 'n') end
local s = ('x'):rep(10) local function f() return #s end
local s = ('x'):rep(100000) local function f() return #s end
for _ = 1, 100000 do end local function f() return 1 end
for _ = 1, 9000000 do end local function f() return 1 end
"""
"""Functions that are kept, and functions whose state or library is too much for that."""


def guard_values(log):
    run_lines(log, f"QUORATE.FEED ADD {FEED} fed: 9, SET fed:a 1, XGROUP CREATE {FEED} g 0")
    run_lines(log, "XADD s 1 a 1, XGROUP CREATE s g 0, XREADGROUP GROUP g ann STREAMS s >")
    for keys in ("%W~*", f"%W~* ~{FEED}*", "%W~* ~quorate:*", "%W~* ~quorate:* %R~fed:*", "~*"):
        set_user(log, f"reset +@all {keys}")
        for call in REVEALING:
            run(log, call, ("EVAL", CALL, 0, *call.split()), user=APP)
            log.execute("a transaction", transaction([words_of(call)], APP))
        run(log, "QUORATE.FEED DEL quorate:feed:new")
    run(log, f"QUORATE.FEED DEL {FEED}", "FLUSHALL")


def flush_beside_locks(log):
    run(log, f"QUORATE.FEED ADD {FEED} fed: 99")
    for call in ("FLUSHALL", "FLUSHDB", "SWAPDB 0 1", "SWAPDB 1 2"):
        for send in (run, as_transaction, as_script):
            run_lines(log, LOCKS)
            run(log, f"XREVRANGE {FEED} + - COUNT 1")
            (result,) = decode_results(log.steps[-1].results)
            ((position, _),) = decode_reply(*result.outcomes)
            run(log, ("SET", "quorate:consumer:fed", position), "DEL quorate:consumer:appended")
            run(log, ("APPEND", "quorate:consumer:appended", position), "SET fed:b 1")
            watched = [Watched(0, b"quorate:locks", len(log.steps), False)]
            log.time_ms += 5
            send(log, call.split())
            log.execute("a lock is watched", transaction([], watched=watched))
            run(log, "KEYS *", "GET quorate:consumer:fed", "DEL quorate:lock:a:queue")
        run_lines(log, LOCKS)
        configure(log, "max-work-ms 10")
        as_transaction(log, call, "DEL quorate:locks", "SETRANGE long 15000000 x")
        configure(log, "max-work-ms 2000")
    run_lines(log, f"compare\nQUORATE.FEED DEL {FEED}, FLUSHALL")


def expire_fields(log):
    lines = EXPIRING_FIELDS.strip().replace(", ", "\n").splitlines()
    for size in (3, 100, 511, 600):
        run(log, adding("hash", "h", size))
        for line in lines:
            run_lines(log, line if line.startswith("wait") else f"{line}, MEMORY USAGE h")
        run_lines(log, "compare\nFLUSHALL")
        run(log, adding("hash", "h", size), "HEXPIRE h 900 FIELDS 1 1")
        configure(log, "max-work-ms 10")
        calls = [expand(line) for line in lines if not line.startswith("wait")]
        as_transaction(log, *calls, "SETRANGE long 15000000 x")
        configure(log, "max-work-ms 2000")
        run(log, "MEMORY USAGE h", "FLUSHALL")


def expire_fields_in_a_full_cluster(log):
    fill(log, *[adding("hash", f"h:{number}", 500) for number in range(3)])
    for number, send in enumerate((run, as_transaction, as_script)):
        for field in (0, 1):
            send(log, f"HEXPIRE h:{number} 900 FIELDS 1 {field}".split())
    run(log, "FLUSHALL")
    configure(log, "maxmemory 1gb")


def call_functions(log):
    others = [f"redis.register_function('other{number}', function() end)" for number in range(20)]
    for code in FUNCTIONS.strip().splitlines():
        source = "\n".join(["#!lua name=library", code, "redis.register_function('f', f)", *others])
        run(log, ("FUNCTION", "LOAD", "REPLACE", source))
        for call in ("FCALL f 0", "FCALL f 0", "FCALL other0 0"):
            run(log, call)


def use_new_rules(log):
    for part in (
        guard_values,
        expire_fields,
        expire_fields_in_a_full_cluster,
        call_functions,
        flush_beside_locks,
    ):
        part(log)


def rise_with_old_keys(log):
    """Level 10 has left the hashes unpacked, and has not set the locks apart."""
    for size in (3, 100, 500):
        run(log, adding("hash", f"h:{size}", size), f"HEXPIRE h:{size} 900 FIELDS 1 1")
    run_lines(log, LOCKS)
    level7.set_level(log, 11)
    run(log, "FCALL f 0")
    for size in (3, 100, 500):
        run(log, f"MEMORY USAGE h:{size}", f"HSET h:{size} a 1", f"MEMORY USAGE h:{size}")
    run_lines(log, "compare\nFLUSHALL, KEYS *")


def record_thresholds(log):
    configure(log, "maxmemory 1gb")  # with a limit, the digests include the computed memory
    for part in (
        use_new_rules,  # still by the rules of level 10
        rise_with_old_keys,
        level9.change_unpacked_collections,
        level9.remove_last_deadlines,
        level10.pack_hashes_after_a_delay,
        use_new_rules,
    ):
        part(log)


def record(name):
    log = level7.new_log(11, name)
    level7.set_level(log, 10)
    if name == "thresholds":
        record_thresholds(log)
    else:
        level7.set_level(log, 11)
        if name == "default":
            level9.use_all_rules(log, Choices(random.Random(name).randbytes(400_000)))
        elif name == "small":
            level8.run_scripts(log, name)
        else:
            level8.evict_unused_sessions(log)
        execute_commands(log)
        use_sessions(log)
    log.save(11, name)


if __name__ == "__main__":
    for name in settings_of(11):
        record(name)
