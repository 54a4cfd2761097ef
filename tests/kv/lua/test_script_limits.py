"""The limits of scripts on work and memory, and their pauses."""

import hashlib
import json

import msgspec
import pytest
from tests.kv.lua import queue_scripts
from tests.kv.lua.host import EchoHost, run
from tests.kv.lua.level_6_loops import LOOPS, script_of
from tests.kv.lua.test_libraries import RECORDS
from tests.kv.lua.test_sandbox import CATCHERS, SORT
from tests.kv.server import Server
from tests.support.slice_timers import EveryPausePoint, run_in_slices

from quorate.kv.formats.entries import ChangeSettings, SetMaxMemory
from quorate.kv.lua.host import LEVEL_8, LimitError
from quorate.kv.lua.sandbox import Sandbox
from quorate.kv.work import TOO_MUCH_WORK
from quorate.slices import Slicer

pytestmark = pytest.mark.both_builds

MIB = 1024 * 1024
TOO_MUCH_MEMORY = "memory exceeds maximum allowed"


@pytest.mark.long
@pytest.mark.parametrize(("body", "rounds"), LOOPS.items())
def test_level_6_ends_a_script_where_its_release_did(body, rounds):
    assert "undone" not in str(Server(6).write("EVAL", script_of(body), 0, rounds))
    assert "undone" in str(Server(6).write("EVAL", script_of(body), 0, rounds + 1))


# ---------------------------------------------------------------------- work


def server_with(*settings):
    server = Server()
    for setting in settings:
        server.apply(setting)
    return server


@pytest.mark.parametrize(
    "ending", ["while true do end", "while true do redis.pcall('INCR', 'n') end"]
)
def test_script_at_the_ceiling_is_undone(ending):
    server = server_with(ChangeSettings("", {"max-work-ms": "10"}))
    reply = server.write("EVAL", f"redis.call('INCR', 'n') pcall(function() {ending} end)", 0)
    assert reply.text.startswith(f"the script was undone: {TOO_MUCH_WORK} (max-work-ms 10)")
    assert server.read("GET", "n") is None


def test_script_gets_what_its_transaction_has_left():
    server = server_with(ChangeSettings("", {"max-work-ms": "10"}))
    call = ("EVAL", "for i = 1, 230000 do end return redis.call('INCR', 'n')", 0)
    assert server.transact(call) == [1]
    reply = server.transact(call, call)
    assert (reply.code, TOO_MUCH_WORK in reply.text) == ("EXECABORT", True)
    assert server.read("GET", "n") == b"1"


def test_script_with_a_refused_reply_is_undone():
    server = server_with(SetMaxMemory("", 40 * MIB))
    script = "redis.call('INCR', 'n') local s = ('x'):rep(1e3):rep(9e3) return {s, s}"
    assert "reply exceeds" in server.write("EVAL", script, 0).text
    assert server.read("GET", "n") is None


def test_library_that_never_ends_meets_the_ceiling():
    server = server_with(ChangeSettings("", {"max-work-ms": "10"}))
    assert TOO_MUCH_WORK in server.write("FUNCTION", "LOAD", "#!lua name=a\nwhile 1 do end").text


@pytest.mark.long
@pytest.mark.parametrize(
    ("body", "rounds"),
    [
        ("redis.call('SET', 'key:' .. i, i)", 60_000),
        ("redis.call('HSET', 'h', 'field:' .. i, i)", 30_000),
        ("redis.call('ZADD', 'z', i, 'member:' .. i)", 20_000),
        ("x = i + i", 4_000_000),
        ("t[i] = 'https://example.org/products/' .. 1e6 + i .. '/details'", 100_000),
        ("t[i] = i t[i - 10000] = nil", 200_000),
    ],
)
def test_large_scripts_fit(body, rounds):
    assert Server().write("EVAL", script_of(body).replace("return x", "return 1"), 0, rounds) == 1


@pytest.mark.long
def test_json_of_4_mb_is_decoded_and_encoded():
    text = msgspec.json.encode(RECORDS[:850] * 40)
    reply = Server().write("EVAL", "return cjson.encode(cjson.decode(ARGV[1]))", 0, text)
    assert len(text) > 4_000_000
    assert json.loads(reply) == RECORDS[:850] * 40


