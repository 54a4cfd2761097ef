"""A log for each level, with what its entries do: their results, and the state after each.

The first release runs this module too, so it imports only what both have.
"""

import gzip
from pathlib import Path

import msgspec

from quorate.codec.batch import OpenSession, Submission, encode_batch, encode_results
from quorate.codec.log import WriteRecord, encode_record
from quorate.raft.entry import Entry, EntryKind
from quorate.replica.sessions import SessionLimits

SETTINGS = {
    "small": (
        24,
        SessionLimits(
            window=4,
            ordered_window=6,
            reply_bytes=100,
            ordered_reply_bytes=100,
            client_sessions=2,
            protected_ms=10,
            ttl_ms=1000,
        ),
    ),
    "default": (1024 * 1024, SessionLimits()),
}
"""The longest value and the limits of sessions that a recorded cluster begins with."""

_DIGEST_BYTES = 8


class Step(msgspec.Struct, frozen=True):
    """One entry and its effect.

    Attributes:
        title: what it is a case of.
        record: the entry as it stands in the log on the disk.
        results: of its operations, encoded.
        digest: the beginning of the state's digest after it.
        spent: the work on collections of its transaction (`Call.spend`), if that is recorded.
        outputs: see `outputs.take_outputs`; in the logs from level 7 on.
    """

    title: str
    record: bytes
    results: bytes
    digest: bytes
    spent: int | None = None
    outputs: tuple[int, bytes, bytes] | None = None


def apply(state, entry):
    """Applies an entry; returns its encoded results and the digest after it."""
    results = encode_results(state.apply(entry))
    return results, state.digest()[:_DIGEST_BYTES]


def settings_of(level):
    """Returns the settings of a level's logs, by their names."""
    crowded = 1024 * 1024, SessionLimits(client_sessions=2)
    settings = SETTINGS | {"crowded": crowded} if level >= 8 else SETTINGS
    return settings | {"thresholds": SETTINGS["default"]} if level >= 9 else settings


def path_of(level, settings):
    return Path(__file__).with_name(f"level-{level}-{settings}.gz")


def load(level, settings):
    """Returns the steps of a recorded log."""
    return msgspec.msgpack.decode(
        gzip.decompress(path_of(level, settings).read_bytes()), type=list[Step]
    )


class Recorder:
    """Writes a log while it applies the entries.

    Args:
        state: a new `ReplicatedState`.
        take_outputs: returns `Step.outputs` for the state and its last entry.
    """

    def __init__(self, state, take_outputs=lambda _state, _entry: None):
        self.steps = []
        self.time_ms = 0
        self.term = 1
        self._state = state
        self._take_outputs = take_outputs
        self._opened_at = -1
        self._session = 0
        self._next_seq = 1

    def save(self, level, settings):
        data = msgspec.msgpack.encode(self.steps)
        path_of(level, settings).write_bytes(gzip.compress(data, mtime=0))

    def append(self, title, kind, data=b""):
        """Appends an entry; returns its index."""
        entry = Entry(len(self.steps) + 1, self.term, self.time_ms, kind, data)
        record = encode_record(WriteRecord(self.term, None, (entry,)))
        results, digest = apply(self._state, entry)
        outputs = self._take_outputs(self._state, entry)
        self.steps.append(Step(title, record, results, digest, outputs=outputs))
        return entry.index

    def note_spent(self):
        """Records the work of the transaction in the last entry."""
        spent = self._state.machine.last_steps
        self.steps[-1] = msgspec.structs.replace(self.steps[-1], spent=spent)

    def operate(self, title, *operations):
        """Appends an entry with these operations; returns its index."""
        return self.append(title, EntryKind.DATA, encode_batch(operations))

    def write(self, title, session, first_seq, *commands, acked=0, owner=0):
        """Appends an entry with writes of a session."""
        self.operate(title, Submission(session, acked, first_seq, commands, owner))

    def execute(self, title, *commands):
        """Executes commands in a session of a node, which is opened anew when time has passed."""
        if self.time_ms != self._opened_at:
            self._opened_at = self.time_ms
            self._session = self.operate("a session", OpenSession(1, len(self.steps)))
            self._next_seq = 1
        seq = self._next_seq
        self._next_seq += len(commands)
        self.write(title, self._session, seq, *commands, acked=seq - 1, owner=1)


# --------------------------------------------------------------------- commands of level 1


def _put(key, value):
    return msgspec.msgpack.encode([1, key, value])


def _append(key, value):
    return msgspec.msgpack.encode([2, key, value])


def _delete(*keys):
    return msgspec.msgpack.encode([3, keys])


def _put_many(*pairs):
    return msgspec.msgpack.encode([4, pairs])


