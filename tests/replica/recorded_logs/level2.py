"""How the log of level 2 was recorded: `python -m tests.replica.recorded_logs.level2`.

The level is released. Recording its log anew would hide a change of what its entries do. A later
level gets a log of its own.
"""

from tests.replica.recorded_logs.log import SETTINGS, Recorder, execute_commands, use_sessions

from quorate.kv.formats.entries import LoggedCommand, LoggedTransaction, Watched, encode_request
from quorate.kv.machine import KeyValueMachine
from quorate.raft.entry import EntryKind, encode_date
from quorate.replica.records import LevelChange
from quorate.replica.replicated_state import ReplicatedState, encode_level
from quorate.replica.sessions import SessionTable

DATE_MS = 1_700_000_000_000

CALLS = """
SET k 1
SET k 2 NX
SET k 2 XX
SET new 1 XX
SET new 1 NX
SET k 3 GET
SET none 3 GET
SET k 4 NX GET
SET k 1234567890123456789012345
SET k v EX 10
SET k w KEEPTTL
SET k x
SET k v PX 10
SET k v EXAT 1700000100
SET k v PXAT 1700000100000
SET k v PXAT 1
SET k v EX 0
SET k v EX 9223372036854775807
SET k v EX 1 PX 1
SET k v EX
SET k v UNKNOWN
SET k
APPEND k yz
APPEND k 1234567890123456789012345
MSET a 1 b 2 a 3
MSET a 1 b
MSET a 1 b 1234567890123456789012345
INCRBY n 5
INCRBY n -7
INCRBY n 9223372036854775807
INCRBY n 9223372036854775807
INCRBY n 1.5
INCRBY k 1
EXPIRE n 100
EXPIRE n 50 GT
EXPIRE n 50 LT
EXPIRE n 70 NX
EXPIRE n 70 XX
EXPIRE n 70 NX XX
EXPIRE n 70 GT LT
EXPIRE n 9223372036854775807
EXPIRE missing 1
EXPIRE b 0
INCRBY n 1
DEL a b missing
HSET h f 1 g 2 f 3
HSET h f 4 i 5
HSET h f 1 g
HSET h f 1234567890123456789012345
HSET k f v
EXPIRE h 100
HSET h new 6
APPEND h x
INCRBY h 1
SET c old
SET c new IFEQ other
SET c new IFEQ old
SET c newer IFEQ new GET EX 50
SET missing v IFEQ v
SETNX c v
SETNX e v
SETEX e 10 v
SETEX e 0 v
PSETEX e 10500 w
GETSET e x
GETSET h x
GETEX c
GETEX c PERSIST
GETEX c PXAT 1700000200000
GETEX c EXAT 1
GETDEL e
GETDEL e
MSETNX e 1 f 2
MSETNX f 3 g 4
INCR e
DECR e
DECRBY e 5
DECRBY e -9223372036854775808
INCRBYFLOAT e 0.1
INCRBYFLOAT e 3.0e3
INCRBYFLOAT e 1e-17
INCRBYFLOAT e x
INCRBYFLOAT h 1
SETRANGE f 3 abc
SETRANGE f -1 abc
SETRANGE f 100000000 abc
SETBIT f 7 1
SETBIT f 70 1
SETBIT f 70 2
SETBIT f -1 1
BITOP AND r f e
BITOP OR r f e missing
BITOP XOR f f f
BITOP NOT r f
BITOP NOT r f f
BITOP AND r missing
PEXPIRE f 100000
EXPIREAT f 1700000300
PEXPIREAT f 1700000300001 GT
PERSIST f
PERSIST f
RENAME f moved
RENAME f moved
RENAME h h2
RENAMENX h2 h
RENAMENX h moved
EXPIRE moved 1000
RENAME moved e
UNLINK e c missing
SET h v GET
SET h v XX KEEPTTL
SET h v NX
DEL h
HSET h f 1 g 2
HDEL h f f missing
HDEL h g
HDEL h g
HDEL k f
wait 69999
GET n
wait 1
GET n
select 15
SET k other
SET short v PX 100
APPEND short v
select 3
SET k third PX 100
wait 100
select 16
SET k none
select 0
GET k
SWAPDB 0 3
SWAPDB 0 0
SWAPDB 15 16
SWAPDB one 1
NONE k
set k v
FLUSHALL now
SET last v
select 3
FLUSHDB
SET k v PX 100000
select 0
FLUSHALL
SET k v
select 15
SET k other
FLUSHALL ASYNC
SET k v
"""
"""Commands as they reach the log. Not from there: `wait` passes milliseconds, `select` chooses a
database."""