@pytest.mark.long
def test_job_of_a_megabyte_is_taken():
    server, job = Server(max_value_bytes=2 * MIB), {"attempts": 0, "rows": 's:2:"id";' * 100_000}
    server.write("RPUSH", "queue", json.dumps(job))
    _, reserved = server.write("EVAL", queue_scripts.RESERVE, 2, "queue", "reserved")
    assert json.loads(reserved) == job | {"attempts": 1}


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "count"),
    [
        ("PROMOTE", 1_000),
        pytest.param("CLEAN", 10_000, marks=pytest.mark.long),
        pytest.param("REQUEUE", 10_000, marks=pytest.mark.soak),
        pytest.param("MIGRATE", 20_000, marks=pytest.mark.soak),
    ],
)
def test_backlog_of_a_queue_fits_a_small_node(name, count):
    server = server_with(SetMaxMemory("", 42 * MIB))
    for number in range(count):
        if name == "MIGRATE":  # Lua's hash function cannot tell these apart
            server.write("ZADD", "due", 1, f"job {number} " + "x" * 400)
        else:
            server.write("ZADD", "due", 1, number)
            server.write("HSET", f"bull:mail:{number}", "data", 1, "timestamp", 1, "priority", 3)
    assert server.write("EVAL", getattr(queue_scripts, name), 2, "due", "queue") == count
    assert server.read("EXISTS", "due") == 0


@pytest.mark.long
def test_long_text_is_compiled():
    items = ",".join(f"'key:{number}'" for number in range(26_000))
    script = f"local t = {{{items}, unpack(ARGV)}} return {{#t, t[25551], t[26001]}}"
    assert Server().write("EVAL", script, 0, "last") == [26_001, b"key:25550", b"last"]


@pytest.mark.long
def test_jump_that_is_too_long_with_its_guards_is_refused():
    script = f"local a = 1 if a then {'a=a+a ' * 30_000} end"
    assert "too much code" in Server().write("EVAL", script, 0).text


@pytest.mark.parametrize(
    "body",
    [
        "t['k' .. i] = 1 t[next(t)] = nil",
        "t = t.f and t or {f = function(a) return a, type(a) end} t.f(i)",
    ],
)
@pytest.mark.long
def test_price_of_a_round_does_not_grow(body):
    def steps(rounds):
        host = host_with()
        run(script_of(body), b"%d" % rounds, host=host)
        return host.steps

    assert steps(10_000) < 11 * steps(1_000)


def test_pattern_has_many_repetitions():
    assert run("return #string.match(('a'):rep(2000), ('a?'):rep(1000))") == 1000


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("('abc'):rep(200001)", b"abc" * 200_001),
        ("(('aBd'):rep(400000) .. 'c'):reverse():upper()", b"C" + b"DBA" * 400_000),
        ("cjson.encode(('a'):rep(300000) .. '/')", b'"' + b"a" * 300_000 + b'\\/"'),
        ("cjson.encode(('a'):rep(2^19))", b'"' + b"a" * 2**19 + b'"'),
        ("redis.sha1hex(('a'):rep(3e6))", hashlib.sha1(b"a" * 3_000_000).hexdigest().encode()),
        ("table.concat({'', ('a'):rep(1e5), '', 'b', ''}, '-')", b"-" + b"a" * 10**5 + b"--b-"),
        ("table.concat(ARGV, ',', 2)", b",".join(b"%d" % n for n in range(1, 20_000))),
    ],
    ids=["rep", "reverse", "escape", "encode", "sha1", "concat few", "concat"],
)
@pytest.mark.long
def test_long_calls_in_parts_give_the_whole_result(expression, expected):
    words = [b"%d" % number for number in range(20_000 if "ARGV" in expression else 0)]
    assert run(f"return {expression}", *words, host=host_with()) == expected


# ---------------------------------------------------------------------- memory


def host_with(max_bytes=24 * MIB, **replies):
    host = EchoHost(**replies)
    host.max_steps, host.max_bytes = 20_000_000, max_bytes
    return host


