"""The sandbox is closed, bounded, and forgets each run."""

import subprocess
import sys

import msgspec
import pytest
from tests.kv.lua.host import SANDBOX, EchoHost, Level6Host, run, run_at_level_6
from tests.kv.lua.hostile import ENDLESS, MIB, SIMILAR, SOURCES, run_hostile

from quorate.kv.errors import RefusedError
from quorate.kv.lua.host import LEVEL_8, LimitError, Registered
from quorate.kv.lua.sandbox import Sandbox
from quorate.protocol.replies import ErrorReply

pytestmark = pytest.mark.both_builds


@pytest.mark.long
@pytest.mark.processor(2)
@pytest.mark.parametrize("name", ENDLESS)
def test_endless_script_meets_a_limit(name):
    with pytest.raises(LimitError):
        run_hostile(ENDLESS[name])
    assert run("return 1") == 1


@pytest.mark.parametrize("name", ["additions", "functions", "branches", "lookups", "parentheses"])
def test_hard_source_is_refused_at_level_6(name):
    with pytest.raises(RefusedError, match="Error compiling script"):
        run_at_level_6(SOURCES[name])


@pytest.mark.parametrize("name", ["functions", "branches", "lookups", "parentheses"])
def test_hard_source_is_refused(name):
    with pytest.raises(RefusedError, match="Error compiling script"):
        run(SOURCES[name])


CATCHERS = [
    "pcall(f)",
    "xpcall(f, g)",
    "xpcall(error, f)",
    "load(f)",
    "coroutine.resume(coroutine.create(f))",
]


@pytest.mark.parametrize("catcher", CATCHERS)
@pytest.mark.parametrize(
    ("body", "kind"),
    [
        ("while 1 do end", LimitError),
        ("redis.pcall('limit')", LimitError),
        ("redis.pcall('bug')", KeyError),
    ],
)
@pytest.mark.long
def test_limits_and_exceptions_cannot_be_caught(catcher, body, kind):
    host = EchoHost(limit=LimitError("too much"), bug=KeyError())
    functions = f"local function f() {body} end local function g() redis.call('after') end"
    with pytest.raises(kind):
        run(f"{functions} {catcher} g()", host=host)
    assert [b"after"] not in host.calls


@pytest.mark.long
def test_exception_is_hidden_at_every_depth_of_the_stack():
    """An error while the exception is looked at must not let the script go on."""
    script = """
        local function f(n)
          if n > 0 then f(n - 1) else pcall(redis.call, 'bug') end
        end
        pcall(f, tonumber(ARGV[1])) redis.call('after')"""
    for depth in range(16365, 16385):
        host = EchoHost(bug=KeyError())
        try:
            run(script, b"%d" % depth, host=host)
        except KeyError:
            assert host.calls == [[b"bug"]]
        else:
            assert host.calls == [[b"after"]]


ABSENT = "python io debug package require dofile loadfile print getfenv setfenv newproxy"


@pytest.mark.parametrize("name", [*ABSENT.split(), "_G['?charge']"])
def test_global_is_absent(name):
    assert "nonexistent global variable" in run(f"return {name}").text


def test_all_that_is_reachable_is_lua_and_read_only():
    script = """
        local seen, found = {}, {}
        local function visit(value, path)
          if type(value) == 'userdata' and value ~= cjson.null then found[#found + 1] = path end
          if type(value) ~= 'table' or seen[tostring(value)] then return end
          seen[tostring(value)] = true
          if pcall(rawset, value, 'x', nil) then found[#found + 1] = path end
          visit(getmetatable(value), path .. '!')
          for key, inner in pairs(value) do visit(inner, path .. '.' .. key) end
        end
        visit(_G, '') visit(getmetatable(''), 'string')
        return found"""
    assert sorted(run(script)) == [b".ARGV", b".KEYS"]


@pytest.mark.parametrize(
    "script",
    [
        "redis = 1",
        "_G.x = 1",
        "redis.call = nil",
        "getmetatable('').__index = nil",
        "setmetatable(_G, nil)",
        "loadstring('x = 1')()",
        "setmetatable({}, {__newindex = redis}).x = 1",
        "local m = {} local t = setmetatable({}, m) m.__newindex = redis t.x = 1",
        "local m = {} local t = setmetatable({}, m) rawset(m, '__newindex', redis) t.x = 1",
    ],
)
def test_shared_tables_cannot_be_changed(script):
    assert "readonly table" in run(script).text


