"""How the log of level 5 was recorded: `python -m tests.replica.recorded_logs.level5`.

It has drawn calls of every new command with the steps that they spend, their permissions, fields
that expire, and `maxmemory`. See `level2` on recording it anew.
"""

import random

from tests.fuzz.choices import Choices
from tests.fuzz.drawn_calls import draw_call, first_calls
from tests.replica.recorded_logs.level2 import DATE_MS
from tests.replica.recorded_logs.level4 import APP, execute, set_user
from tests.replica.recorded_logs.log import SETTINGS, Recorder, execute_commands, use_sessions

from quorate.kv.catalogue import COMMANDS
from quorate.kv.definitions.access import CATEGORIES
from quorate.kv.formats.entries import (
    LoggedCommand,
    LoggedTransaction,
    SetMaxMemory,
    Watched,
    encode_request,
)
from quorate.kv.machine import KeyValueMachine
from quorate.raft.entry import EntryKind
from quorate.replica.records import LevelChange
from quorate.replica.replicated_state import ReplicatedState, encode_level
from quorate.replica.sessions import SessionTable

NEW = [command for _, command in sorted(COMMANDS.items()) if command.level == 5]
ON_ANY_TYPE = [COMMANDS[name] for name in b"COPY MOVE RENAME TYPE OBJECT MEMORY HSET HDEL".split()]
CALLS_OF_EACH = 24


def transaction(calls, user="", watched=()):
    return encode_request(LoggedTransaction(user, [*watched], [(0, words) for words in calls]))


def request(line):
    return encode_request(LoggedCommand(0, "", line.encode().split()))


def call_every_command(log, choices):
    """Each command gets new keys; mostly of its own type, so that a replay is quick."""
    for command in NEW + ON_ANY_TYPE:
        calls = [draw_call(choices, command, DATE_MS) for _ in range(CALLS_OF_EACH)]
        named = {word for words in calls for word in words}
        filling = [[b"FLUSHALL"], *(words for words in first_calls() if words[1] in named)]
        log.execute(command.name.upper(), transaction(filling + calls))
        log.note_spent()
    log.execute("FLUSHALL", request("FLUSHALL"))


def check_every_command(log, choices):
    """The watched key has changed, so a transaction is checked and never executed."""
    calls = [draw_call(choices, command, DATE_MS) for command in NEW * 2]
    writes = [transaction([words], APP, [Watched(0, b"watched", 0, True)]) for words in calls]
    for rules in (
        *(f"~* +@all -@{category}" for category in CATEGORIES),
        *("+@all ~watched", "+@all %R~*", "+@all %W~*", "+@all %R~* ~*2", "+@all %W~* ~*2"),
    ):
        set_user(log, f"reset {rules}")
        log.execute(f"every command with {rules}", *writes)
    set_user(log, "reset ~* +@all -config|set")
    execute(log, SetMaxMemory(APP, 1))
    log.execute("a key", request("SET a 1"))
    execute(log, SetMaxMemory("", 1))
    log.execute("every command above maxmemory", *writes)


def expire_fields(log):
    """More fields expire at once than one entry frees."""
    names = [str(number) for number in range(300)]
    log.execute("fields", request(f"HSET h stays 1 {' 1 '.join(names)} 1"))
    log.execute("deadlines", request(f"HPEXPIRE h 2 FIELDS 300 {' '.join(names)}"))
    watched = Watched(0, b"h", len(log.steps), True)
    for line in ("HLEN h", "HGETALL h", "HSET h 99 2", "HINCRBY h 98 1", "HRANDFIELD h -3"):
        log.time_ms += 1
        log.execute(line, transaction([], watched=[watched]), request(line))
    log.time_ms += 100
    log.execute("too many steps", request("HRANDFIELD h -300000"))


def limit_memory(log):
    for size in (1, 1_000, 0):
        log.execute("FLUSHALL", request("FLUSHALL"))
        execute(log, SetMaxMemory("", size))
        for line in ("RPUSH l a b", "SADD s a b", "LPOP l", "SPOP s"):
            log.execute(line, request(line))
        execute_commands(log)


def postpone(log):
    members = " ".join(f"{number} {number}" for number in range(2_000))
    log.execute("a large sorted set", request(f"ZADD large {members}"))
    log.execute("more than one entry may do", *[request("ZUNIONSTORE copy 1 large")] * 20)


if __name__ == "__main__":
    for name, (max_value_bytes, limits) in SETTINGS.items():
        machine, sessions = KeyValueMachine(max_value_bytes), SessionTable(limits)
        log = Recorder(ReplicatedState(machine, sessions, latest_level=5))
        choices = Choices(random.Random(name).randbytes(200_000))
        for level in (4, 5):
            log.append(f"level {level}", EntryKind.LEVEL, encode_level(LevelChange(level, DATE_MS)))
            execute(log, SetMaxMemory("", 2**40))  # with a limit, digests cover the size
            for line in ("HSET h a 1", "MEMORY USAGE h", "HGETALL h"):
                log.execute(line, request(line))
        call_every_command(log, choices)
        expire_fields(log)
        if name == "default":  # a session with small limits takes only a few writes at a time
            check_every_command(log, choices)
        limit_memory(log)
        use_sessions(log)
        if name == "default":
            postpone(log)
        log.save(5, name)
