"""JSON Lines: the promised format, files as people write and save them, and mistakes."""

import contextlib
import io
import json
import math
import re
import sys
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.transfer.contents import Key, Trickle, keys_in

from quorate.protocol.stream_ids import make_id
from quorate.rdb.values import (
    PART_MEMBERS,
    ConsumerItem,
    EntryItem,
    GroupItem,
    HistoryItem,
    ListValue,
)
from quorate.transfer.json_lines import lines_of, read_records
from quorate.transfer.records import (
    HashRecord,
    KeyRecord,
    LibraryRecord,
    ListRecord,
    ScriptRecord,
    SetRecord,
    SortedSetRecord,
    SourceError,
    StreamRecord,
    StringRecord,
    value_records,
)

AT_MS = 1_893_456_000_000

# A file of version 1 has to be read like this by every later release: add to both, change neither.
FILE = """\
{"export":"begin","version":1}
{"type":"script","value":"return 1"}
{"type":"library","value":"#!lua name=mine\\nredis.register_function('one', function() return 1 end)"}
{"db":0,"key":"greeting","type":"string","value":"grüß dich","expires_at_ms":1893456000000}
{"db":0,"key":"photo","type":"string","value":{"base64":"/9j/4A=="}}
{"db":0,"key":"tags","type":"set","value":["red","green"]}
{"db":0,"key":"ranks","type":"zset","value":{"ann":0.1,"bob":"inf"}}
{"db":0,"key":"user:1","type":"hash","value":{"name":"Ann","code":"4711"},"fields_expire_at_ms":{"code":1893456000000}}
{"db":0,"key":"raw","type":"hash","value":[[{"base64":"AA=="},"zero"],["one","1"]]}
{"db":0,"key":"orders","type":"stream","value":[{"id":"5-0","fields":{"item":"tea"}}],"history":{"last_id":"6-0","entries_added":2,"max_deleted_id":"6-0"},"groups":[{"name":"packers","last_id":"5-0","entries_read":1}],"consumers":[{"group":"packers","name":"ann","seen_at_ms":1893456000000,"active_at_ms":null,"pending":[{"id":"5-0","delivered_at_ms":1893456000000,"deliveries":3}]}]}
{"db":2,"key":"jobs","type":"list","value":["a","b"],"part":1,"more":true}
{"db":2,"key":"jobs","type":"list","value":["c"],"part":2,"more":false}
{"export":"end"}
"""  # noqa: E501
RECORDS = [
    ScriptRecord(b"return 1"),
    LibraryRecord(b"#!lua name=mine\nredis.register_function('one', function() return 1 end)"),
    StringRecord(database=0, key=b"greeting", value="grüß dich".encode(), deadline_ms=AT_MS),
    StringRecord(database=0, key=b"photo", value=b"\xff\xd8\xff\xe0"),
    SetRecord(database=0, key=b"tags", members=[b"red", b"green"]),
    SortedSetRecord(database=0, key=b"ranks", members=[(b"ann", 0.1), (b"bob", math.inf)]),
    HashRecord(
        database=0,
        key=b"user:1",
        fields=[(b"name", b"Ann"), (b"code", b"4711")],
        field_deadlines_ms={b"code": AT_MS},
    ),
    HashRecord(database=0, key=b"raw", fields=[(b"\x00", b"zero"), (b"one", b"1")]),
    StreamRecord(
        database=0,
        key=b"orders",
        items=[
            EntryItem(make_id(5, 0), [b"item", b"tea"]),
            HistoryItem(make_id(6, 0), 2, make_id(6, 0)),
            GroupItem(b"packers", make_id(5, 0), 1),
            ConsumerItem(b"packers", b"ann", AT_MS, None, [(make_id(5, 0), AT_MS, 3)]),
        ],
    ),
    ListRecord(database=2, key=b"jobs", elements=[b"a", b"b"]),
    ListRecord(database=2, key=b"jobs", elements=[b"c"], is_first=False),
]
LINES = FILE.splitlines(keepends=True)


