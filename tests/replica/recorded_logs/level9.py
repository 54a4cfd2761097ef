"""How the log of level 9 was recorded: `python -m tests.replica.recorded_logs.level9`.

Most logs start at level 8. Level 9 changes the work and memory of every command on a collection or
a deadline, so the log `default` repeats the calls of levels 7 and 8, and adds the new rules. See
`level2` before you record it again.

The log `thresholds` covers the rules that level 10 replaces. It was recorded later than the others,
with the source of release 0.5.0 in `PYTHONPATH`.
"""

import random

from tests.fuzz.choices import Choices
from tests.replica.recorded_logs import level7, level7_calls, level8
from tests.replica.recorded_logs.level4 import execute
from tests.replica.recorded_logs.level7 import configure, run, run_lines
from tests.replica.recorded_logs.level7_calls import expand
from tests.replica.recorded_logs.level8 import as_script, as_transaction, fill
from tests.replica.recorded_logs.log import execute_commands, settings_of, use_sessions

from quorate.kv.formats.subscriptions import CountSubscribers
from quorate.raft.entry import EntryKind

KINDS = {
    "list": ("RPUSH", "{0}"),
    "hash": ("HSET", "{0} v"),
    "set": ("SADD", "{0}"),
    "zset": ("ZADD", "1 {0}"),
}
"""The command that adds members to each type, and the arguments for one member."""

DURING_PACKING = """
RPUSH list:512 a
HSET hash:33 a 1
SREM set:257 0
RENAME zset:256 renamed
compare
MOVE hash:512 3
SWAPDB 0 3
SWAPDB 0 3
"""

AT_THE_LIMITS = """
RPUSH list 1..512, LMOVE list list LEFT RIGHT, LTRIM list 0 256, LPOP list, LINSERT list BEFORE 9 a
SADD set 1..512, SADD other a, SMOVE other set a, SREM set 1..256, SREM set a
HSET hash 1..1024, HSET hash a 1, HDEL hash 1..512, HDEL hash a
ZADD zset 1..1024, ZADD zset 1 a, ZREMRANGEBYRANK zset 0 255, ZPOPMIN zset
RPUSH long x^255, RPUSH long x^256, RPUSH long x^32257, RPUSH long x, LREM long 1 x^32257
HSET fields a 1 b 2, HEXPIRE fields 9 FIELDS 1 none, HEXPIRE fields 9 FIELDS 1 a
HPERSIST fields FIELDS 1 a, HSET fields c 3, EXPIRE fields 9, COPY fields copy
SSCAN set 0 COUNT 5, HSCAN hash 0 COUNT 5, ZSCAN zset 0 COUNT 5, SPOP set 3, HRANDFIELD hash 3
"""
"""Each call that fills a collection is followed by calls that unpack it, and pack it again."""

LONG_LISTS = """
RPUSH l 1..1100, LPUSH l a x^255 x^256 x^9000, RPUSH l x^40000, RPUSHX l b, LINDEX l 600
LSET l 600 x^300, LSET l 0 c, LINSERT l AFTER 128 x^9000, LINSERT l BEFORE none a
LPOS l 900 RANK -1
LRANGE l 120 140, LREM l 0 x^9000, LREM l -1 700, LPOP l, RPOP l 130, LMPOP 1 l LEFT COUNT 3
LMOVE l l LEFT RIGHT, RPOPLPUSH l l, COPY l m, LMOVE m l RIGHT LEFT, SORT m ALPHA STORE l
DUMP l, OBJECT ENCODING l, EXPIRE l 900, LTRIM l 0 499, LTRIM l 0 447, LPUSH l a, LTRIM l 0 255
RPUSH l x^14000 x^6000 x^9000 x^9000, RPOP l, RPOP l, RPOP l, RENAME m l
"""

