"""The libraries of scripts: their results beside those of Redis, and their limits."""

import hashlib
import json
import math
import platform
from itertools import pairwise
from random import Random

import msgspec
import pytest
from tests.kv.lua.host import SANDBOX, EchoHost
from tests.kv.lua.library_calls import ELEMENTARY, SIGNATURES, any_number, generate, literal
from tests.kv.lua.slow_calls import SLOW_CALLS
from tests.kv.redis_server import needs_redis, running_redis
from tests.support.soak import new_seeds

from quorate.kv.lua.elementary import calculate
from quorate.kv.lua.host import LEVEL_8, LimitError
from quorate.kv.lua.sandbox import Sandbox

pytestmark = pytest.mark.both_builds

SHOW = b"""
local function show(value)
  local kind = type(value)
  if kind == "table" then
    local entries = {}
    for key, entry in pairs(value) do entries[#entries + 1] = {show(key), show(entry)} end
    return entries
  end
  if kind == "number" then return value ~= value and "nan" or string.format("%.17g", value) end
  return kind == "string" and "'" .. value or kind == "boolean" and tostring(value) or kind
end
local function show_all(...)
  local values = {...}
  for index = 1, select("#", ...) do values[index] = show(values[index]) end
  return values
end
return show_all(pcall(assert(loadstring(ARGV[1], "=call"))))
"""


def run(source, *arguments, seed=0):
    source = source if isinstance(source, bytes) else source.encode()
    host = EchoHost()
    host.seed = seed
    return SANDBOX.run_script(source, b"sha", [], [*arguments], host)


@pytest.fixture(scope="module")
def redis():
    with running_redis() as connect:
        connection = connect()
        yield connection
        connection.close()


def sort_if_keys_are_long(shown):
    """Sorts each table with a key of 32 bytes or more, since Redis hashes those differently."""
    if not isinstance(shown, list):
        return shown
    entries = [[sort_if_keys_are_long(each) for each in entry] for entry in shown]
    has_long_key = any(len(key) > 32 for key, _ in entries)  # `show` adds a quote
    return sorted(entries, key=repr) if has_long_key else entries


def agree(name, ours, theirs):
    if list(map(sort_if_keys_are_long, ours)) == list(map(sort_if_keys_are_long, theirs)):
        return True
    if name.removeprefix("math.") in ELEMENTARY and ours[0] == theirs[0] == b"true":
        one, other = float(ours[-1]), float(theirs[-1])
        return 0 < abs(one - other) <= 2 * math.ulp(one) < math.inf  # the error of the C library
    return name.startswith("cmsgpack.unpack") and b"cannot be the key" in ours[-1]


@pytest.mark.long
@needs_redis(7, 2)
@pytest.mark.skipif(
    platform.machine() != "x86_64", reason="Redis's results depend on the processor"
)
@pytest.mark.parametrize(("count", "seed"), [(15, 15), *new_seeds(1, 600)])
@pytest.mark.parametrize("name", SIGNATURES)
def test_generated_calls_give_what_redis_gives(redis, name, count, seed):
    random = Random(f"{name} {seed}")
    has_parser = name.endswith(("find", "match", "gsub", "format", "pack", "code"))
    for _ in range(count * (6 if has_parser else 1)):
        call = generate(name, random).encode()
        ours, theirs = run(SHOW, call), redis.execute("EVAL", SHOW, "0", call)
        assert agree(name, ours, theirs), (call, ours, theirs)


@needs_redis(7, 2)
@pytest.mark.parametrize(
    "expression",
    [
        "string.find(('ab'):rep(30000) .. 'c', 'abc', 7, true)",
        "string.find(('ab'):rep(30000), 'abc')",
        "string.match(('a'):rep(40), ('(a)'):rep(32))",
        "string.match(('a'):rep(40), ('(a)'):rep(33))",
        "#{string.byte(('a'):rep(7997), 1, -1)}",
        "#{string.byte(('a'):rep(7998), 1, -1)}",
        "string.dump(type)",
        "('a'):gmatch()",
        "('%d'):format('a')",
        "pcall(string.rep)",
        "pcall(cjson.decode, '{')",
        "cjson.encode(('a/\\n'):rep(1000))",
        "cjson.encode(cjson.decode(('['):rep(1000) .. (']'):rep(1000)))",
        "cjson.encode({cjson.decode(('['):rep(1000) .. (']'):rep(1000))})",
        "cjson.decode(('['):rep(1001))",
        "cjson.encode(0/0)",
        "cmsgpack.pack(('x'):rep(65535), ('y'):rep(65536))",
        "cmsgpack.unpack(cmsgpack.pack(('y'):rep(65536), 1.5))",
        "cmsgpack.unpack(('\\1'):rep(9000))",
        "cmsgpack.unpack('\\221\\255\\255\\255\\255')",
        "struct.unpack(('b'):rep(9000), ('x'):rep(9000))",
        "math.pi, math.huge, cjson._VERSION, cmsgpack._VERSION",
        "math.log10(1000), math.log(8) / math.log(2), math.pow(10, 22), math.pow(27, 1 / 3)",
    ],
)
def test_calls_at_the_limits_of_redis(redis, expression):
    call = f"return 0, {expression}".encode()
    assert run(SHOW, call) == redis.execute("EVAL", SHOW, "0", call)


