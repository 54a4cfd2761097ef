"""How the log of level 8 was recorded: `python -m tests.replica.recorded_logs.level8`.

Each log begins at level 7, and takes its scripts and sessions along. The log `small` has the prices
of Lua, `crowded` a full table of sessions, and `default` the other rules. `Since.RULINGS` is in
`tests.classes.versions`. See `level2` on recording it anew.
"""

import random
from string import ascii_letters
from uuid import UUID

import msgspec
from tests.fuzz.choices import Choices
from tests.fuzz.drawn_calls import draw_call
from tests.kv.lua import script_twins
from tests.kv.lua.script_calls import PCALL, SHA
from tests.replica.recorded_logs import level7
from tests.replica.recorded_logs.level2 import DATE_MS
from tests.replica.recorded_logs.level4 import execute, set_user
from tests.replica.recorded_logs.level5 import transaction
from tests.replica.recorded_logs.level7 import configure, run, run_lines, words_of
from tests.replica.recorded_logs.level7_calls import expand
from tests.replica.recorded_logs.log import execute_commands, settings_of, use_sessions

from quorate.codec.batch import CLOSING_ACKED, OpenSession
from quorate.kv.formats.entries import LoggedCommand, ProposeMaxMemory, Watched, encode_request
from quorate.kv.formats.subscriptions import CountSubscribers
from quorate.node.upkeep.preferred_leader import LeaderPreference
from quorate.raft.entry import EntryKind

ENDLESS = "local a = ('a'):rep(1e6) local b = 'b' .. a while a < b do end"
"""Counts minutes of work in milliseconds."""

LUA = r"""
local before = os.clock() for _ = 1, 999 do end return {before .. '', os.clock() .. ''}
return {server.call('PING'), redis.REDIS_VERSION, redis.pcall('WAITAOF', 0, 0, 0)}
return redis.pcall('XREAD', 'BLOCK', 0, 'STREAMS', 'none', 0)
return {redis.error_reply('\255'), redis.status_reply('\254')}
local n = 0 local function f() n = n + 1 pcall(f) end f() return n
local n = 0 local function f() n = n + 1 f() end pcall(f) return n
local p = ('x'):rep(400) for i = 1000, 2500 do local _ = i .. p end
local p = ('x'):rep(1e6) local function f(n) pcall(f, n + 1, n .. p) end f(1)
local t = {a = 1} t.a = nil t.b = 1 for i = 1, 60 do local _ = ('x'):rep(1e6 + i) end next(t, 'a')
"""

OF_WORKERS = """
SADD workers me, HSET worker state busy, SET mutex me NX PX 9, SET position 2 IFEQ 1
SET new 1, SET new 1 EX 9, INCR position, LPUSH jobs new, HSET new a 1, HSET large b 1
SET lease x^256 NX EX 9, SET other x^257 NX EX 9
LMOVE jobs active LEFT RIGHT, EXPIRE worker 9000, XGROUP CREATE s g 0
XREADGROUP GROUP g ann COUNT 9 STREAMS s >, XACK s g 1, HSET taken a x^9000
INCR position, SET lease v EX 9, ZADD times 1 a, XADD s * a 1
HSET job a 1, XADD s * a 1
HSET taken b x^50000
HSET taken c x^50000
HDEL taken a b c, ZREM times a
"""
"""Each line runs as single commands, as a transaction and as a script."""


def write_of(call):
    return encode_request(LoggedCommand(0, "", words_of(call)))


def prefer(log, *fields):
    data = msgspec.msgpack.encode(LeaderPreference(*fields)) if fields else b""
    log.append("a preference", EntryKind.PREFERENCE, data)


def rise(log):
    """Makes the same calls before and after the raise."""
    level7.set_level(log, 7)
    library = "#!lua name=old\nredis.register_function('old', function() return os.clock() end)"
    for call in (("SCRIPT", "LOAD", PCALL), ("FUNCTION", "LOAD", library), "XADD s 1 a 1"):
        run(log, call)
    session = log.operate("a client's session", OpenSession())

    def call():
        log.write("a write, or its repetition", session, 1, write_of("INCR n"))
        for line in ("XREAD STREAMS s +", "BITCOUNT none a b", "BITPOS none 1 a", "MEMORY HELP"):
            run(log, line)
            run(log, ("EVALSHA", SHA, 0, *line.split()))
        run(log, "FCALL old 0")
        run(log, ("EVAL", ENDLESS, 0))
        prefer(log, {2: 0})

    call()
    level7.set_level(log, 8)
    call()
    log.write("it is closed", session, CLOSING_ACKED, acked=CLOSING_ACKED)
    log.write("a write after that", session, 2, write_of("INCR n"))


