"""How the log of level 7 was recorded: `python -m tests.replica.recorded_logs.level7`.

Level 7 counts all work, so the log has every command, old or new, and each entry has its
`outputs`. The log `small` has Lua, settings and users, and `default` all the rest.
See `level2` on recording it anew.
"""

import random
from zlib import crc32

from tests.fuzz.choices import Choices
from tests.fuzz.drawn_calls import draw_call, first_calls, first_stream_calls
from tests.kv.lua.hostile import ENDLESS
from tests.kv.lua.library_calls import SIGNATURES, generate
from tests.kv.lua.script_calls import CALLS, LIBRARY, PCALL, SHA
from tests.kv.lua.slow_calls import SLOW_CALLS
from tests.replica.recorded_logs import level3, level4, level6, level7_calls
from tests.replica.recorded_logs.level2 import DATE_MS, execute_calls
from tests.replica.recorded_logs.level4 import APP, execute, set_user
from tests.replica.recorded_logs.level5 import transaction
from tests.replica.recorded_logs.log import Recorder, execute_commands, settings_of, use_sessions
from tests.replica.recorded_logs.outputs import take_outputs

from quorate.codec.batch import OpenSession, decode_results
from quorate.kv.catalogue import COMMANDS
from quorate.kv.commands.dumps.plain import with_plain_value
from quorate.kv.commands.families import DATA_FAMILIES
from quorate.kv.data.settings import EvictionPolicy
from quorate.kv.definitions.access import CATEGORIES
from quorate.kv.definitions.demand import Side
from quorate.kv.definitions.settings import CLUSTER_SETTINGS
from quorate.kv.formats.entries import (
    Attempt,
    ChangeSettings,
    LoggedCommand,
    MarkReads,
    ProposeMaxMemory,
    PutBack,
    SetMaxMemory,
    Shrink,
    Watched,
    decode_reply,
    encode_request,
)
from quorate.kv.formats.subscriptions import CountSubscribers, DropSubscribers
from quorate.kv.machine import KeyValueMachine
from quorate.raft.entry import EntryKind, encode_date
from quorate.replica.records import LevelChange
from quorate.replica.replicated_state import ReplicatedState, encode_level
from quorate.replica.sessions import SessionTable
from quorate.replica.state_machine import NewHistory

ALL = [command for _, command in sorted(COMMANDS.items()) if command.level <= 7]
NEW = [command for command in ALL if command.level == 7]


def words_of(call):
    words = call.split() if isinstance(call, str) else call
    return [word if isinstance(word, bytes) else str(word).encode() for word in words]


def run(log, *calls, user=""):
    """Executes calls in one entry, each as a command of its own."""
    requests = [LoggedCommand(0, user, words_of(call)) for call in calls]
    log.execute(requests[-1].arguments[0].decode(), *map(encode_request, requests))


def run_lines(log, lines):
    """Executes each line in an entry. `wait` passes milliseconds, and `compare` is a round."""
    for line in lines.strip().splitlines():
        match line.split():
            case ["wait", time_ms]:
                log.time_ms += int(time_ms)
            case ["compare"]:
                log.append("a comparison", EntryKind.COMPARISON)
            case _:
                run(log, *map(level7_calls.expand, line.split(", ")))


def configure(log, settings, user=""):
    words = settings.split(" ")
    execute(log, ChangeSettings(user, dict(zip(words[::2], words[1::2], strict=True))))


def draw_writes(choices, family, count):
    writes = [each for each in family.commands.values() if each.is_write and each in ALL]
    return [draw_call(choices, command, DATE_MS) for command in writes * count]


def filling_for(calls):
    named = {word for words in calls for word in words}
    first = (*first_calls(), *first_stream_calls())
    return [[b"FLUSHALL"], *(words for words in first if named & {*words[1:3], words[-2]})]


# --------------------------------------------------------------------- commands


def call_every_command(log, choices):
    for command in ALL:
        count = 24 if command in NEW else 6
        calls = [draw_call(choices, command, DATE_MS) for _ in range(count)]
        requests = [encode_request(LoggedCommand(0, "", words)) for words in calls]
        log.execute(command.name.upper(), transaction(filling_for(calls)), *requests)