@needs_redis(7, 2)
@pytest.mark.parametrize("library", sorted({name.split(".")[0] for name in SIGNATURES}))
def test_libraries_have_the_names_of_redis(redis, library):
    source = f"local t = {{}} for name in pairs({library}) do t[#t + 1] = name end return t"
    assert set(run(source)) == set(redis.execute("EVAL", source, "0"))


@pytest.mark.long
@pytest.mark.parametrize("name", SLOW_CALLS)
@pytest.mark.processor(2)
def test_slow_calls_meet_a_limit(name):
    with pytest.raises(LimitError):
        run(SLOW_CALLS[name])


RECORDS = [
    {"id": 1000 + index, "name": f"user {index}", "score": index + 0.25, "tags": ["new", "paid"]}
    | {"address": f"{index} Long Street, Springfield", "active": True}
    for index in range(1100)
]


def test_json_of_100_kb_is_decoded_and_encoded():
    text = msgspec.json.encode(RECORDS[:850])
    assert len(text) > 100_000
    assert json.loads(run("return cjson.encode(cjson.decode(ARGV[1]))", text)) == RECORDS[:850]


def test_messagepack_of_100_kb_is_decoded_and_encoded():
    data = msgspec.msgpack.encode(RECORDS)
    assert len(data) > 100_000
    packed = run("return cmsgpack.pack(cmsgpack.unpack(ARGV[1]))", data)
    assert msgspec.msgpack.decode(packed) == RECORDS


def test_settings_and_seeds_end_with_the_run():
    source = "return cjson.encode({math.random(), math.random(1000)})"
    before = run(source)
    assert run("math.randomseed(5) cjson.encode_number_precision(2) " + source) != before
    assert run(source) == before


def test_neighbouring_seeds_give_unrelated_numbers():
    draws = [run("return math.random(4)", seed=seed) for seed in range(200)]
    assert len(set(pairwise(draws))) == 16


def test_the_sign_of_nan_is_never_seen():
    source = "return {string.format('%f %s', N, N), struct.pack('fd', N, N), cmsgpack.pack(N)}"
    assert run(source.replace("N", "0/0")) == run(source.replace("N", "-(0/0)"))


def test_libraries_cannot_be_written_through_table_functions():
    for call in ("table.insert(math, 1)", "table.insert(math, 1, 1)"):
        assert "readonly table" in str(run(call))


@pytest.mark.long
def test_results_and_steps_do_not_depend_on_earlier_runs():
    random = Random(1)
    calls = [generate(name, random).encode() for name in SIGNATURES for _ in range(2)]

    def outcomes(ordered):
        sandbox = Sandbox(LEVEL_8)
        for call in ordered:
            host = EchoHost()
            yield sandbox.run_script(SHOW, b"sha", [], [call], host), host.steps

    assert list(outcomes(calls)) == list(outcomes(calls[::-1]))[::-1]


@pytest.mark.long
@needs_redis(7, 2)
@pytest.mark.parametrize("name", ["math.pow", "math.atan2"])
def test_special_pairs_of_numbers(redis, name):
    sizes = [0.0, 5e-324, 0.5, 1.0, 2.0, 3.0, 1e308, math.inf]
    values = [literal(value) for value in (*sizes, *(-size for size in sizes), math.nan)]
    for call in (f"return {name}({one}, {other})".encode() for one in values for other in values):
        assert agree(name, run(SHOW, call), redis.execute("EVAL", SHOW, "0", call)), call


@pytest.mark.long
def test_elementary_functions_keep_their_bits():
    """Other bits need a new level."""
    random, digest = Random(6), hashlib.sha256()
    for name in ELEMENTARY:
        for _ in range(500):
            values = [any_number(random) or 1.0 for _ in range(1 + (name in {"pow", "atan2"}))]
            digest.update(calculate(name.encode(), *values).hex().encode())
    assert digest.hexdigest()[:16] == "911c3386437da38a"