# --------------------------------------------------------------------- memory beside the data


def fold_replies(log):
    run(log, "FLUSHALL", "SETRANGE long 990000 x")
    read, count = write_of("GET long"), write_of("INCR n")
    log.execute("more replies than a node may store", read, read, count)
    sessions = [log.operate("a client's session", OpenSession()) for _ in range(7)]
    for session in sessions:
        log.time_ms += 1
        log.write("replies stay, after a gap", session, 2, count, b"", read)
    log.append("a comparison", EntryKind.COMPARISON)
    log.write("folded replies", sessions[0], 1, count, count, count, read, count)
    log.write("they are acknowledged", sessions[0], 5, count, acked=4)
    log.time_ms += 3_600_000
    run(log, "FLUSHALL")


def fill_caches_of_scripts(log):
    for number in range(4):
        run(log, ("SCRIPT", "LOAD", f"return {number} --" + "x" * 800_000))
    run(log, "SCRIPT FLUSH")


def exceed_subscriptions_and_events(log):
    counts = {b"c%d" % number: 500 for number in range(100)}
    execute(log, CountSubscribers(1, b"many", False, counts))
    execute(log, CountSubscribers(1, b"events", True, {b"c__keyevent@0__:set": 1}))
    configure(log, "notify-keyspace-events E$")
    script = "for i = 1, 100 do redis.call('SET', KEYS[1], i) end"
    run(log, ("EVAL", script, 1, "k" * 60_000), "FLUSHALL")
    configure(log, "notify-keyspace-events ")
    execute(log, CountSubscribers(1, b"none", True, {}))


# --------------------------------------------------------------------- scripts


def overrun(log):
    for ceiling_ms in (600_001, 600_000, 3_000):
        configure(log, f"max-work-ms {ceiling_ms}")
    for key in "aaaaaaabc":
        run(log, ("EVAL", ENDLESS, 1, key))
    log.append("a comparison", EntryKind.COMPARISON)
    for pause_ms in (602_998, 1):
        log.time_ms += pause_ms
        run(log, ("EVAL", ENDLESS, 1, "a"))
    run(log, ("FUNCTION", "LOAD", f"#!lua name=endless\n{ENDLESS}"))
    configure(log, "max-work-ms 2000")


def give_scripts_long_replies(log):
    run(log, "FLUSHALL", "SETRANGE a 1000000 x")
    for limit in ("10mb", "60mb"):
        configure(log, f"maxmemory {limit}")
        run(log, ("EVAL", "return #redis.call('MGET', unpack(ARGV))", 0, *"a" * 19))
    run(log, "FLUSHALL")


def run_scripts(log, name):
    level7.run_scripts(log, random.Random(name))
    configure(log, "maxmemory 1mb")
    for script in LUA.strip().splitlines():
        run(log, ("EVAL", script, 0))
    for script, keys, arguments in script_twins.generate(20, name):
        run(log, ("EVAL", script, len(keys), *keys, *arguments))
    run(log, ("EVAL", "+" * 50_000, 0))  # a failure costs the limit on compiling


# --------------------------------------------------------------------- a full cluster


def fill(log, *calls):
    configure(log, "maxmemory 0")
    log.execute("keys of a full cluster", transaction(map(words_of, ("FLUSHALL", *calls))))
    configure(log, "maxmemory 1")


def as_transaction(log, *calls):
    log.execute("a transaction", transaction(map(words_of, calls)))


def as_script(log, *calls):
    lines = [f"redis.call({', '.join(map(repr, call))})" for call in calls]
    run(log, ("EVAL", " ".join(lines), 0), "SCRIPT FLUSH")


def judge_every_write(log, choices):
    for command in level7.ALL:
        if command.is_write:
            calls = [draw_call(choices, command, DATE_MS) for _ in range(4)]
            fill(log, *level7.filling_for(calls), "SET ballast 1")
            writes = [*map(write_of, calls[:2]), *(transaction([call]) for call in calls[2:])]
            log.execute(command.name.upper(), *writes)