def report_every_write(log, choices):
    """Each write has its key-space events, and its entries in a feed."""
    execute(log, CountSubscribers(1, b"events", False, {b"p__key*": 1}))
    configure(log, "notify-keyspace-events KEAn")
    run(log, "FLUSHALL", ("QUORATE.FEED", "ADD", "quorate:feed:all", "", 20))
    for family in DATA_FAMILIES:
        if calls := draw_writes(choices, family, 5):
            run(log, *filling_for(calls), *calls)
    run_lines(log, level7_calls.EVENTS)
    execute_commands(log)
    run(log, "QUORATE.FEED DEL quorate:feed:all", "FLUSHALL")
    configure(log, "notify-keyspace-events ")
    execute(log, CountSubscribers(1, b"none", True, {}))


def call_from_scripts(log, choices):
    run(log, ("SCRIPT", "LOAD", PCALL))
    calls = [draw_call(choices, command, DATE_MS) for command in ALL]
    run(log, *filling_for(calls), *[("EVALSHA", SHA, 0, *words) for words in calls], "FLUSHALL")
    for start in range(0, len(CALLS), 10):
        run(log, *CALLS[start : start + 10])


def check_new_commands(log, choices):
    """The watched key has changed, so a transaction is checked and never executed."""
    calls = [draw_call(choices, command, DATE_MS) for command in NEW]
    calls += map(words_of, level7_calls.SUBCOMMANDS.split(","))
    writes = [transaction([words], APP, [Watched(0, b"watched", 0, True)]) for words in calls]
    for rules in (
        *(f"~* &* +@all -@{category}" for category in CATEGORIES),
        *("+@all ~watched", "+@all %R~*", "+@all %W~* ~watched", "+@all %R~* ~*2 &1"),
    ):
        set_user(log, f"reset {rules}")
        log.execute(f"new commands with {rules}", *writes)
    set_user(log, "reset ~* &* +@all -config|set")
    configure(log, "maxmemory 1", APP)
    run(log, "SET a 1")
    configure(log, "maxmemory 1")
    log.execute("new commands above maxmemory", *writes)
    configure(log, "maxmemory 0")


def undo_every_write(log, choices):
    """A transaction passes the limit on work after the writes of a family."""
    for family in DATA_FAMILIES:
        if calls := draw_writes(choices, family, 3):
            configure(log, "max-work-ms 2000")
            log.execute("keys to change", transaction(filling_for(calls)))
            configure(log, "max-work-ms 10")
            log.execute("undone", transaction([*calls, words_of("SETRANGE long 15000000 x")]))
    configure(log, "max-work-ms 2000")


def restore_dumps(log):
    run(log, "FLUSHALL", *first_calls(), *first_stream_calls(), "HPEXPIRE hash:2 900 FIELDS 1 0")
    run(log, ("FUNCTION", "LOAD", "REPLACE", LIBRARY), "XDEL stream:32 3")
    keys = ("text:2", "list:140", "hash:2", "hash:140", "set:32", "zset:140", "stream:32")
    for key in keys:
        run(log, f"DUMP {key}")
        payload = _last_reply(log)
        calls = (
            ("RESTORE", key, 0, payload),
            ("RESTORE", key, 1, payload, "REPLACE", "ABSTTL"),
            ("RESTORE", key, 0, payload[:-1]),
            ("RESTORE", key, 5_000, payload, "FREQ", 1),
        )
        run(log, *[with_plain_value(words_of(call), 2**20, lambda _size: None) for call in calls])
        run(log, f"OBJECT ENCODING {key}", f"MEMORY USAGE {key}")
    run(log, "FUNCTION DUMP")
    run(log, ("FUNCTION", "RESTORE", _last_reply(log), "REPLACE"))
    log.append("a comparison of all types", EntryKind.COMPARISON)
    run(log, "FLUSHALL")


def _last_reply(log):
    (result,) = decode_results(log.steps[-1].results)
    return decode_reply(*result.outcomes)


def reach_limits(log):
    """A command, a transaction and a script pass the limits on work, memory and replies."""
    fill = "for i = 1, 1e9 do redis.call('SETRANGE', i, 100000, 'x') end"
    for settings, calls in {
        "max-work-ms 10": ["SET a 1", "SETRANGE b 15000000 x", ("EVAL", fill, 0)],
        "max-work-ms 2000 maxmemory 100kb": ["SETRANGE b 9000000 x", ("EVAL", fill, 0)],
        "maxmemory 200kb": ["SET a 1", ("MSET", "a", bytes(2_000_000), "a", 2)],
        "maxmemory 10mb": ["SETRANGE a 1000000 x", "MGET" + " a" * 80, "DEL a"],
    }.items():
        configure(log, settings)
        log.execute(settings, transaction(map(words_of, calls)))
        for call in calls:
            run(log, call)
    configure(log, "maxmemory 0")
    watched = [Watched(0, b"missing", len(log.steps), False)]
    for line in ("FLUSHALL", "SWAPDB 0 1", "SET a 1", "SWAPDB 0 1"):
        run(log, line)
        log.execute(f"a missing key is watched, after {line}", transaction([], watched=watched))
    log.execute("a long transaction", transaction([words_of("DEL a")] * 12_000))
    run(log, *["SETRANGE a 5000000 x", "DEL a"] * 8, "FLUSHALL")  # the last ones are postponed
    run(log, "FLUSHALL")