def test_binary_chunk_is_not_loaded():
    assert b"unexpected symbol" in run(r"return select(2, loadstring('\27LuaQ'))")


@pytest.mark.parametrize("script", ["return {[{}] = 1}", "KEYS[type] = 1", "rawset({}, {}, 1)"])
def test_object_is_no_key(script):
    assert "cannot be the key" in run(script).text


def test_nothing_of_the_machine_is_seen():
    script = "return {tostring({}), tostring(0/0), -(0/0) .. '', 0/0 .. '', gcinfo(), 1/0}"
    assert run(script) == [b"table: 0x000000000001", b"nan", b"nan", b"nan", 0, -(2**63)]


def test_weak_table_keeps_its_entries():
    script = """local t = setmetatable({{}}, {__mode = 'v'})
        for i = 1, 9 do local s = ARGV[1] .. i collectgarbage() end return #t"""
    assert run(script, b"x" * MIB) == 1


@pytest.mark.long
def test_results_and_steps_do_not_depend_on_earlier_runs():
    scripts = [
        "local n = 0 local function f() n = n + 1 f() end return {n, pcall(f)}, n",
        "local n = 0 local function f() n = n + 1 pcall(f) end f() return n",
        "local t = {} for k in pairs(_G) do t[#t + 1] = k .. tostring(_G[k]) end return t",
        "return loadstring('return redis.call(1)')()",
    ]

    def outcome(script, sandbox):
        host = EchoHost()
        return run(script, host=host, sandbox=sandbox), host.steps

    expected = [outcome(script, Sandbox(LEVEL_8)) for script in scripts]
    used = Sandbox(LEVEL_8)
    for name in ("recursion", "metatables", "nested coroutines", "doubling", "returns"):
        with pytest.raises(LimitError):
            run_hostile(ENDLESS[name], used)
        assert [outcome(script, used) for script in scripts] == expected


@pytest.mark.long
def test_run_that_follows_a_short_one_equals_a_first_run():
    """It gets the coroutine of that run."""
    script = "local n = 0 local function f() n = n + 1 f() end pcall(f) return n"

    def outcome(*earlier):
        sandbox, host = Sandbox(LEVEL_8), EchoHost()
        for each in earlier:
            run(each, sandbox=sandbox)
        return run(script, host=host, sandbox=sandbox), host.steps

    deep = "local function f(n) if n > 0 then f(n - 1) end end f(1000) return {'x'}"
    assert outcome() == outcome(deep) == outcome(script) == outcome("error()")


def test_real_work_fits():
    assert run("for i = 1, 2000 do redis.call('set', 'key:' .. i, i) end") is None
    assert len(run("return redis.call('echo', ARGV[1] .. 'x')", b"x" * MIB)) == MIB + 1


def test_spent_budget_lets_no_command_through():
    host = EchoHost()
    host.steps = host.max_steps
    with pytest.raises(LimitError):
        run("redis.call('x')", host=host)
    assert not host.calls


def test_log_and_permissions_reach_the_host():
    host = EchoHost(get=True, set=False)
    script = "redis.log(3, 'a', 1) return {redis.acl_check_cmd('get'), redis.acl_check_cmd('set')}"
    assert run(script, host=host) == [1, None]
    assert host.lines == [(3, b"a 1")]
    assert isinstance(run("redis.acl_check_cmd('x')"), ErrorReply)


def test_version_of_resp_is_forgotten():
    script = "if ARGV[1] then redis.setresp(3) end return type(redis.call('x'))"
    assert run(script, b"3", host=EchoHost(x=None)) == b"nil"
    assert run(script, host=EchoHost(x=None)) == b"boolean"


def test_library_forgets_its_variables():
    library = b"""#!lua name=counter
        local n = 0
        redis.log(1, 'loaded')
        redis.register_function{function_name = 'f', flags = {'No-Writes'}, description = 'counts',
          callback = function(keys, arguments) n = n + tonumber(arguments[1]) return n end}"""
    sandbox, host = SANDBOX, EchoHost()
    assert sandbox.inspect(library, host) == [Registered(b"f", b"counts", ("no-writes",))]
    assert [sandbox.run_function(library, b"f", [], [b"2"], host) for _ in range(2)] == [2, 2]
    assert len(host.lines) == 1