def execute_calls(log, calls=CALLS):
    database = 0
    for line in calls.split("\n")[1:-1]:
        match line.split():
            case ["wait", time_ms]:
                log.time_ms += int(time_ms)
            case ["select", number]:
                database = int(number)
            case words:
                request = LoggedCommand(database, "", [word.encode() for word in words])
                log.execute(f"{line} (database {database})", encode_request(request))


def expire_many(log):
    """More keys than one entry frees."""
    words = [[b"SET", b"%d" % key, b"", b"PX", b"5"] for key in range(1010)]
    log.execute("many keys", *[encode_request(LoggedCommand(0, "", each)) for each in words])
    log.time_ms += 5
    log.append("most are freed", EntryKind.NO_OP)
    log.append("the others are freed", EntryKind.NO_OP)


def grow_hash(log):
    """It is stored in another way from 129 fields on."""
    fields = [b"%d" % number for number in range(130)]
    for words in (
        [b"HSET", b"large", *fields],
        [b"HSET", b"large", *[word for field in fields for word in (field, b"")]],
        [b"HDEL", b"large", *fields[3:]],
        [b"HSET", b"large", b"3", b"again"],
    ):
        log.execute(
            f"{words[0].decode()} of {len(words)} words",
            encode_request(LoggedCommand(0, "", words)),
        )


def transact(log):
    calls = [(0, b"SET t 1".split()), (0, b"INCR t".split()), (3, b"GET t".split())]
    calls += [(0, b"APPEND large x".split()), (0, b"GETSET t new".split()), (0, [b"PING"])]
    log.execute("a key to watch", encode_request(LoggedCommand(0, "", b"SET t 0".split())))
    index = len(log.steps)
    for title, watched in {
        "transaction": [],
        "watched keys": [Watched(0, b"t", index + 1, True), Watched(3, b"none", index, False)],
        "a key has changed": [Watched(0, b"t", index, True)],
        "a key has expired": [Watched(0, b"none", index, True)],
        "a database that is none": [Watched(16, b"none", index, True)],
    }.items():
        log.execute(title, encode_request(LoggedTransaction("", watched, calls)))


def change_dates(log):
    log.execute(
        "a key that expires", encode_request(LoggedCommand(0, "", b"SET k v EX 60".split()))
    )
    log.append("an earlier date counts for nothing", EntryKind.NO_OP, encode_date(DATE_MS))
    date_ms = DATE_MS + log.time_ms + 60_000
    log.append("the date moves on after an outage", EntryKind.NO_OP, encode_date(date_ms))


if __name__ == "__main__":
    for name, (max_value_bytes, limits) in SETTINGS.items():
        machine, sessions = KeyValueMachine(max_value_bytes), SessionTable(limits)
        log = Recorder(ReplicatedState(machine, sessions, latest_level=2))
        execute_commands(log)
        log.append("level 2", EntryKind.LEVEL, encode_level(LevelChange(2, DATE_MS)))
        execute_commands(log)
        execute_calls(log)
        if name == "default":  # a session with small limits takes only a few writes at a time
            expire_many(log)
        grow_hash(log)
        transact(log)
        change_dates(log)
        use_sessions(log)
        log.save(2, name)