def read(data):
    return list(read_records(io.BytesIO(data if isinstance(data, bytes) else data.encode())))


def error_of(data):
    with pytest.raises(SourceError) as raised:
        read(data)
    return str(raised.value)


def stream_line(*entries, **others):
    return json.dumps({"key": "k", "type": "stream", "value": entries, **others})


def test_format_is_as_promised():
    assert read(FILE) == RECORDS
    assert b"".join(lines_of(RECORDS)).decode() == FILE
    assert FILE in (Path(__file__).parents[2] / "docs/operate/export.md").read_text()


data = st.binary(max_size=6) | st.text(max_size=6).map(str.encode) | st.just(b"base64")
deadlines = st.integers(10**10, 2**63 - 1)
head = {"database": st.integers(0, 99), "key": data, "deadline_ms": st.none() | deadlines}
some = {"min_size": 1, "max_size": 4}
scores = st.dictionaries(data, st.floats(allow_nan=False), **some).map(lambda x: list(x.items()))


def hash_record(fields, **others):
    return HashRecord(
        fields=[(field, value) for field, (value, _) in fields.items()],
        field_deadlines_ms={field: at_ms for field, (_, at_ms) in fields.items() if at_ms},
        **others,
    )


records = st.one_of(
    st.builds(StringRecord, value=data, **head),
    st.builds(ListRecord, elements=st.lists(data, **some), **head),
    st.builds(SetRecord, members=st.lists(data, unique=True, **some), **head),
    st.builds(SortedSetRecord, members=scores, **head),
    st.builds(
        hash_record, st.dictionaries(data, st.tuples(data, st.none() | deadlines), **some), **head
    ),
    st.builds(LibraryRecord, data),
    st.builds(ScriptRecord, data),
)


@pytest.mark.long
@given(st.lists(records, max_size=4))
def test_every_byte_survives(written):
    lines = list(lines_of(written))
    assert repr(read(b"".join(lines))) == repr(written)  # tells -0.0 from 0.0
    # Another program may write the same JSON in its own way.
    rewritten = [json.dumps(json.loads(line), allow_nan=False) for line in lines]
    assert read("\n".join(rewritten)) == written


def test_stream_needs_only_its_entries_and_may_repeat_a_field():
    (record,) = read(stream_line({"id": "5-1", "fields": [["a", 1], ["a", 2]]}))
    entry_id = make_id(5, 1)
    assert record.items == [
        EntryItem(entry_id, [b"a", b"1", b"a", b"2"]),
        HistoryItem(entry_id, 1, make_id(0, 0)),
    ]
    assert read(b"".join(lines_of([record]))) == [record]


def test_deleted_id_may_exceed_the_last_id():
    """`RESTORE` and the import of RDB accept such a stream, so an export may contain it."""
    history = {"last_id": "1-0", "entries_added": 2, "max_deleted_id": "2-0"}
    assert json.loads([*lines_of(read(stream_line(history=history)))][1])["history"] == history


def test_large_collection_has_several_lines_and_a_long_line_gives_parts():
    elements = [b"%d" % number for number in range(2 * PART_MEMBERS + 1)]
    parts = list(value_records(KeyRecord(database=0, key=b"k"), ListValue(elements)))
    lines = list(lines_of(parts + parts))
    assert [json.loads(line).get("part") for line in lines] == [None, 1, 2, 3, 1, 2, 3, None]
    assert read(b"".join(lines)) == parts + parts
    assert read(json.dumps({"key": "k", "type": "list", "value": [*range(len(elements))]})) == parts


@pytest.mark.long
@pytest.mark.parametrize("newline", ["\n", "\r\n", "\r", "\n\n \t\n"])
@pytest.mark.parametrize(
    ("encoding", "mark"),
    [(name, mark) for name in ("utf-8", "utf-16-le", "utf-16-be") for mark in ("", "\ufeff")],
)
def test_file_is_read_however_it_was_saved(encoding, mark, newline):
    saved = (mark + FILE.rstrip().replace("\n", newline)).encode(encoding)
    assert list(read_records(Trickle(io.BytesIO(saved)))) == RECORDS