def lend_to_workers(log):
    keys = "HSET worker a 1, HSET large a x^270000, SET position 1, RPUSH jobs a b, XADD s 1 a 1"
    for send in (run, as_transaction, as_script):
        log.time_ms += 900_000  # earlier pops no longer count
        fill(log, *map(expand, keys.split(", ")), expand("RPUSH long x^30000"))
        for line in OF_WORKERS.strip().splitlines():
            send(log, *map(expand, line.split(", ")))
    run(log, "RPOP long")
    for field in "abc":
        as_transaction(log, expand(f"HSET taken {field} x^50000"))
    run(log, *[("SADD", f"{prefix}:set", "x" * 30_000) for prefix in ascii_letters[:7]])
    hog = "#!lua flags=allow-oom\nreturn redis.call('SETRANGE', KEYS[1], 2000000, 'x')"
    for number in range(3):
        run(log, ("EVAL", hog, 1, number))
    run_lines(log, "DEL 0 1 2\nwait 9000\ncompare")


def return_jobs(log):
    jobs = [f'{{"id":"{UUID(int=number)}"}}' for number in range(3)]
    plain = "a job without any id"
    fill(log, ("RPUSH", "jobs", jobs[0], plain, "last"), ("ZADD", "due", 1, jobs[1], 2, plain))
    for taking in ("LPOP jobs 2", ("ZREM", "due", jobs[1]), "ZPOPMIN due"):
        run(log, taking)
        for job in (*(each.replace("}", ',"retry":1}') for each in jobs), plain):
            run(log, *[("RPUSH", "retries", job)] * 2)


def keep_feeds_in_the_margin(log):
    fill(log, "QUORATE.FEED ADD quorate:feed:a a 9999", expand("SET a x^16000"))
    run(log, *["EXPIRE a 9"] * 80, "XLEN quorate:feed:a", "QUORATE.FEED DEL quorate:feed:a")
    run(log, "FLUSHALL")
    configure(log, "maxmemory 0")


# --------------------------------------------------------------------- the logs


def evict_unused_sessions(log):
    used, unused = (log.operate("a client's session", OpenSession()) for _ in range(2))
    log.write("one is used", used, 1, write_of("INCR n"))
    for pause_ms in (2_000, 1):
        log.time_ms += pause_ms
        log.operate("a third session", OpenSession())
    for session in (used, unused):
        log.write("only one is left", session, 1, write_of("INCR n"))


def retry_transactions(log):
    for line in ("DEL retried", "DEL retried", "SET retried 1", "SET other 1"):
        watched = [Watched(0, b"retried", len(log.steps), False)]
        run(log, line)
        log.execute(f"a retry after {line}", transaction([], watched=watched))
    run(log, "HSET fields a 1", "HDEL fields b", "SETBIT retried 0 0", "GETEX other PERSIST")
    for part, keys in enumerate((4096, 4097, 4096)):
        watched = [Watched(0, b"%d:%d" % (part, n), len(log.steps), True) for n in range(keys)]
        log.execute(f"{keys} watched keys are gone", transaction([], watched=watched))
    run(log, "SWAPDB 0 1")  # which forgets their slots


def use_other_rules(log, choices):
    execute(log, ProposeMaxMemory(2**20))  # only a fitted limit gives the least room for replies
    for part in (fold_replies, fill_caches_of_scripts, exceed_subscriptions_and_events, overrun):
        part(log)
    give_scripts_long_replies(log)
    judge_every_write(log, choices)
    for part in (lend_to_workers, return_jobs, keep_feeds_in_the_margin):
        part(log)
    set_user(log, "on")
    level7.call_from_scripts(log, choices)
    for part in (level7.reach_limits, level7.evict, level7.serve_blocked_clients, level7.publish):
        part(log)
    retry_transactions(log)
    prefer(log)
    prefer(log, {1: 3, 3: 0}, log.time_ms + 3_600_000)
    level7.change_dates_and_history(log)


def record(name):
    log = level7.new_log(8, name)
    rise(log)
    if name == "default":
        use_other_rules(log, Choices(random.Random(name).randbytes(400_000)))
    elif name == "small":
        run_scripts(log, name)
        level7.change_settings(log)
    else:
        evict_unused_sessions(log)
    execute_commands(log)
    use_sessions(log)
    log.save(8, name)


if __name__ == "__main__":
    for name in settings_of(8):
        record(name)