@pytest.mark.parametrize("result", ["...", "1"])
def test_missing_parameters_do_not_overrun_the_stack(result):
    """Lua 5.1.5 itself corrupts its heap here (CVE-2014-5461)."""
    names = ",".join(f"p{number}" for number in range(150))
    function = f"local function f({names}, ...) return {result} end"
    assert run(f"{function} for i = 1, 500 do coroutine.wrap(f)() end") is None


def test_unpack_at_the_ends_of_integers():
    assert run("return {unpack({}, 2147483647, 2147483647)}") == []
    assert "too many results" in run("return unpack({}, -2147483648, 2147483647)").text


@pytest.mark.parametrize("name", ["redis.call", "redis.acl_check_cmd"])
@pytest.mark.long
def test_number_of_words_has_a_limit_at_level_6_only(name):
    script = f"""local t = {{}} for i = 1, ARGV[1] do t[i] = 'x' end
        return {name}({"'x', " * 30} unpack(t))"""
    assert run_at_level_6(script, b"7960", host=Level6Host(x=True)) == 1
    assert "at most 7990 words" in run_at_level_6(script, b"7961").text
    for count in (b"7958", b"7959", b"7960", b"7997"):
        assert run(script, count, host=EchoHost(x=True)) == 1


NO_WORDS = "nil, true, {}, type, cjson.null, coroutine.create(function() end), coroutine.running()"


@pytest.mark.parametrize("name", ["redis.call", "redis.acl_check_cmd"])
@pytest.mark.parametrize("others", [1, 300])
def test_only_strings_and_numbers_are_words(name, others):
    script = f"""return coroutine.wrap(function()
          local values, errors = {{{NO_WORDS}}}, {{}}
          for i = 1, 7 do errors[i] = select(2, pcall({name}, 'x', values[i], unpack(ARGV))) end
          return errors
        end)()"""
    host = EchoHost(x=True)
    text = b"ERR Lua redis lib command arguments must be strings or integers"
    assert run(script, *[b"x"] * others, host=host) == [text] * 7
    assert not host.calls


@pytest.mark.parametrize("count", [0, 1, 3, 5, 8, 63, 64, 65])
def test_tables_with_holes_have_the_length_that_they_had_at_level_6(count):
    """At level 6 they are filled item by item, as in Redis."""
    script = """local lengths = {}
        for i = 1, #ARGV do
          local reply = redis.call('x')
          reply[i], ARGV[i] = nil, i % 3 > 0 and ARGV[i] or nil
          lengths[i] = {#reply, #ARGV}
        end
        return lengths"""
    words = [b"x"] * count
    expected = run_at_level_6(script, *words, host=Level6Host(x=words))
    assert run(script, *words, host=EchoHost(x=words)) == expected


SHORTCUTS = """local text = getmetatable('')
    local values = {nil, false, 2, 0/0, '3', 'x', '', {7}, setmetatable({}, text), redis,
      setmetatable({}, {__concat = function() return 'c' end, __add = function() return 1 end})}
    local low, spread, add, results = math.min, unpack, table.insert, {}
    local function show(...)
      for i = 1, select('#', ...) do results[#results + 1] = tostring((select(i, ...))) end
    end
    for i = 1, 11 do for j = 1, 11 do
      show(pcall(function(a, b) return %s end, values[i], values[j]))
    end end
    return results"""


@pytest.mark.parametrize(
    "expression",
    [
        *("a + b", "-a", "a .. b", "a .. 'x' .. b", "a .. b .. '' .. a"),
        *("low(a, b)", "math.max(a, b)", "spread(a)", "spread(a, b)", "add(a, b), #a"),
        "(function() a.x = b a.__newindex = b return a.x end)()",
    ],
)
@pytest.mark.long
def test_shortcuts_give_the_results_of_level_6(expression):
    assert run(SHORTCUTS % expression) == run_at_level_6(SHORTCUTS % expression)


def test_python_is_called_at_any_depth_of_the_c_stack():
    script = """local function f()
        pcall(f) pcall(redis.call, 'x') pcall(redis.sha1hex, '') pcall(loadstring, '') end f()"""
    assert run(script, host=EchoHost(x=[[1]])) is None


def test_exception_is_not_lost_at_the_end_of_the_budget():
    for rounds in range(0, 400, 2):
        host = EchoHost(bug=KeyError())
        host.steps = host.max_steps - 120
        with pytest.raises((KeyError, LimitError)) as raised:
            run("for i = 1, ARGV[1] do end pcall(redis.call, 'bug')", b"%d" % rounds, host=host)
        assert raised.type is (KeyError if host.calls else LimitError)


