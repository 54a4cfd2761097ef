"""The records of a snapshot are what commands would read at its moment."""

import io

import hiredis
import msgspec
import pytest
from tests.kv.server import Server
from tests.replica.recorded_logs.log import SETTINGS, load
from tests.transfer.contents import Key, keys_in, keys_of_server
from tests.transfer.sample_data import DATABASES, LIBRARY, fill

from quorate.codec.log import decode_record
from quorate.kv.data.keyspace import MAX_FREED
from quorate.kv.machine import KeyValueMachine
from quorate.kv.reads import read
from quorate.protocol.replies import ErrorReply
from quorate.replica.replicated_state import ReplicatedState
from quorate.replica.sessions import SessionTable
from quorate.transfer import json_lines
from quorate.transfer.records import KeyRecord, LibraryRecord, ScriptRecord, SourceError
from quorate.transfer.snapshot import records_of
from quorate.wire.announcement import LEVELS
from quorate.wire.resp_reply import encode_reply


def sections_of(server, level=LEVELS.highest):
    parts = list(server.machine.snapshot())
    return [
        msgspec.msgpack.encode(((1, 1, 0, level, 0), number, number == len(parts), [], [part]))
        for number, part in enumerate(parts, start=1)
    ]


class Connection:
    """Executes commands in a chosen database, and gives replies as RESP2 has them."""

    def __init__(self, run):
        self._run = run
        self._database = 0

    def execute(self, *words):
        if words[0] == "SELECT":
            self._database = words[1]
            return None
        encoded = [word if isinstance(word, bytes) else str(word).encode() for word in words]
        reply = self._run(*encoded, database=self._database)
        assert not isinstance(reply, ErrorReply), words[:2]
        reader = hiredis.Reader()
        reader.feed(encode_reply(reply, 2))
        return reader.gets()


def keys_of(machine, databases):
    connection = Connection(lambda *words, database: machine.query(read(*words, database=database)))
    return keys_of_server(connection.execute, databases)


@pytest.mark.long
def test_all_types_in_all_sizes():
    server = Server()
    fill(Connection(server.write).execute)
    server.write("SCRIPT", "LOAD", "return 1")
    server.write("HSET", "ordered", "z", 1, "a", 2, "m", 3)

    records = list(records_of(iter(sections_of(server))))

    keys = keys_in(records)
    assert keys == keys_of(server.machine, DATABASES)
    exported = io.BytesIO(b"".join(json_lines.lines_of(records)))
    assert keys_in(json_lines.read_records(exported)) == keys
    assert list(keys[0, b"ordered"].value) == [b"z", b"a", b"m"]
    fields = Connection(server.read).execute("HKEYS", "hash many")
    assert list(keys[0, b"hash many"].value) == fields
    others = [record for record in records if not isinstance(record, KeyRecord)]
    assert others == [ScriptRecord(b"return 1"), LibraryRecord(LIBRARY)]


def test_a_string_of_several_sections_is_one_record():
    server = Server()
    server.write("SET", "long", "x", "EX", 100)
    server.write("SETRANGE", "long", 2_500_000, "y")
    assert keys_in(records_of(iter(sections_of(server)))) == keys_of(server.machine, [0])


@pytest.mark.long
@pytest.mark.parametrize("level", range(1, LEVELS.offered + 1))
def test_states_of_every_released_level(level):
    max_value_bytes, limits = SETTINGS["small"]
    machine = KeyValueMachine(max_value_bytes)
    state = ReplicatedState(machine, SessionTable(limits), latest_level=level)
    steps, found = load(level, "small"), 0
    for number, step in enumerate(steps):
        state.apply(*decode_record(step.record).entries)
        if number % (len(steps) // 10) == 0:
            keys = keys_in(records_of(state.snapshot()))
            assert keys == keys_of(machine, range(16)), step.title
            found += len(keys)
    assert found


def test_expired_keys_and_fields_are_left_out_before_they_are_freed():
    server = Server()
    at_ms = server.now_ms + 1000
    for number in range(2 * MAX_FREED):
        server.write("SET", number, "gone", "PXAT", at_ms)
    server.write("RPUSH", "list", "gone")
    server.write("PEXPIREAT", "list", at_ms)
    server.write("SET", "stays", "v", "PXAT", at_ms + 1)
    server.write("HSET", "some", "gone", 1, "stays", 2)
    server.write("HSET", "all", "gone", 1)
    for key in ("some", "all"):
        server.write("HPEXPIREAT", key, at_ms, "FIELDS", 1, "gone")
    server.now_ms = at_ms
    server.enter()
    sections = sections_of(server)
    assert b"".join(sections).count(b"gone") > MAX_FREED

    assert keys_in(records_of(iter(sections))) == {
        (0, b"stays"): Key("string", b"v", at_ms + 1),
        (0, b"some"): Key("hash", {b"stays": (b"2", None)}),
    }


@pytest.fixture
def long_list():
    server = Server()
    server.write("RPUSH", "list", *[bytes(1000)] * 1000)
    return server


def test_first_part_comes_before_all_sections_are_read(long_list):
    sections = iter(sections_of(long_list))
    next(records_of(sections))
    assert len(list(sections)) > 8


def test_check_after_the_last_section_is_made(long_list):
    def checked():
        yield from sections_of(long_list)
        raise LookupError

    with pytest.raises(LookupError):
        list(records_of(checked()))


def test_only_a_whole_snapshot_of_a_known_level_is_read(long_list):
    sections = sections_of(long_list)
    for wrong, reason in [
        (sections[:-1], "ends too early"),
        (sections[1:], "section 2 is out of place"),
        (sections_of(long_list, level=99), "it has level 99"),
        ([b"\xc1"], "cannot be read"),
    ]:
        with pytest.raises(SourceError, match=reason):
            list(records_of(iter(wrong)))


def test_stream_of_a_feed_is_left_out():
    server = Server()
    server.write("QUORATE.FEED", "ADD", "quorate:feed:", "", 10)
    server.write("SET", "a", 1)
    assert [*keys_in(records_of(iter(sections_of(server))))] == [(0, b"a")]
