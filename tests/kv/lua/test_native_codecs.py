"""The C of `cjson` and `cmsgpack` against their Lua. `test_codecs.py` has the unusual documents."""

import json

import msgspec
import pytest
from lupa.lua51 import LuaRuntime
from tests.kv.lua.codec_twins import ROUND_TRIP, compare, compare_documents
from tests.kv.lua.test_libraries import RECORDS

from quorate.kv.lua.codec_prices import CODEC_PRICES
from quorate.kv.lua.native.loading import HAS_NATIVE, REASON_FOR_NO_NATIVE, open_native

pytestmark = pytest.mark.skipif(not HAS_NATIVE, reason=f"needs the C: {REASON_FOR_NO_NATIVE}")


def test_usual_documents_are_not_declined():
    lua = LuaRuntime(encoding=None)
    sandbox = {b"PRICES": lua.table_from(CODEC_PRICES), b"null": lua.eval("newproxy()")}
    native = open_native(lua, lua.table_from(sandbox))

    def convert(name, value):
        return native[name](value, 1, True, lua.table(), 0)[1]

    job = {"id": "a-0b", "at": 17 * 10**11, "data": '{"path":"é/"}', "rows": RECORDS[:50]}
    table = convert(b"read_json", json.dumps(job).encode())
    table = convert(b"read_msgpack", convert(b"write_msgpack", lua.table(table)))
    assert json.loads(convert(b"write_json", table)) == job


def test_generated_documents():
    compare_documents(100, "quick")


def test_fractions_with_few_digits():
    script = """local out = {}
        for places = 1, 9 do for _, digits in ipairs({1, 15, 999, 12995, 1e14 - 1, 1e14 + 1}) do
          out[#out + 1] = cjson.encode({digits / 10^places, digits * 10^-places, -digits / 8})
        end end
        return out"""
    compare(script)


@pytest.mark.parametrize("size", [65_534, 65_535, 65_536])
def test_strings_at_the_end_of_the_buffer(size):
    script = "return #cjson.decode(ARGV[1]), #cmsgpack.pack(ARGV[2]), #cjson.encode({ARGV[3]})"
    compare(script, b'"\\n%s"' % (b"x" * (size - 3)), b"x" * (size - 2), b"\1" * (size // 6))


@pytest.mark.parametrize("depth", [16, 17, 32, 33])
def test_deepest_documents(depth):
    compare(ROUND_TRIP, b"json", b'{"a":' * depth + b"1" + b"}" * depth)
    compare(ROUND_TRIP, b"msgpack", b"\x81\xa1a" * depth + b"\x01")


def test_a_budget_ends_a_run_at_one_place():
    script = "for i = 1, 1e9 do cmsgpack.pack({2^40, 0.1, ARGV[1]}, cjson.decode(ARGV[1])) end"
    for steps in range(20_000, 20_100, 13):
        compare(script, b'["%s"]' % (b"x" * 900), max_steps=steps)


@pytest.mark.parametrize(
    "call", ["cjson.encode(t)", "cjson.decode(text)", "cmsgpack.pack(t)", "cmsgpack.unpack(data)"]
)
def test_a_survey_at_the_end_of_a_call_counts_the_same(call):
    script = f"""local t = {{ARGV[1], {{a = 0.1}}}}
        local text, data = cjson.encode(t), cmsgpack.pack(t)
        for _ = 1, 40 do {call} end"""
    assert compare(script, b"x" * 9000, max_bytes=100_000)[0] is None


@pytest.mark.parametrize("size", [9_000, 60_000])
def test_a_survey_within_a_call_leaves_one_order_of_keys(size):
    """A collection forgets the keys that hold nil, so it matters which are stored before it."""
    script = """local out = {}
        for round = 1, 40 do
          local t, keys = cmsgpack.unpack(ARGV[1]), ''
          t.d, t.c, t.b, t.a = 1, 1, 1, 1
          for key in pairs(t) do keys = keys .. key end
          out[round] = keys
        end
        return out"""
    data = msgspec.msgpack.encode({"text": "x" * size} | dict.fromkeys("abcdefg"))
    compare(script, data, max_bytes=200_000)


@pytest.mark.parametrize(
    "call", ["cjson.encode(list)", "cmsgpack.pack(list)", "cjson.decode(ARGV[2])"]
)
def test_the_limit_on_nested_calls_is_met_at_one_depth(call):
    script = f"""local list = {{}}
        for i = 1, 90 do list[i] = ARGV[2]:sub(1, 99) end
        local function nest(depth)
          if depth == 0 then return #{call} end
          return select(2, pcall(nest, depth - 1))
        end
        return nest(tonumber(ARGV[1]))"""
    text = b'"%s"' % ((b"x" * 99 + b"\\n") * 90)
    replies = [compare(script, b"%d" % depth, text)[0] for depth in range(188, 201)]
    assert isinstance(replies[0], int)
    assert "overflow" in str(replies[-1])
