"""Fields of hashes that expire."""

import random

import pytest
from tests.kv.server import Server
from tests.support.soak import new_seeds

from quorate.kv.data.keyspace import MAX_FREED
from quorate.kv.formats.entries import SetMaxMemory, encode_request
from quorate.protocol.replies import NULL_ARRAY

MANY = 10 * MAX_FREED


def counted(names):
    return "FIELDS", len(names), *names


def fill(server, key, names, time_ms=None):
    server.write("HSET", key, *[word for name in names for word in (name, 5)])
    if time_ms is not None:
        assert server.write("HPEXPIRE", key, time_ms, *counted(names)) == [1] * len(names)


def wait(server, time_ms):
    server.now_ms += time_ms
    server.enter()


def free_all(server):
    while server.machine.next_deadline_ms is not None:
        wait(server, 100)


@pytest.fixture
def server():
    return Server()


@pytest.fixture
def backlog(server):
    """Field `old` of `h` and all of `gone` have expired, behind more than one entry frees."""
    fill(server, "h", range(MANY), 10)
    fill(server, "h", ["old"], 11)
    fill(server, "h", ["kept"])
    fill(server, "gone", ["old"], 11)
    server.write("EXPIRE", "gone", 100)
    wait(server, 11)
    assert server.machine.next_deadline_ms < server.now_ms
    return server


def test_time_to_live_counts_down_and_is_rounded_up(server):
    fill(server, "h", "ab")
    assert server.write("HEXPIRE", "h", 2, *counted("ax")) == [1, -2]
    wait(server, 1_999)
    assert server.read("HPTTL", "h", *counted("abx")) == [1, -1, -2]
    assert server.read("HTTL", "h", *counted("abx")) == [1, -1, -2]
    server.machine.set_date(server.now_ms + 5_000)  # no entry has this date yet
    assert server.read("HTTL", "h", *counted("a")) == [0]
    wait(server, 1)
    assert server.read("HKEYS", "h") == [b"b"]


def test_reads_hide_fields_that_are_not_freed(backlog):
    read = backlog.read
    assert read("HLEN", "h") == 1
    assert read("HGETALL", "h").items == [b"kept", b"5"]
    assert read("HVALS", "h") == [b"5"]
    assert read("HMGET", "h", "old", "kept") == [None, b"5"]
    assert read("HEXISTS", "h", "old") == read("HSTRLEN", "h", "old") == 0
    assert read("HTTL", "h", *counted(["old"])) == [-2]
    assert read("HRANDFIELD", "h", 9) == [read("HRANDFIELD", "h")] == [b"kept"]
    cursor, first = read("HSCAN", "h", 0, "COUNT", 1_000)
    assert first + read("HSCAN", "h", cursor, "COUNT", 1_000)[1] == [b"kept", b"5"]
    assert read("EXISTS", "gone") == 0
    assert read("TTL", "gone") == -2
    assert read("KEYS", "*") == read("SCAN", 0)[1] == [b"h"]


def test_random_fields_skip_expired_ones(backlog):
    fill(backlog, "h", [f"k{number}" for number in range(MANY)])
    fields = backlog.read("HRANDFIELD", "h", 50)
    assert len(set(fields)) == 50
    assert all(field.startswith(b"k") for field in fields)


@pytest.mark.long
@pytest.mark.parametrize("name", ["HSET", "HSETNX", "HINCRBY", "HINCRBYFLOAT"])
def test_expired_field_begins_anew(backlog, name):
    for key in ("h", "gone"):
        assert int(backlog.write(name, key, "old", 1)) == 1
    free_all(backlog)
    assert backlog.read("HGET", "h", "old") == backlog.read("HGET", "gone", "old") == b"1"


def test_expired_field_cannot_be_revived(backlog):
    assert backlog.write("HPERSIST", "h", *counted(["old"])) == [-2]
    assert backlog.write("HEXPIRE", "h", 9, *counted(["old"])) == [-2]
    assert backlog.write("HDEL", "h", "old", "kept") == 1
    assert backlog.read("EXISTS", "h") == backlog.write("DEL", "h") == 0


@pytest.mark.long
@pytest.mark.parametrize(
    "words", [("APPEND", 1), ("INCR",), ("SET", 1, "KEEPTTL"), ("SETNX", 1), ("SADD", 1)]
)
def test_key_without_fields_takes_another_type_and_no_old_deadline(backlog, words):
    backlog.write(words[0], "gone", *words[1:])
    free_all(backlog)
    assert backlog.read("TTL", "gone") == -1


@pytest.mark.long
def test_keys_vanish_with_their_last_fields(server):
    for key in range(2 * MAX_FREED):
        fill(server, key, "ab", 10)
    wait(server, 10)
    assert server.read("KEYS", "*") == []
    free_all(server)
    assert server.read("DBSIZE") == 0