def evict(log):
    for policy in EvictionPolicy:
        configure(log, f"maxmemory 12kb maxmemory-policy {policy.value}")
        run(log, "MSET a 1 b 2", "SET c 3 EX 800", "SWAPDB 0 1")
        run(log, *[f"SET {n} {'v' * 200}" + f" EX {900 - n}" * (n % 3 > 0) for n in range(60)])
        execute(log, MarkReads([crc32(b"%d" % n) for n in range(0, 60, 4)]))
        log.time_ms += 61_000
        run(log, "GET 57", "OBJECT FREQ 57", "OBJECT IDLETIME 56", "SETRANGE long 3000 x")
        configure(log, "maxmemory 4kb")
        execute(log, Shrink())
        log.append("a comparison", EntryKind.COMPARISON)
        run(log, "FLUSHALL")
    execute(log, CountSubscribers(1, b"evictions", False, {b"c__keyevent@0__:evicted": 1}))
    for policy in ("allkeys-lru", "volatile-ttl", "volatile-random"):
        configure(log, f"maxmemory 150kb maxmemory-policy {policy} notify-keyspace-events Ee")
        script = "for i = 1, 2000 do redis.call('SET', i, i, 'EX', i) end"
        run(log, ("EVAL", script, 0))
        log.time_ms += 1_600_000 * (policy == "allkeys-lru")  # more expire than entries free
        run(log, "SETRANGE long 140000 x")
        run(log, "DBSIZE", "KEYS 19?0", "FLUSHALL")
    configure(log, "maxmemory 0 maxmemory-policy noeviction notify-keyspace-events ")


# --------------------------------------------------------------------- scripts


def run_scripts(log, draws):
    """Loops end after a few rounds, so that their work shows and not the limit."""
    configure(log, "max-work-ms 10")
    for script in (*level6.LUA.strip().splitlines(), *level7_calls.LUA.strip().splitlines()):
        run(log, ("EVAL", script, 0))
    for script in (*ENDLESS.values(), *SLOW_CALLS.values()):
        short = script.replace("1e99 do", "9 do").replace("1e9 do", "2 do")
        run(log, ("EVAL", short, 0, b"0" * 300, b"\0" * 300))
    for name in SIGNATURES:
        calls = (f"{{pcall(function() {generate(name, draws)} end)}}" for _ in range(4))
        run(log, ("EVAL", f"return {{{', '.join(calls)}}}", 0))
    configure(log, "max-work-ms 2000")
    run(log, ("EVAL", "local t = {} " + "t[1] = t[2] or {} " * 4_000, 0))  # slow to compile
    level6.refuse(log)


# --------------------------------------------------------------------- other kinds of entry


def propose_limits(log):
    for write in (ProposeMaxMemory(2**30), ProposeMaxMemory(2**20, False), SetMaxMemory("", 0)):
        execute(log, write)
    execute(log, ProposeMaxMemory(2**30))


def change_settings(log):
    for name in CLUSTER_SETTINGS:
        writes = [ChangeSettings("", {name: text}) for text in ("-1", "yes", "50")]
        log.execute(name, *map(encode_request, writes))
    configure(log, "maxmemory 0 unknown 1")
    configure(log, "maxmemory 0 max-work-ms 2000")


def serve_blocked_clients(log):
    run(log, "FLUSHALL", "RPUSH jobs a b c", "ZADD ranks 1 a 2 b", "XGROUP CREATE s g $ MKSTREAM")
    now_ms = DATE_MS + log.time_ms
    for line, deadline_ms in (
        *(("BLPOP none jobs 0", 0), ("BLPOP jobs 0", now_ms - 1), ("BLPOP jobs 0", now_ms)),
        *(("BZPOPMIN ranks 0", 0), ("BLMOVE jobs done LEFT LEFT 0", 0), ("BRPOP jobs 0", 0)),
        *(("BLPOP ranks 0", 0), ("XREADGROUP GROUP g c BLOCK 0 STREAMS s >", 0)),
    ):
        execute(log, Attempt(7, 0, "", words_of(line), deadline_ms))
    for key, side, scores in (
        *((b"jobs", Side.LEFT, []), (b"jobs", Side.RIGHT, []), (b"ranks", Side.BY_SCORE, [5, 6])),
        *((b"ranks", Side.LEFT, []), (b"ranks", Side.BY_SCORE, [])),
    ):
        execute(log, PutBack(0, key, side, [b"a", b"b"], [float(each) for each in scores]))