def test_files_can_be_joined():
    assert read(f"\ufeff{FILE}" * 2) == RECORDS * 2


@pytest.mark.long
def test_every_cut_is_noticed():
    whole = FILE.rstrip().encode()
    for size in range(len(whole)):
        error_of(whole[:size])
    assert "cut off" in error_of(FILE.encode("utf-16")[:-3])
    assert error_of("".join(LINES[:4])).startswith("the file ends after line 4, but the export")
    assert error_of("".join(LINES[:4]) + FILE).startswith(
        "line 5: the export that begins in line 1"
    )


def test_failed_export_has_no_last_line():
    def failing():
        yield from RECORDS
        raise SourceError

    lines = []
    with pytest.raises(SourceError):
        lines.extend(lines_of(failing()))
    assert "cut off" in error_of(b"".join(lines))


@pytest.mark.parametrize(("pattern", "count"), [('"db":2', 2), ("hash", 2), ("^(?!.*photo)", 10)])
def test_lines_can_be_picked(pattern, count):
    assert len(read("".join(line for line in LINES if re.search(pattern, line)))) == count


def test_collection_needs_all_its_parts():
    first, second = LINES[-3:-1]
    assert 'line 1 has "more":true, and part 2' in error_of(first)
    assert error_of(second).startswith("line 1: .part is 2")
    for other in (first, LINES[1], LINES[3], LINES[-1], second.replace("jobs", "other")):
        assert error_of(first + other).startswith('line 2: line 1 has "more":true')
    assert keys_in(read(first.replace('"a","b"', "") + second)) == {
        (2, b"jobs"): Key("list", [b"c"])
    }


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ('"value": "v"', Key("string", b"v")),
        ('"value": 1.10', Key("string", b"1.10")),
        ('"value": 123456789012345678901234567890', Key("string", b"1234567890" * 3)),
        ('"value": {"base64": "/9j/\\n4A==\\n"}', Key("string", b"\xff\xd8\xff\xe0")),
        ('"value": "v", "db": null, "part": null, "expires_at_ms": null', Key("string", b"v")),
        ('"value": "v", "db": 0.0, "expires_at_ms": 1.893456e12', Key("string", b"v", AT_MS)),
        ('"type": "hash", "value": {"base64": 5}', Key("hash", {b"base64": (b"5", None)})),
        ('"type": "zset", "value": [[1, 2], ["b", "-1.5"]]', Key("zset", {b"1": 2, b"b": -1.5})),
    ],
)
def test_line_written_by_hand(fields, expected):
    assert keys_in(read(f'{{"key": "k", {fields}}}')) == {(0, b"k"): expected}


