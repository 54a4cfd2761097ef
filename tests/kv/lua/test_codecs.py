"""JSON and MessagePack at level 7: C against Lua, Lua against level 6, and their limits."""

import json
from random import Random

import msgspec
import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from tests.kv.lua.host import SANDBOX, EchoHost, run, run_at_level_6
from tests.kv.lua.library_calls import generate, literal
from tests.kv.lua.test_libraries import RECORDS, SHOW
from tests.support.slice_timers import run_in_slices
from tests.support.soak import new_seeds

from quorate.kv.lua.host import LEVEL_8, LimitError
from quorate.kv.lua.sandbox import Sandbox

pytestmark = pytest.mark.both_builds

MIB = 1024 * 1024
# A step has 8 units, so 8 calls show a difference of one unit, and 16 of half a unit.
REPEATED = "local f = loadstring(ARGV[1]) for _ = 1, 15 do pcall(f) end " + SHOW.decode()
# Where new keys go shows the layout of a table.
GROWN = "local t = %s if type(t) == 'table' then t[20], t.new, t[#t + 1] = 1, 2, 3 end return t"

TEXTS = st.text('ab"\\/u\n\0\x1f\x7f-0,é\u2028😀', max_size=5) | st.sampled_from(
    ["x" * 31, "x" * 32, "é/" * 11, "\n" * 31, "x" * 300]
)
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**63), 2**64 - 1) | st.floats() | TEXTS,
    lambda inner: st.lists(inner, max_size=9) | st.dictionaries(TEXTS, inner, max_size=9),
    max_leaves=20,
)


@pytest.fixture(scope="module")
def only_lua():
    """The twin of `SANDBOX`, which has the C if that is built."""
    return Sandbox(LEVEL_8, uses_native=False)


def outcome(script, *arguments, sandbox):
    host = EchoHost()
    host.max_steps *= 10
    return run(script, *arguments, host=host, sandbox=sandbox), host.steps


def check(only_lua, call):
    reply, steps = outcome(REPEATED, call.encode(), sandbox=SANDBOX)
    assert (reply, steps) == outcome(REPEATED, call.encode(), sandbox=only_lua), call
    assert reply == run_at_level_6(SHOW.decode(), call.encode()), call


@pytest.mark.long
@given(value=VALUES, is_ascii=st.booleans())
@example(value=RECORDS[:9], is_ascii=True)
def test_any_value_has_one_result_and_one_price(only_lua, value, is_ascii):
    decoded = f"cjson.decode({literal(json.dumps(value, ensure_ascii=is_ascii))})"
    unpacked = f"cmsgpack.unpack({literal(msgspec.msgpack.encode(value))})"
    check(only_lua, GROWN % decoded)
    check(only_lua, GROWN % unpacked)
    check(only_lua, f"return cjson.encode({decoded}), cmsgpack.pack({unpacked})")


@pytest.mark.long
@pytest.mark.parametrize(("count", "seed"), [(20, 20), *new_seeds(1, 3000)])
@pytest.mark.parametrize(
    "name", ["cjson.decode", "cjson.encode", "cmsgpack.pack", "cmsgpack.unpack"]
)
def test_generated_calls_have_one_result_and_one_price(only_lua, name, count, seed):
    random = Random(f"{name} {seed}")
    for _ in range(count):
        check(only_lua, generate(name, random))


@pytest.mark.long
@pytest.mark.parametrize(
    "document",
    [
        *(b"-0", b"[0,-0]", b'{"a":-0 }', b"[-0.0,-0e1,1E+2,1e999,2.2250738585072011e-308]"),
        *(b"[9007199254740993,18446744073709551617]", b"1" * 400, b"1" * 5000, b"[01]", b"1.e2"),
        *(b'{"a":[1],"b":2,"a":3}', rb'{"a":"\"\"","a":1}', rb'{"a":1,"\u0061":"\u0022\u0022"}'),
        *(rb'["\\","\\\"","\\u0041","\ud83d\ude00"]', rb'"\ud83d"', rb'"\udc00\ud83d"'),
        *(b'"\xff"', b'"\xed\xa0\x80"', b'"\xc0\x80"', b'"\n"', b"\xef\xbb\xbf1", b"[1] \0 x"),
        *(b"-" + b"9" * 30, b"-" + b"9" * 31, b"0." + b"1" * 29, b"0." + b"1" * 28 + b"e1"),
        *(b"[" * depth + b"]" * depth for depth in (32, 33, 1000)),
        *(b"[%s1]" % (b"1," * count) for count in (2079, 2080)),
    ],
    ids=lambda document: repr(document[:30]),
)
def test_unusual_json(only_lua, document):
    decoded = f"cjson.decode({literal(document)})"
    is_too_large_to_show = document.count(b"[") + document.count(b",") > 30
    check(
        only_lua, f"return cjson.encode({decoded})" if is_too_large_to_show else f"return {decoded}"
    )