def publish(log):
    execute(log, CountSubscribers(1, b"a", False, {b"cnews": 2, b"pn*": 1, b"snews": 1}))
    execute(log, CountSubscribers(2, b"b", False, {b"cnews": 1, b"p*[s]": 3, b"cother": 1}))
    since = len(log.steps)
    run_lines(log, level7_calls.MESSAGES)
    set_user(log, "reset +@all ~* &other")
    run(log, "PUBLISH news a", "PUBLISH other a", ("EVAL", PCALL, 0, "PUBLISH", "n", 1), user=APP)
    for write in (
        *(DropSubscribers(2, since - 1), DropSubscribers(2, since)),
        *(CountSubscribers(1, b"c", False, {b"cnews": 0}), CountSubscribers(1, b"d", True, {})),
    ):
        execute(log, write)
        run(log, "PUBLISH news a")


def change_dates_and_history(log):
    looks = ("QUORATE.TOKEN", "QUORATE.CLOCK", "PEXPIRETIME lease", "XADD fed:s * a 1")
    run(log, "SET lease v EX 9000", "QUORATE.FEED ADD quorate:feed:f fed: 5")
    for kind, data in (
        (EntryKind.DATE, encode_date(DATE_MS - 3_600_000)),
        (EntryKind.COMPARISON, b"\1"),
        (EntryKind.NO_OP, encode_date(DATE_MS + 60_000)),
        (EntryKind.DATE, encode_date(DATE_MS + 7_200_000)),
        (EntryKind.CONFIGURATION, NewHistory(DATE_MS + 9_000_000).encode()),
        (EntryKind.CONFIGURATION, NewHistory(DATE_MS, least_token=2**62).encode()),
    ):
        log.append(kind.name, kind, data)
        run(log, *looks)
    run(log, "QUORATE.FEED LIST", "QUORATE.FEED DEL quorate:feed:f")


def abandon_replies(log):
    """Sessions with many replies are ended when another one is opened."""
    configure(log, "maxmemory 1mb")
    session = log.operate("a client's session", OpenSession())
    write = encode_request(LoggedCommand(0, "", [b"INCR", b"n"]))
    log.write("many replies", session, 1, *[write] * 200)
    log.time_ms += 600_000
    log.operate("another session", OpenSession())
    log.write("a repeated write", session, 200, write)
    configure(log, "maxmemory 0")


def new_log(level, name):
    max_value_bytes, limits = settings_of(level)[name]
    machine = KeyValueMachine(max_value_bytes)
    machine.listen()
    state = ReplicatedState(machine, SessionTable(limits), latest_level=level)
    return Recorder(state, take_outputs)


def set_level(log, level):
    log.append(f"level {level}", EntryKind.LEVEL, encode_level(LevelChange(level, DATE_MS)))


def record(name):
    log = new_log(7, name)
    for level in (6, 7):
        set_level(log, level)
        run(log, "XADD s 1 a 1", "SET k v IFNE w", ("EVAL", "return 1", 0))
        propose_limits(log)
    if name == "default":  # a session with small limits takes only a few writes at a time
        choices = Choices(random.Random(name).randbytes(400_000))
        set_user(log, "on")
        for part in (call_every_command, report_every_write, undo_every_write, call_from_scripts):
            part(log, choices)
        check_new_commands(log, choices)
        execute_calls(log, level3.CALLS)
        for lines in (level7_calls.STREAMS, level7_calls.FEEDS, level7_calls.LARGE):
            run_lines(log, lines)
        for part in (restore_dumps, reach_limits, evict, abandon_replies):
            part(log)
        for part in (serve_blocked_clients, publish, change_dates_and_history):
            part(log)
    else:
        run_scripts(log, random.Random(name))
        change_settings(log)
        level4.change_rules(log)
        level4.delete_users(log)
        level4.change_default(log)
    execute_commands(log)
    use_sessions(log)
    log.save(7, name)


if __name__ == "__main__":
    for name in settings_of(7):
        record(name)