KEEPERS = {
    "table": "local t = {} for i = 1, 1e9 do t[i] = big() end",
    "small tables": "local t for i = 1, 1e9 do t = {t} end",
    "keys": "local t = {} for i = 1, 1e9 do t[big()] = 1 end",
    "weak table": "local t = setmetatable({}, {__mode = 'v'}) for i = 1, 1e9 do t[i] = {big()} end",
    "metatables": "local t for i = 1, 1e9 do t = setmetatable({}, {t, big()}) end",
    "upvalues": "local f while true do local g, s = f, big() f = function() return g, s end end",
    "frames": "local function f() local s = big() f() end f()",
    "varargs": "local function f(...) f(big()) return ... end f()",
    "iterators": "local t = {} for i = 1, 1e9 do t[i] = big():gmatch('a') end",
    "coroutines": "for i = 1, 1e9 do coroutine.wrap(function(s) coroutine.yield() end)(big()) end",
    "new coroutines": "local t = {} for i = 1, 1e9 do "
    "local s = big() t[i] = coroutine.create(function() return s end) end",
    "nils": "local t = {} for i = 1, 1e9 do t[i] = {unpack(t, -7000, -1)} end",
    "code": "local t = {} for i = 1, 1e9 do t[i] = loadstring('return [[' .. big() .. ']]') end",
    "late closures": "local t for i = 1, 1e9 do local f if not i then f = function() end end "
    "local u = t t = function() return u end end",
    "one string": "local s = ('x'):rep(1e7)",
    "doubling": "local s = 'x' while true do s = s .. s end",
    "words": f"local s = big() redis.call('x'{', s' * 100})",
    "few words": "local s = big():rep(9) redis.call('x', s, s, s, s, s, s, s, s, s, s)",
    "result": "local s, t = big(), {} for i = 1, 100 do t[i] = s end return t",
    "reply": "pcall(redis.pcall, 'long')",
    "replies": "local t = {} for i = 1, 1e9 do t[i] = redis.call('many') end",
}
BIG = "local n = 0 local function big() n = n + 1 return ('x'):rep(100):rep(500) .. n end"


@pytest.mark.long
@pytest.mark.parametrize("name", KEEPERS)
def test_memory_that_a_script_holds_is_limited(name):
    host = host_with(2 * MIB, long=bytes(3 * MIB), many=[b"%d" % n for n in range(1000)])
    host.max_steps = 3_000_000
    with pytest.raises(LimitError, match=TOO_MUCH_MEMORY):
        run(f"{BIG} {KEEPERS[name]}", host=host)


@pytest.mark.long
@pytest.mark.parametrize(
    "body",
    [
        "t[i % 5] = big()",
        "local u = {big(), 1} u[2] = nil tostring(u)",
        "coroutine.wrap(function(s) return s end)(big())",
        "t = (function(...) return {...} end)(big())",
        "big():find('y' .. i .. '.')",
    ],
)
def test_garbage_does_not_count(body):
    script = f"{BIG} local t = {{}} for i = 1, 100 do {body} end return n"
    assert run(script, host=host_with(2 * MIB)) == 100


def test_long_list_is_joined_with_little_garbage():
    sandbox, heaps = Sandbox(LEVEL_8), []

    class Host(EchoHost):
        def call(self, _):
            heaps.append(sandbox._runtime._lua.eval("gcinfo()") * 1024)  # noqa: SLF001

    host = Host()
    host.max_steps = 20_000_000
    script = "redis.call('x') local s = table.concat(ARGV, ',') redis.call('x') return s"
    words = [b"%d" % number * 500 for number in range(2000)]
    joined = run(script, *words, host=host, sandbox=sandbox)
    assert joined == b",".join(words)
    assert heaps[1] - heaps[0] < 2.5 * len(joined)


@pytest.mark.long
def test_object_counts_once_among_very_many():
    script = """local t, u = {}, {}
        for i = 1, 200000 do t[i] = {} u[i] = t[i] end
        return #('x'):rep(100):rep(3e4)"""
    assert run(script, host=host_with(42 * MIB)) == 3_000_000


def test_collection_changes_nothing_that_a_script_holds():
    script = f"""{BIG}
        local weak, named = setmetatable({{{{}}}}, {{__mode = 'v'}}), {{}}
        local name, t, count = tostring(named), {{}}, 0
        local later = coroutine.wrap(function() while true do coroutine.yield(n) end end)
        local function tail(i) if i > 0 then return tail(i - 1) end big() big() end
        for i = 1, 50 do t['k' .. i] = i end
        for key in pairs(t) do t[key], count = nil, count + 1 tail(300) later() end
        return {{#weak, tostring(named) == name, count, later()}}"""
    assert run(script, host=host_with(2 * MIB)) == [1, 1, 50, 100]


