"""How the log of level 3 was recorded: `python -m tests.replica.recorded_logs.level3`.

It has what level 3 adds. See `level2` on recording it anew.
"""

from tests.replica.recorded_logs.level2 import DATE_MS, execute_calls
from tests.replica.recorded_logs.log import SETTINGS, Recorder, use_sessions

from quorate.kv.formats.entries import LoggedCommand, LoggedTransaction, encode_request
from quorate.kv.machine import KeyValueMachine
from quorate.raft.entry import EntryKind
from quorate.replica.records import LevelChange
from quorate.replica.replicated_state import ReplicatedState, encode_level
from quorate.replica.sessions import SessionTable

CALLS = """
FLUSHALL
SET k 12345
SET short v EX 10
APPEND grown abc
HSET h f 1 g 2
COPY k k2
COPY k k2
COPY short k2 REPLACE
COPY missing k2 REPLACE
COPY k k
COPY h h2
HSET h2 f 3
COPY h h2 DB 3
COPY h h2 DB 16
COPY h h2 DB x
COPY grown grown2
APPEND grown2 d
MOVE k2 3
MOVE k 3
MOVE k 0
MOVE k 16
MOVE h 3
MOVE missing 3
MOVE grown 3
select 3
APPEND grown e
HSET h f 4
GET k
select 0
GETDEL k2
BITFIELD b
BITFIELD b GET u8 0
BITFIELD b SET u8 0 255 GET i8 0 INCRBY u8 0 1
BITFIELD b SET i64 #1 -5 GET u63 64 SET u1 5 1
BITFIELD b OVERFLOW SAT INCRBY i5 3 100 INCRBY i5 3 -100 OVERFLOW FAIL INCRBY i5 3 -1
BITFIELD b SET u64 0 1
BITFIELD b OVERFLOW NONE SET u8 0 1
BITFIELD b SET u8 100000000 1
BITFIELD h2 SET u8 0 1
BITFIELD k INCRBY u16 8 1
wait 10000
GET short
GETDEL k
"""


def grow(log):
    """A large hash is copied and moved."""
    fields = [word for number in range(130) for word in (b"%d" % number, b"")]
    for database, words in (
        (0, [b"HSET", b"large", *fields]),
        (0, b"COPY large copy".split()),
        (0, b"HDEL copy 5".split()),
        (0, b"MOVE copy 5".split()),
        (5, b"HSET copy 5 again 6 again".split()),
    ):
        log.execute(words[0].decode(), encode_request(LoggedCommand(database, "", words)))


def read_in_a_transaction(log):
    lines = ("SET a ohmytext", "SET b mynewtext", "LCS a b", "LCS a b IDX", "LCS a b LEN")
    lines += ("BITFIELD_RO a GET u8 0", "BITFIELD_RO a SET u8 0 1", "LCS a large")
    lines += ("OBJECT ENCODING a", "OBJECT ENCODING large", "OBJECT FREQ a", "OBJECT NONE a")
    lines += ("MEMORY USAGE a", "MEMORY USAGE large SAMPLES 0", "MEMORY USAGE missing")
    lines += ("COPY a c", "MOVE c 2", "OBJECT HELP", "MEMORY HELP")
    calls = [(0, line.encode().split()) for line in lines]
    log.execute("transaction", encode_request(LoggedTransaction("", [], calls)))


if __name__ == "__main__":
    for name, (max_value_bytes, limits) in SETTINGS.items():
        machine, sessions = KeyValueMachine(max_value_bytes), SessionTable(limits)
        log = Recorder(ReplicatedState(machine, sessions, latest_level=3))
        log.append("level 2", EntryKind.LEVEL, encode_level(LevelChange(2, DATE_MS)))
        execute_calls(log, CALLS)
        log.append("level 3", EntryKind.LEVEL, encode_level(LevelChange(3, DATE_MS)))
        execute_calls(log, CALLS)
        grow(log)
        read_in_a_transaction(log)
        use_sessions(log)
        log.save(3, name)