@pytest.mark.parametrize(
    "value",
    [
        *("{0, -1/math.huge}", "{1e14 - 1, 1e14, -1e14, 2^63, -2^63, 0.1, 1e-5}", "{0/0}"),
        *("{[2] = 2, [1] = 1}", "{1, a = 2}", "{1, nil, 3}", "{[true] = 1}", "{{}, cjson.null}"),
        *("{type}", "{coroutine.create(function() end)}", "{'\\255'}", "{['\\255'] = 1}"),
        "setmetatable({0, {a = 0}}, {__index = error})",
        "(function() local t = {} t[1] = t return t end)()",
        "(function() local t = {} for i = 1, 99 do t[i] = i t[i] = nil end return {t} end)()",
        "{unpack({}, 1, 99)}",
        literal([bytes(range(128))]),
    ],
    ids=lambda value: value[:40],
)
@pytest.mark.long
def test_unusual_tables(only_lua, value):
    check(only_lua, f"return cjson.encode({value})")
    check(only_lua, f"return cmsgpack.pack({value})")


@pytest.mark.long
@pytest.mark.parametrize(
    "data",
    [
        *(
            b"\x83\xa1a\xc0\xa1b\x01\xa1a\x02",
            b"\x82\x01\x01\xc3\x02",
            b"\x81\x90\x01",
            b"\x01\x02",
        ),
        *(b"\x92\xcc\x01\xde\x00\x01\xd9\x01a\xda\x00\x01\xff", b"\x91\xa3ab", b"\xc4\x00", b""),
        *(b"\xcf" + b"\xff" * 8, b"\xca\x3d\xcc\xcc\xcd", b"\xcb\x80" + b"\0" * 7, b"\xcb\x01"),
        *(msgspec.msgpack.encode(dict.fromkeys("abcdefghi"[:nils]) | {"z": 1}) for nils in (8, 9)),
    ],
)
def test_unusual_messagepack(only_lua, data):
    check(only_lua, GROWN % f"cmsgpack.unpack({literal(data)})")


def test_strings_with_one_hash_have_one_price(only_lua):
    script = """for i = 1, 30 do
          local words = {}
          for j = 1, 20 do words[j] = ('x'):rep(199) .. string.char(64 + i, 64 + j) .. 'x' end
          cjson.decode(cjson.encode(words)) cmsgpack.unpack(cmsgpack.pack(words))
        end"""
    assert outcome(script, sandbox=SANDBOX) == outcome(script, sandbox=only_lua)


@pytest.mark.parametrize(
    ("call", "argument"),
    [
        ("cjson.encode({ARGV[1]})", b"\1" * 31),
        ("cjson.decode(ARGV[1])", b'"%s\\n"' % (b"x" * 200)),
        ("cjson.decode(ARGV[1])", b'"\\n%s"' % (b"x" * 200)),
        ("cjson.decode(ARGV[1])", b"1" * 200),
        ("cjson.decode(ARGV[1])", b"0." + b"1" * 198),
    ],
    ids=["escaped", "before an escape", "after an escape", "integer", "fraction"],
)
@pytest.mark.long
def test_long_pieces_are_priced_as_strings_that_may_share_a_hash(only_lua, call, argument):
    """A string of the length of a piece becomes dearer only if the pieces have been counted."""
    size = 6 * len(argument) if "encode" in call else 200
    start = f"string.rep('x', 5e6) for _ = 1, 200 do {call} end"

    def steps(length, sandbox=SANDBOX):
        script = f"{start} local last = 'x' .. ARGV[2]"
        return outcome(script, argument, b"y" * (length - 1), sandbox=sandbox)[1]

    assert steps(size) == steps(size, only_lua) > steps(size + 3)


def test_price_of_a_key_does_not_depend_on_its_cache():
    script = (
        "local t = {[true] = 1} for i = 1, ARGV[1] do t['k' .. i] = i end pcall(cjson.encode, t)"
    )
    sandbox = Sandbox(LEVEL_8)
    for count in (b"9", b"1500"):
        first = outcome(script, count, sandbox=sandbox)
        assert outcome(script, count, sandbox=sandbox) == first


LARGE_CALLS = [
    ("cjson.decode(ARGV[1])", b"[%s1]" % (b"[]," * 20_000)),
    ("cjson.decode(ARGV[1])", b'"%s"' % (b"\\n" * 40_000)),
    ("cmsgpack.unpack(ARGV[1])", b"\xdc\x4e\x20" + b"\x90" * 20_000),
    ("local t = {} for _ = 1, 13 do t = {t, t} end cjson.encode(t)", b""),
    ("local t = {} for _ = 1, 13 do t = {t, t} end cmsgpack.pack(t)", b""),
]


@pytest.mark.long
@pytest.mark.parametrize(("script", "argument"), LARGE_CALLS, ids=range(len(LARGE_CALLS)))
def test_large_call_pauses_and_its_unfinished_result_counts(script, argument):
    assert run_in_slices(lambda: run(script, argument))[1] > 10
    host = EchoHost()
    host.max_bytes = MIB
    with pytest.raises(LimitError, match="memory exceeds"):
        run(script, argument, host=host)
    assert run("return cjson.encode({1})") == b"[1]"