def execute_commands(log):
    """Every command of level 1 as that level encodes it, with its failures."""
    binary, longest = bytes(range(20)), b"x" * 24
    log.execute("SET", _put(b"a", b"1"))
    log.execute("SET again", _put(b"a", b"2"))
    log.execute("SET of the empty key", _put(b"", b""))
    log.execute("SET of bytes", _put(binary, b"\xff\x00"))
    log.execute("SET of the longest value", _put(b"long", longest))
    log.execute("SET of a longer value", _put(b"long", longest + b"x"))
    log.execute("APPEND to a new key", _append(b"story", b"once"))
    log.execute("APPEND", _append(b"story", b" upon a time"))
    log.execute("APPEND of nothing", _append(b"story", b""))
    log.execute("APPEND up to the limit", _append(b"story", b"12345678"))
    log.execute("APPEND above the limit", _append(b"story", b"9"))
    log.execute("APPEND to a value that was set", _append(b"a", b"3"))
    log.execute("MSET", _put_many((b"a", b"one"), (b"b", b"two"), (b"a", b"three")))
    log.execute("MSET with a value above the limit", _put_many((b"a", b""), (b"b", longest + b"x")))
    log.execute("MSET of nothing", _put_many())
    log.execute("DEL", _delete(b"b", b"missing", b"b"))
    log.execute("DEL of nothing", _delete())
    log.execute("several", _put(b"c", b""), _append(b"c", b"d"), _delete(b"c"), _append(b"c", b"e"))
    for data in (
        b"",
        b"\xc0",
        b"\x90",
        b"\xc1",
        b"GET a",
        _put(b"a", b"b")[:-1],
        _put(b"a", b"b") + b"\xc0",
        msgspec.msgpack.encode([1, b"a"]),
        msgspec.msgpack.encode([1, b"a", b"b", b"c"]),
        msgspec.msgpack.encode([1, b"a", 1]),
        msgspec.msgpack.encode([1, "a", "text"]),
        b"\x93\x01\xa1\xff\xa1b",  # text that is not UTF-8
        msgspec.msgpack.encode([2, b"a", None]),
        msgspec.msgpack.encode([3, b"a"]),
        msgspec.msgpack.encode([4, [[b"a"]]]),
        msgspec.msgpack.encode([9, b"a", b"b"]),
        msgspec.msgpack.encode({"key": b"a"}),
        b"\x93\x01" + b"\x91" * 2000,
    ):
        log.execute(f"malformed: {data[:12]!r}", data)


# --------------------------------------------------------------------- sessions


def use_sessions(log):
    """Sessions of clients and nodes, at their limits and beyond, until they expire."""
    log.time_ms += 10_000_000  # earlier ones are gone
    client = log.operate("a client's session", OpenSession())
    _number_writes(log, client)
    second = _open_too_many_sessions(log, client)
    _write_as_node(log)
    log.time_ms += 1000
    log.write("just in time", second, 2, _put(b"t", b"4"))
    log.time_ms += 1
    log.append("idle sessions expire", EntryKind.NO_OP)
    log.time_ms += 30 * 60_000
    log.append("none expires yet by default", EntryKind.NO_OP)
    log.term += 2
    log.time_ms += 1001
    log.append("all are expired in a later term", EntryKind.NO_OP)
    log.write("too late", second, 3, _put(b"t", b"5"))


def _number_writes(log, client):
    log.write("a write", client, 1, _append(b"s", b"1"))
    log.write("it is repeated", client, 1, _append(b"s", b"1"))
    log.write("another write has its number", client, 1, _append(b"s", b"2"))
    log.write("a gap", client, 3, _append(b"s", b"3"))
    log.write("the gap is filled", client, 2, _append(b"s", b"2"), _append(b"s", b"3"))
    log.write("the window ends", client, 4, _append(b"s", b"4"), _append(b"s", b"5"))
    log.write("far beyond the window", client, 2000, _append(b"s", b"x"))
    log.write("replies are acknowledged", client, 5, _append(b"s", b"5"), acked=3)
    log.write("stale", client, 2, _append(b"s", b"2"), acked=1)
    log.write("only a sign of life", client, 1, acked=4)
    log.write("stored replies are too long", client, 6, *[b"no command"] * 5, acked=5)
    log.write("all numbers are used", client, 2**63 - 1, _put(b"s", b""), acked=2**63 - 2)
    log.write("there is no greater one", client, 2**63, _put(b"s", b"x"), acked=2**63 - 1)
    log.write("the session of another owner", client, 1, _put(b"s", b"x"), owner=7)
    log.write("no such session", client + 1, 1, _put(b"s", b"x"), _put(b"s", b"y"))
    log.write("no such session, and no write", client + 1, 1)


def _open_too_many_sessions(log, first):
    log.time_ms += 5
    second = log.operate("a second session", OpenSession())
    log.operate("a third session is one too many", OpenSession())
    log.time_ms += 6
    log.write("the second is used", second, 1, _put(b"t", b"1"))
    third = log.operate("the first session is idle", OpenSession())
    log.write("the first session is used", first, 1, _put(b"t", b"2"))
    log.time_ms += 11
    log.write("the third is used", third, 1, _put(b"t", b"3"))
    log.operate(
        "a session is opened and used in one entry",
        OpenSession(),
        Submission(len(log.steps) + 1, 0, 1, (_append(b"t", b"4"),)),
    )
    return third


def _write_as_node(log):
    owner = 7
    node = log.operate("a node's session", OpenSession(owner, incarnation=5))

    def write(title, seq, *commands, acked=0):
        log.write(title, node, seq, *commands, acked=acked, owner=owner)

    write("in order", 1, _append(b"n", b"1"), _append(b"n", b"2"))
    write("out of order", 4, _append(b"n", b"4"))
    write("partly repeated", 2, _append(b"n", b"2"), _append(b"n", b"3"))
    write("numbers are given up", 6, _append(b"n", b"6"), acked=5)
    write("the window of a node ends", 7, *[_append(b"n", b".")] * 6, acked=5)
    write("stored replies of a node are too long", 13, *[b"no command"] * 5, acked=12)
    log.write("a client uses a node's session", node, 1, _put(b"n", b"x"))
    log.operate("the same incarnation", OpenSession(owner, incarnation=5))
    log.operate("an earlier incarnation", OpenSession(owner, incarnation=4))
    log.operate("a later incarnation", OpenSession(owner, incarnation=6))
    write("the session was replaced", 14, _put(b"n", b"x"))