@pytest.mark.long
def test_counts_depend_neither_on_earlier_runs_nor_on_pauses():
    script = f"""{BIG} local t = {{}}
        for i = 1, 1e9 do
          t[i] = cjson.decode(cjson.encode({{loadstring('return 1')(), big():sub(1, 9000 + i)}}))
          redis.call('x')
        end"""

    def outcome(sandbox):
        host = host_with(MIB)
        with pytest.raises(LimitError, match=TOO_MUCH_MEMORY):
            run(script, host=host, sandbox=sandbox)
        return host.steps, len(host.calls)

    used = Sandbox(LEVEL_8)
    expected = outcome(used)
    run("return #cjson.decode(ARGV[1])", b'"%s"' % (b"x" * MIB), sandbox=used)
    assert run_in_slices(lambda: outcome(used))[0] == expected


def test_limit_on_memory_follows_maxmemory():
    script = "redis.call('INCR', 'n') local s = ('x'):rep(1e3):rep(15e3) return #s"
    small = server_with(SetMaxMemory("", MIB))
    assert small.write("EVAL", script, 0).text.startswith(
        f"the script was undone: {TOO_MUCH_MEMORY} for a script ({24 * MIB} bytes)"
    )
    assert small.read("GET", "n") is None
    assert server_with(SetMaxMemory("", 40 * MIB)).write("EVAL", script, 0) == 15_000_000


@pytest.mark.parametrize("call", ["'SET', i, ('x'):rep(1e3):rep(100)", "'SETRANGE', i, 1e5, 'x'"])
def test_script_that_outgrows_maxmemory_is_undone(call):
    server = server_with(SetMaxMemory("", MIB))
    reply = server.write("EVAL", f"for i = 1, 100 do pcall(redis.pcall, {call}) end", 0)
    assert (reply.code, server.read("DBSIZE")) == ("OOM", 0)


# ---------------------------------------------------------------------- pauses


@pytest.mark.long
@pytest.mark.parametrize(
    "script",
    [
        "for i = 1, 1e6 do end",
        "coroutine.wrap(function() pcall(function() for i = 1, 1e6 do end end) end)()",
        "local t = {} for i = 1, 3000 do t[i] = i * 7919 % 3001 end table.sort(t)",
        "('a'):rep(1e4):gsub('a', 'b')",
        "cjson.decode('[' .. ('1,'):rep(1e4) .. '1]')",
        "('a'):rep(8e6)",
        "for i = 1, 1000 do redis.call('INCR', 'n') end",
    ],
)
def test_long_script_pauses(script):
    assert run_in_slices(lambda: Server().write("EVAL", f"local _ = 1; {script}", 0))[1] > 5


@pytest.mark.parametrize("count", [30, 100])
def test_few_long_strings_are_passed_with_pauses(count):
    def pauses(script, *words, **replies):
        return run_in_slices(lambda: run(script, *words, host=host_with(**replies)))[1]

    words = [b"%03d" % number * 20_000 for number in range(count)]
    assert pauses("return 1", *words) >= 2 * count
    assert pauses("redis.call('list')", list=words) >= 2 * count
    assert pauses("redis.call('pairs')", pairs=[[word, 1] for word in words]) >= 2 * count


def test_script_of_level_6_pauses_at_its_commands():
    script = "for i = 1, 9 do redis.call('INCR', 'n') end"
    assert run_in_slices(lambda: Server(6).write("EVAL", script, 0))[1] >= 9


@pytest.mark.long
@pytest.mark.parametrize("catcher", [*CATCHERS, SORT, "f()"])
@pytest.mark.parametrize("body", ["", "redis.pcall('many')", "big()"])
def test_script_cannot_catch_its_cancellation(catcher, body):
    functions = f"local function f() while 1 do {body} end end local function g() end"
    host, sandbox, ends = host_with(MIB, many=[b"x"] * 3000), Sandbox(LEVEL_8), []
    run("return 1", sandbox=sandbox)

    def job():
        try:
            run(f"{BIG} {functions} {catcher} redis.call('after')", host=host, sandbox=sandbox)
        except BaseException as error:
            ends.append(type(error).__name__)
            raise

    slicer = Slicer(EveryPausePoint())
    slicer.run(job)
    for _ in range(20 + len(catcher)):
        slicer.resume()
    slicer.cancel()
    assert ends == ["GreenletExit"]
    assert [b"after"] not in host.calls


@pytest.mark.long
def test_large_library_of_level_7_runs_at_level_8():
    """Its counters had to fit the same limit, so each call failed once the level was raised."""
    helpers = "f = function() return 1 end " * 4_000
    server = Server(7)
    library = f"#!lua name=large\nlocal f {helpers} redis.register_function('f', f)"
    assert server.write("FUNCTION", "LOAD", library) == b"large"
    server.level = 8
    assert server.write("FCALL", "f", 0) == 1