def test_hash_without_deadlines_is_small_again(server):
    for key in "abc":
        fill(server, key, "x")
    fill(server, "b", "y", 10)
    fill(server, "c", "x", 10)
    assert server.write("HPERSIST", "c", *counted("xx")) == [1, -1]
    free_all(server)
    assert len({server.read("MEMORY", "USAGE", key) for key in "abc"}) == 1


@pytest.mark.long
@pytest.mark.parametrize("before", [1, MANY], ids=["freed", "not freed"])
@pytest.mark.parametrize("fields", ["a", "ab"])
def test_watch_notices_expiry(server, before, fields):
    fill(server, "other", ["kept"])
    fill(server, "other", range(before), 9)
    fill(server, "h", fields)
    fill(server, "h", "a", 10)
    watched = [(0, b"h", *server.watch(b"h")[0])]
    server.write("HEXPIRE", "h", 1, "NX", *counted("ax"))
    server.write("HPERSIST", "h", *counted("bx"))
    server.write("HSETNX", "h", "a", 1)
    assert server.transact(("EXISTS", "h"), watched=watched) == [1]
    wait(server, 10)
    assert server.transact(("EXISTS", "h"), watched=watched) == NULL_ARRAY


class Model:
    """Deadlines or None by field, by database and key. It removes expired fields at once."""

    def __init__(self, rng):
        self.rng = rng
        self.hashes = {(database, key): {} for database in (0, 1) for key in "abc"}

    def expire(self, now_ms):
        for place, fields in self.hashes.items():
            self.hashes[place] = {name: at for name, at in fields.items() if not at or at > now_ms}

    def change(self, now_ms):
        """Makes a random change; returns its database and its command."""
        database, key = place = self.rng.choice([*self.hashes])
        name = self.rng.choice(
            [*["HSET", "HPEXPIREAT"] * 4, "HPERSIST", "HDEL", "DEL", "RENAME", "COPY", "MOVE"]
        )
        arguments = (
            self._change_fields(name, place, now_ms)
            if name[0] == "H"
            else self._change_key(name, place)
        )
        return database, (name, key, *arguments)

    def _change_fields(self, command, place, now_ms):
        fields, start = self.hashes[place], self.rng.choice([0, 0, 1, 20])
        names = [b"%d" % (start + n) for n in range(self.rng.choice([1, 3, 40, 200, 1_100]))]
        existing = fields.keys() & names
        if command == "HSET":
            fields.update(dict.fromkeys(names))
            return [word for name in names for word in (name, b"v" * 200)]
        if command == "HDEL":
            fields.update(dict.fromkeys(existing, now_ms))
            return names
        at = None if command == "HPERSIST" else now_ms + self.rng.choice([0, 1, 3, 20])
        fields.update(dict.fromkeys(existing, at))
        return counted(names) if at is None else (at, *counted(names))

    def _change_key(self, command, place):
        hashes, (database, key) = self.hashes, place
        if command == "DEL":
            hashes[place] = {}
            return ()
        if command == "MOVE":
            if not hashes[1 - database, key]:
                hashes[1 - database, key], hashes[place] = hashes[place], {}
            return (1 - database,)
        other = self.rng.choice("abc".replace(key, ""))
        if hashes[place]:
            hashes[database, other] = hashes[place].copy()
        if command == "COPY":
            return other, "REPLACE"
        hashes[place] = {}
        return (other,)

    def check(self, server):
        self.expire(server.now_ms)
        for (database, key), fields in self.hashes.items():
            assert server.read("EXISTS", key, database=database) == bool(fields)
            assert server.read("HLEN", key, database=database) == len(fields)
            times = server.read("HPEXPIRETIME", key, *counted([*fields, "x"]), database=database)
            assert times == [*(at or -1 for at in fields.values()), -2]


@pytest.mark.parametrize("seed", [0, *new_seeds(19)])
@pytest.mark.long
def test_random_life_with_snapshots_under_way(server, seed):
    """A server that restores a snapshot and applies the later entries becomes equal."""
    rng = random.Random(seed)
    model = Model(rng)
    server.machine.apply(encode_request(SetMaxMemory(user="", size=2**40)))  # digests cover sizes
    for _ in range(6):
        twin, digest = server.restored([]), server.machine.digest()
        snapshot, log = server.machine.snapshot(), []
        for _ in range(20):
            server.now_ms += rng.choice([0, 0, 1, 2])
            model.expire(server.now_ms)
            database, words = model.change(server.now_ms)
            log.append((server.now_ms, database, words, server.write(*words, database=database)))
            server.machine.free()
            model.check(server)
            if rng.random() < 0.4 and (section := next(snapshot, None)):
                twin.machine.restore(section)
        for section in snapshot:
            twin.machine.restore(section)
        assert twin.machine.digest() == digest
        for now_ms, database, words, reply in log:
            twin.now_ms = now_ms
            assert twin.write(*words, database=database) == reply
        assert twin.machine.digest() == server.machine.digest()
    free_all(server)
    model.check(server)