def test_long_error_is_cut():
    call = "error(ARGV[1])", b"\xff" * 9000
    assert len(str(run(*call)).encode(errors="surrogateescape")) == 8000
    assert len(str(run_at_level_6(*call)).encode()) <= 8000
    assert len(str(run("error(ARGV[1])", "é".encode() * 5000)).encode()) == 7999


@pytest.mark.long
def test_instructions_are_counted_wherever_the_hook_interrupts():
    """A loop in step with the hook was always interrupted inside `charge`, and ran almost free."""
    for length in range(30):
        steps = []
        for shift in range(0, 40, 2):
            host = EchoHost()
            run(
                f"local x {'x = 1 ' * shift} for i = 1, 500 do x = #'' {'x = 1 ' * length} end",
                host=host,
            )
            steps.append(host.steps)
        assert (max(steps) - min(steps)) * LEVEL_8.units_per_step < 600


@pytest.mark.parametrize("body", ["t[i + 0.5] = nil", "t[-i - size] = 1 t[-i] = nil"])
@pytest.mark.long
def test_only_a_full_table_pays_for_being_rebuilt(body):
    script = f"""local t, size = {{}}, tonumber(ARGV[1])
        for i = 1, size do t[-i] = 1 end for i = 1, 4000 do {body} end"""
    assert run(script, b"3000") is None
    with pytest.raises(LimitError):
        run(script, b"4095")


@pytest.mark.parametrize(
    "body",
    [
        "for k in pairs(t) do t[k] = nil end",
        "for i = 1, 3000 do table.remove(t) table.insert(t, i) table.insert(t, i) end",
        "for i = 2, 20 do for j = 2 * i, 4000, i do t[j] = nil end end",
        "for i = 1, 2500 do t[i] = nil t[i + 4000] = i end",
    ],
)
def test_ordinary_removals_fit(body):
    assert run(f"local t = {{}} for i = 1, 4000 do t[i] = i end {body}") is None


@pytest.mark.long
@pytest.mark.parametrize(
    "count",
    [
        lambda words: run("return #ARGV", *words),
        lambda words: run("return #redis.call('x')", host=EchoHost(x=words)),
        lambda words: run(
            "return #cjson.decode(ARGV[1])", msgspec.json.encode([*map(bytes.decode, words)])
        ),
        lambda words: run(
            "return #cmsgpack.unpack(ARGV[1])", msgspec.msgpack.encode([*map(bytes.decode, words)])
        ),
    ],
)
def test_only_strings_with_one_hash_pay_for_being_compared(count):
    similar = SIMILAR[:5000]
    with pytest.raises(LimitError):
        count(similar)
    assert count([word[-5:-1] * 32 for word in similar]) == len(similar)
    assert count(similar[:1] * len(similar)) == len(similar)


SORT = "pcall(table.sort, {1, 2}, f)"


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="needs a limit on the address space")
def test_lack_of_memory_is_never_a_result(pytestconfig):
    catchers = [*CATCHERS, SORT, "f()", "pcall(coroutine.wrap(f))"]
    command = [sys.executable, "-m", "tests.kv.lua.without_memory", *catchers]
    output = subprocess.check_output(command, cwd=pytestconfig.rootpath, text=True, timeout=60)
    assert output.splitlines() == ["LuaMemoryError", "OSError"] * len(catchers) + ["OSError"] * 2


@pytest.mark.parametrize("text", ["not enough memory", "sandbox:1: not enough memory"])
def test_script_cannot_feign_a_lack_of_memory(text):
    start = f"local function f() error('{text}', 0) end local function g() end"
    for catcher in [*CATCHERS, f"pcall(assert, false, '{text}')"]:
        assert run(f"{start} {catcher} return 1") == 1
    for catcher in ["pcall(f)", "pcall(coroutine.wrap(f))", SORT]:
        assert run(f"{start} return select(2, {catcher})") == b"not enough memory"
    assert "not enough memory" in run(f"{start} f()").text


def test_a_length_costs_as_much_as_a_call():
    """`#` walks through the whole of a table that is built against its binary search."""

    def steps(expression):
        host = EchoHost()
        run(f"local t, x = {{}} for _ = 1, 1000 do x = {expression} end", host=host)
        return host.steps

    assert steps("#t") - steps("t") > 2 * 1000