SHRINKING = {
    "s": """
SADD s 1..520, SREM s 1..71, SPOP s, SADD s a, SPOP s 49, SMOVE s t 520, SUNIONSTORE s s
SADD s x^20000 y^20000, SREM s y^20000, SREM s x^20000, SPOP s 150
""",
    "z": """
ZADD z 1..1040, ZPOPMAX z 71, ZREM z 2, ZINCRBY z 1 4, ZREMRANGEBYSCORE z 0 99, ZRANGESTORE z z 0 -1
ZADD z 1 x^20000 1 y^20000, ZREM z y^20000, ZREM z x^20000, ZPOPMIN z 150
""",
    "h": """
HSET h 1..1040, HDEL h 1..142, HDEL h 143, HINCRBY h 145 1, HDEL h 145..600
HSET h a x^20000 b x^20000, HSET h b 1, HSET h a 1
""",
}
"""The calls on each key. They stop between half of the limits for packing and the limits."""

LAST_DEADLINES = (
    "HPERSIST h FIELDS 1 1",
    "HSET h 1 2",
    "HGETEX h PERSIST FIELDS 1 1",
    "HSETEX h FIELDS 1 1 2",
    "HDEL h 1",
    "HGETDEL h FIELDS 1 1",
    "HPEXPIRE h 0 FIELDS 1 1",
    "wait 5\nHLEN h",
)
"""The ways in which a hash loses its last deadline."""


def adding(kind, key, count):
    command, member = KINDS[kind]
    return f"{command} {key} " + " ".join(map(member.format, range(count)))


def pack_old_keys(log):
    """Clients change and move collections while entries pack them."""
    for size in (2, 32, 33, 256, 257, 512, 513):
        run(log, *(adding(kind, f"{kind}:{size}", size) for kind in KINDS))
    run(log, "SET text v EX 9000", "EXPIRE set:33 9000", "HEXPIRE hash:2 9000 FIELDS 1 0")
    run(log, "COPY list:256 copy DB 3", expand("RPUSH long x^32769"))
    level7.set_level(log, 9)
    for line in DURING_PACKING.strip().splitlines():
        log.time_ms += 7  # two of these entries pack some keys
        run_lines(log, line)
    for _ in range(2):
        log.time_ms += 25
        log.append("more keys are packed", EntryKind.NO_OP)
    run_lines(log, "compare\nFLUSHALL")


def cross_the_limits(log):
    """Each call has its own entry, so that the digests show when a key is converted."""
    lines = [[*map(expand, line.split(", "))] for line in AT_THE_LIMITS.strip().splitlines()]
    for calls in lines:
        for call in calls:
            run(log, call, ("MEMORY", "USAGE", call[1]))
    run_lines(log, "compare\nFLUSHALL")
    for calls in lines:
        as_transaction(log, *calls)
    run(log, "FLUSHALL")


def unpack_in_a_full_cluster(log):
    """Writes unpack collections until the account for that is used up."""
    fill(log, adding("hash", "hash", 512), adding("list", "list", 512), "RPUSH jobs a b c d")
    configure(log, "maxmemory 0")
    run(log, *[f"COPY {kind} {kind}:{n}" for kind in ("hash", "list") for n in range(70)])
    configure(log, "maxmemory 1")
    for send in (run, as_transaction, as_script):
        send(log, ("LMOVE", "jobs", f"list:{len(log.steps) % 69}", "LEFT", "LEFT"))
    for start in range(0, 60, 20):
        run(log, *[f"HSET hash:{n} new 1" for n in range(start, start + 20)])
    run(log, *[f"HEXPIRE hash:{n} 9 FIELDS 1 0" for n in range(60, 70)])
    run(log, "LMOVE jobs list:69 LEFT LEFT")
    run(log, "FLUSHALL")
    configure(log, "maxmemory 0")


