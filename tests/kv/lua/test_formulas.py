"""From level 8 on, nothing that a script can notice depends on how our own code is written."""

import mmap
import zlib
from pathlib import Path

import pytest
from tests.kv.lua.host import SANDBOX, EchoHost, run
from tests.kv.lua.script_twins import compare, compare_scripts, generate, outcome
from tests.kv.lua.slow_calls import SLOW_CALLS

from quorate.kv.lua.host import LEVEL_7
from quorate.kv.lua.native.loading import HAS_NATIVE, REASON_FOR_NO_NATIVE
from quorate.kv.lua.sandbox import Sandbox

pytestmark = pytest.mark.both_builds

needs_c = pytest.mark.skipif(not HAS_NATIVE, reason=f"needs the C: {REASON_FOR_NO_NATIVE}")

NESTINGS = {
    "f()": 15099,
    "pcall(f)": 188,
    "xpcall(f, type)": 188,
    "coroutine.wrap(f)()": 188,
    "string.gsub('a', '.', f)": 7499,
    "table.sort({1, 2}, f)": 94,
    "for _ in f do end": 188,
    "local _ = setmetatable({}, {__index = f}).x": 188,
    "local _ = setmetatable({}, {__concat = f}) .. 1": 5006,
}
HIDING_CALLS = (
    "pcall(f, big())",
    "pcall(f, 1, 2, 3, 4, 5, big())",
    "xpcall(f, type, big())",
    "xpcall(function() error({big()}) end, f)",
    "coroutine.wrap(f)(big())",
    "string.gsub('a', '.', f, 1, big())",
    "load(f, big())",
    "tostring(setmetatable({}, {__tostring = f}), big())",
    "table.sort({1, 2}, f, big())",
    "local t = {1, big()} table.sort(t, function() t[2] = 1 f() end)",
    "table.foreachi({1}, f, big())",
    "table.foreach({1}, f, big())",
    "local t = {big()} table.foreach(t, function() t[1] = 1 f() end)",
)


@pytest.mark.long
def test_prices_stay():
    """Another checksum needs a new level."""
    calls = [*generate(30, "prices"), *((each.encode(), [], []) for each in SLOW_CALLS.values())]
    steps = [outcome(SANDBOX, *call, max_steps=30_000)[0] for call in calls]
    steps += [outcome(SANDBOX, *call, max_bytes=50_000)[0] for call in calls[:30]]
    assert zlib.crc32(repr(steps).encode()) == 68681988


@pytest.mark.long
def test_generated_scripts_do_what_they_did_at_level_7():
    earlier = Sandbox(LEVEL_7)
    for call in generate(30, "level 7"):
        assert outcome(SANDBOX, *call)[1:] == outcome(earlier, *call)[1:], call[0]


@needs_c
@pytest.mark.long
def test_twins_agree_on_generated_scripts():
    compare_scripts(40, "quick")


@pytest.mark.long
@pytest.mark.parametrize(("nesting", "depth"), NESTINGS.items())
def test_calls_are_nested_to_one_depth(nesting, depth):
    script = f"local n = 0 local function f() n = n + 1 {nesting} end pcall(f) return n"
    assert outcome(SANDBOX, script.encode(), [], [], max_steps=10**7, max_bytes=2**28)[1] == depth


@pytest.mark.long
@pytest.mark.parametrize("nesting", [each for each, depth in NESTINGS.items() if depth < 200])
def test_libraries_and_surveys_have_room_at_the_greatest_depth(nesting):
    script = f"""local n, done = 0, 0
        local function f()
          n = n + 1
          if n == {NESTINGS[nesting]} then
            for _ = 1, 3 do redis.call('x', 0.5, cjson.encode({{[5] = ARGV[1]}}) .. 1e30) end
            done = 1
          end
          {nesting}
        end
        pcall(f) return done"""
    call = script.encode(), [], [b"x" * 70_000]
    assert outcome(SANDBOX, *call, max_steps=10**7, max_bytes=800_000)[1] == 1