@pytest.mark.long
@pytest.mark.parametrize(
    ("line", "message"),
    [
        ('{"value": "v"}', ".key is missing"),
        ('{"key": "k"}', ".value is missing"),
        ('{"key": "k", "value": true}', ".value is true: write text in quotes"),
        ('{"key": "k", "value": ["a"]}', 'give a "type"'),
        ('{"key": "k", "value": {"base64": "a!"}}', '.value.base64 is "a!"'),
        ('{"key": "k", "value": "v", "ttl": 5}', 'no field "ttl": its fields are db, key'),
        ('{"key": "k", "value": "v", "db": -1}', ".db is -1"),
        ('{"key": "k", "value": "v", "expires_at_ms": "2030-01-01"}', '.expires_at_ms is "2030'),
        ('{"key": "k", "type": "array"}', '.type is "array": write one of string, list'),
        (stream_line({"id": "1", "fields": {"a": 1}}), '.value[0].id is "1": write an id'),
        (stream_line({"id": "0-0", "fields": {"a": 1}}), "write an id above 0-0"),
        (stream_line({"id": "1-0", "fields": {}}), ".value[0].fields is empty"),
        (stream_line({"id": "1-0", "a": 1}), '.value[0] has no field "a"'),
        (stream_line(consumers=[{"group": "g"}]), "the name of one of the .groups"),
        (
            stream_line(
                {"id": "2-0", "fields": {"a": 1}},
                history={"last_id": "1-0", "entries_added": 1, "max_deleted_id": "0-0"},
            ),
            '.history.last_id is "1-0"',
        ),
        ('{"key": "k", "type": "set", "value": ["a", null]}', ".value[1] is missing or null"),
        ('{"key": "k", "type": "zset", "value": {"a": "nan"}}', '.value["a"] is "nan"'),
        ('{"key": "k", "type": "zset", "value": {"a": 1e999}}', '.value["a"] is 1e999'),
        ('{"key": "k", "type": "zset", "value": {"a": {"inf": 1}}}', '.value["a"] is an object'),
        ('{"key": "k", "type": "hash", "value": ["a", "b"]}', '.value[0] is "a": write a pair'),
        (
            '{"key": "k", "type": "hash", "value": {"a": 1}, "fields_expire_at_ms": {"b": 1}}',
            '.fields_expire_at_ms["b"] is for a field that .value lacks',
        ),
        ('{"export": "begin", "version": 2}', "install a later release"),
        ('{"key": "k", "type": "zset", "value": {"a": -Infinity}}', 'score as "inf" or "-inf"'),
        ("{", "`jq -c .`"),
        ('[{"key": "k", "value": "v"}]', "`jq -c '.[]'`"),
        ("SET k v", "write one object on each line"),
        ('{"key": "k", "value": "\\udc00"}', "JSON is malformed"),
        ('{"key": "k", "value": "ü"}', "save the file as UTF-8"),
        pytest.param("[" * 100_000, "one object on each line", id="deep"),
        pytest.param(f'{{"key": {"9" * 5000}}}', "one object on each line", id="long number"),
    ],
)
def test_error_names_line_and_field(line, message):
    error = error_of(f'{{"key": "a", "value": "b"}}\r\n\r\n{line}\r\n'.encode("latin-1"))
    assert error.startswith("line 3: ")
    assert message in error


@pytest.mark.parametrize("score", ['"1_0"', '"١٢"', "1e-999", "true"])
def test_score_is_what_zadd_takes(score):
    """Python's `float` read these as 10, 12 and 0."""
    assert "fits a double" in error_of(f'{{"key": "k", "type": "zset", "value": {{"a": {score}}}}}')


@pytest.mark.long
def test_score_that_is_nested_almost_too_deeply_for_the_decoder():
    for depth in range(sys.getrecursionlimit() - 200, sys.getrecursionlimit()):
        error_of(f'{{"key": "k", "type": "zset", "value": {{"a": {"[" * depth}{"]" * depth}}}}}')


@pytest.mark.parametrize("number", [0, 60, 3_600_000, 1_893_456_000])
def test_duration_or_seconds_in_place_of_a_deadline(number):
    """A field that should live for an hour was imported as expired in 1970, without a word."""
    line = {"key": "k", "type": "hash", "value": {"a": "1"}}
    for deadline in ({"expires_at_ms": number}, {"fields_expire_at_ms": {"a": number}}):
        assert "not seconds or a duration" in error_of(json.dumps(line | deadline))


names = st.sampled_from(sorted({*re.findall(r'"(\w+)"', FILE)}))
anything = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | names,
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(names, inner, max_size=2),
    max_leaves=4,
)


@pytest.mark.long
@given(st.sampled_from(LINES), st.data())
def test_wrong_values_raise_nothing_else(line, data):
    content = json.loads(line)
    content[data.draw(st.sampled_from(sorted(content)))] = data.draw(anything)
    with contextlib.suppress(SourceError):
        read(json.dumps(content))


def test_long_array_is_rejected_before_it_is_read():
    data = io.BytesIO(b"[" + b'{"key":"a","value":"b"},' * 200_000)
    with pytest.raises(SourceError, match=r"line 1: .*jq -c"):
        list(read_records(data))
    assert data.tell() < 2_000_000