def free_expired_keys(log):
    """More keys and fields expire than entries free, so writes free them."""
    expiring = (
        "for i = 1, 1500 do redis.call('SET', i, ('x'):rep(900), 'PX', 5) end "
        "for i = 1, 99 do redis.call('HSETEX', 'hash', 'PX', 5, 'FIELDS', 1, i, i) end"
    )
    execute(log, CountSubscribers(1, b"expiries", False, {b"c__keyevent@0__:expired": 1}))
    for limit, policy in (("0", "noeviction"), ("1mb", "noeviction"), ("1mb", "allkeys-lru")):
        configure(log, "maxmemory 0 notify-keyspace-events Ex")
        run(log, "FLUSHALL", ("EVAL", expiring, 0))
        configure(log, f"maxmemory {limit} maxmemory-policy {policy}")
        log.time_ms += 5
        for call in ("SET a 1", "SET b x^9000", "DEL a", "SETRANGE c 1500000 x"):
            run(log, expand(call))
    run(log, "FLUSHALL")
    configure(log, "maxmemory 0 maxmemory-policy noeviction notify-keyspace-events ")
    execute(log, CountSubscribers(1, b"none", True, {}))


def use_all_rules(log, choices):
    for part in (level7.call_every_command, level7.report_every_write, level7.undo_every_write):
        part(log, choices)
    run_lines(log, level7_calls.LARGE)
    for part in (level7.restore_dumps, cross_the_limits, unpack_in_a_full_cluster):
        part(log)
    level8.use_other_rules(log, choices)
    free_expired_keys(log)


def change_unpacked_collections(log):
    """The calls run one by one, and then in a transaction that is rolled back at `max-work-ms`."""
    for key, lines in {"l": LONG_LISTS, **SHRINKING}.items():
        first, *calls = map(expand, lines.strip().replace("\n", ", ").split(", "))
        for call in (first, *calls):
            run(log, call, f"MEMORY USAGE {key}")
        run_lines(log, "compare\nFLUSHALL")
        run(log, first)
        configure(log, "max-work-ms 10")
        as_transaction(log, *calls, "SETRANGE long 15000000 x")
        configure(log, "max-work-ms 2000")
        run(log, f"MEMORY USAGE {key}", "FLUSHALL")


def remove_last_deadlines(log):
    for size in (3, 256, 300):
        for removal in LAST_DEADLINES:
            run(log, "DEL h", adding("hash", "h", size), "HPEXPIRE h 5 FIELDS 1 1")
            run_lines(log, f"{removal}, MEMORY USAGE h, HSET h 2 w, MEMORY USAGE h")
    run(log, "FLUSHALL")


def grow_lists_in_a_full_cluster(log):
    fill(log, adding("list", "jobs", 600), adding("list", "taken", 512))
    for send in (run, as_transaction, as_script):
        for call in ("LMOVE jobs taken LEFT LEFT", "RPUSH jobs a", "SORT jobs STORE sorted"):
            send(log, call.split())
    run(log, "FLUSHALL")


def free_all_expired_keys(log):
    """A short write runs out of room, although it needs only a part of the expired data."""
    expiring = "for i = 1, 400 do redis.call('SET', i, ('x'):rep(10000), 'PX', 5) end"
    for send, policy in (
        (run, "noeviction"),
        (as_transaction, "noeviction"),
        (as_script, "noeviction"),
        (run, "allkeys-lru"),
    ):
        configure(log, f"maxmemory 0 maxmemory-policy {policy}")
        run(log, ("EVAL", expiring, 0))
        configure(log, "maxmemory 3mb")
        log.time_ms += 5
        send(log, ("SETRANGE", "large", 1_200_000, "x"))
        run(log, "FLUSHALL")


def record_thresholds():
    log = level7.new_log(9, "thresholds")
    level7.set_level(log, 9)
    configure(log, "maxmemory 1gb")  # with a limit, the digests include the computed memory
    change_unpacked_collections(log)
    remove_last_deadlines(log)
    grow_lists_in_a_full_cluster(log)
    free_all_expired_keys(log)
    log.save(9, "thresholds")


def record(name):
    log = level7.new_log(9, name)
    level7.set_level(log, 8)
    if name == "default":
        pack_old_keys(log)
        use_all_rules(log, Choices(random.Random(name).randbytes(400_000)))
    else:
        level7.set_level(log, 9)
        if name == "small":
            level8.run_scripts(log, name)
        else:
            level8.evict_unused_sessions(log)
    execute_commands(log)
    use_sessions(log)
    log.save(9, name)


if __name__ == "__main__":
    for name in settings_of(8):
        record(name)
    record_thresholds()