def test_error_without_a_text_is_described_wherever_a_period_ends():
    for rounds in range(0, 400, 10):
        assert run("for _ = 1, ARGV[1] do end error(true)", b"%d" % rounds).text.startswith("true")


@pytest.mark.parametrize(
    "body",
    [
        "tostring(setmetatable({}, {__tostring = tostring}))",
        """local function f(n)
             if n > 0 then f(n - 1) else ('a'):rep(4000):find(('a?'):rep(4000)) end
           end f(12000)""",
    ],
)
def test_recursion_of_a_library_meets_the_limit_on_depth(body):
    assert run(f"return select(2, pcall(function() {body} end))") == b"stack overflow"


@pytest.mark.long
@pytest.mark.parametrize(
    "body",
    [
        "('a'):rep(99):gsub('.', big)",
        "local function f() big():gsub('.', f) end f()",
        "local function f() table.sort({1, 2, x = big()}, f) end f()",
        "local function f() table.foreachi({1, big()}, f) end f()",
        "local t t = setmetatable({}, {__index = function() return {big(), t.x} end}) return t.x",
        "load(big)",
        "local t = {} for i = 1, 9 do t[i] = ('a'):gmatch(('[a]'):rep(200) .. i) big() end",
        """local t, f = {}, function() coroutine.yield(1, big()) end
           for i = 1, 20 do t[i] = coroutine.wrap(f) t[i]() end""",
        *(f"local function f() if n < 30 then {call} end end f()" for call in HIDING_CALLS),
        "local function f(...) arg = nil local _ if n < 30 then f(big()) end end f()",
        """local function f(...) if ... and n < 30 then for _ = 1, n do f(nil) end f(big()) end end
           f(1)""",
        """local all = {unpack({}, 1, 99)}
           for i = 1, 30 do local t = {[big()] = 1} t[next(t)] = nil t.x, all[i] = 1, t end""",
    ],
)
def test_memory_counts_where_no_variable_of_the_script_holds_it(body):
    big = "local n = 0 local function big() n = n + 1 return ARGV[1] .. n end;"
    call = f"{big} {body}".encode(), [], [b"x" * 50_000]
    assert "memory exceeds" in outcome(SANDBOX, *call, max_bytes=500_000)[1]


class MeasuringHost(EchoHost):
    def call(self, _words):
        return int(Path("/proc/self/statm").read_text().split()[1]) * mmap.PAGESIZE


@pytest.mark.long
@pytest.mark.parametrize(
    "body",
    [
        "t[n] = coroutine.create(function() error({big()}) end) coroutine.resume(t[n]) f()",
        "t[n] = coroutine.wrap(function() string.rep(big(), {}) end) pcall(t[n]) f()",
        "local _ = #('' .. '' .. '' .. '' .. '' .. '' .. '' .. '' .. big()) _ = t.x",
    ],
)
def test_memory_that_a_script_cannot_reach_again_is_freed(body):
    script = f"""local n, t, before, after = 0, {{}}, redis.call('resident')
        local function big() return ARGV[1] .. n .. ('x'):rep(n) end
        local function f()
          n = n + 1
          if n < 150 then {body} else after = redis.call('resident') end
        end
        setmetatable(t, {{__index = f}}) f() return after - before"""
    host = MeasuringHost()
    host.max_steps, host.max_bytes = 10**8, 10**7
    assert run(script, b"x" * 10**6, host=host) < 5 * host.max_bytes


def test_failed_coroutine_keeps_its_identity_after_its_stack_is_freed():
    script = b"""local inner
        local outer = coroutine.create(function() inner = coroutine.running() error() end)
        coroutine.resume(outer)
        for i = 1, 20 do local _ = ARGV[1] .. i end
        return {inner == outer, coroutine.status(outer), coroutine.resume(outer)}"""
    reply = outcome(SANDBOX, script, [], [b"x" * 50_000], max_bytes=500_000)[1]
    assert reply == [1, b"dead", None, b"cannot resume dead coroutine"]


@pytest.mark.long
@pytest.mark.parametrize("use", ["-t", "t + 1", "t % 1", "t < u", "t == u", "t.x"])
@pytest.mark.parametrize("method", ["pairs", "('a'):gmatch('')"])
def test_library_function_costs_at_least_a_call_as_a_metamethod(method, use):
    def steps(code):
        script = f"""local f = {method}
            local m = {{__unm = f, __add = f, __mod = f, __lt = f, {link} = f}}
            local t, u = setmetatable({{}}, m), setmetatable({{}}, m)
            for _ = 1, 1000 do local _ = {code} end"""
        return outcome(SANDBOX, script.encode(), [], [])[0]

    link = {"t == u": "__eq", "t.x": "__index"}.get(use, "other")
    assert steps(f"{use}, {use}") - steps(use) > 1900


def test_weak_table_keeps_its_entries_while_only_a_library_holds_it():
    script = b"""local function weak() return setmetatable({ARGV[1], {}, {}}, {__mode = 'v'}) end
        for _ = 1, 5 do assert(cjson.encode(weak()):sub(-7) == ',{},{}]') end"""
    assert outcome(SANDBOX, script, [], [b"x" * 40_000], max_bytes=200_000)[1] is None


def test_code_that_is_skipped_is_not_paid_for():
    def steps(count):
        script = f"local t = {{}} for i = 1, 99 do if i < 0 then {'t.x = i ' * count} end end"
        return outcome(SANDBOX, script.encode(), [], [])[0]

    assert steps(5) == steps(500)


def test_iterator_of_ipairs_is_no_body_for_a_coroutine():
    assert "'wrap' (Lua function expected)" in run("coroutine.wrap((ipairs({})))").text


@needs_c
@pytest.mark.parametrize("last", ["math.floor", "redis.call"])
def test_twins_agree_on_an_error_below_many_frames_of_libraries(last):
    script = f"""local f = {last}
        for _ = 1, 250 do f = setmetatable({{}}, {{__call = tostring, __tostring = f}}) end
        f()"""
    compare(script.encode(), [], [])


@needs_c
@pytest.mark.parametrize("resp", [2, 3])
@pytest.mark.parametrize(
    "result",
    [
        *("nil", "true", "false", "''", "'text'", "('x'):rep(65480)", "('x'):rep(65481)", "type"),
        *("{}", "{'a', 1.5, false, {}, {{'b'}, 0/0}}", "{1, nil, 3}", "{'a', true}", "{'a', type}"),
        *(f"{{'a', {{1, {name} = 'b'}}}}" for name in ("x", "err", "ok", "big_number")),
        *("{1, double = 2}", "{1, map = {a = 1}}", "{1, set = {a = 1}}", "{1, ok = false}"),
        "{1, verbatim_string = {format = 'txt', string = 'a'}}",
        "{1, setmetatable({2}, {__index = function() return 3 end})}",
        *("{" * depth + "false" + "}" * depth for depth in (8, 9, 32, 33)),
        *(f"{{unpack(ARGV, 1, {count})}}" for count in (63, 64, 128, 500, 1000, 1146, 1147, 1200)),
        "{ARGV, ARGV}",
    ],
)
def test_twins_agree_on_results(result, resp):
    call = f"redis.setresp({resp}) return {result}".encode(), [], [b"w"] * 1200
    steps = compare(*call)[0]
    compare(*call, max_steps=steps - 1)
    compare(*call, max_bytes=150_000)


@needs_c
def test_twins_agree_when_xpcall_meets_two_limits_at_once():
    script = b"for _ = 1, ARGV[1] do end xpcall(function() redis.call('stop') end, type)"
    for rounds in range(0, 400, 10):
        for max_steps in range(100, 200, 20):
            compare(script, [], [b"%d" % rounds], max_steps=max_steps)


@needs_c
def test_twins_agree_on_the_last_byte_of_memory():
    script = b"""local t = {}
        for i = 1, 300 do table.insert(t, redis.call('few')[3] .. tonumber(i .. '')) end"""
    refused, enough = 0, 200_000
    while enough - refused > 1:
        middle = (refused + enough) // 2
        if compare(script, [], [], max_bytes=middle)[1] is None:
            enough = middle
        else:
            refused = middle
    assert 0 < refused < 199_999
