"""The language, the base library and the conversions, compared with a real Redis."""

import random

import hiredis
import pytest
from tests.kv.lua.host import SANDBOX, EchoHost, run
from tests.kv.redis_server import needs_redis, running_redis
from tests.support.soak import new_seeds

from quorate.kv.errors import RefusedError
from quorate.protocol.doubles import format_double
from quorate.protocol.replies import ErrorReply, Shape, Shaped, SimpleString

pytestmark = [needs_redis(7, 2), pytest.mark.both_builds, pytest.mark.long]

REPLIES = {
    "get": None,
    "hgetall": Shaped(Shape.MAP, [b"a", b"1"]),
    "smembers": Shaped(Shape.SET, [b"a"]),
    "zrange": Shaped(Shape.PAIRS, [b"a", 1.5]),
    "hmget": [b"1", None, b"1"],
    "ping": SimpleString("PONG"),
    "incr": ErrorReply("WRONGTYPE", "Operation against a key holding the wrong kind of value"),
}


@pytest.fixture(scope="module")
def redis():
    with running_redis() as connect:
        connection = connect()
        for command in (b"hset h a 1", b"sadd s a", b"zadd z 1.5 a"):
            connection.execute(*command.split())
        yield connection
        connection.close()


def plain(reply):
    match reply:
        case ErrorReply() | RefusedError() | hiredis.ReplyError():
            return str(reply).strip().replace("-nan", "nan")
        case SimpleString(text):
            return text.encode()
        case Shaped(_, items) | list(items):
            return [plain(item) for item in items]
        case float():
            return format_double(reply)
        case bytes():
            return reply.replace(b"-nan", b"nan")
    return reply


def compare(redis, scripts):
    differences = []
    for script in scripts:
        try:
            ours = plain(run(script, host=EchoHost(**REPLIES)))
        except RefusedError as error:
            ours = plain(error)
        theirs = plain(redis.execute(b"EVAL", script.encode(), b"0"))
        if ours != theirs:
            differences.append(f"{script}\n  ours  {ours}\n  Redis {theirs}")
    assert not differences, "\n".join(differences)


SCRIPTS = (
    r"""
return {1.9, -1.9, 'a', true, false, {ok = 'a\nb'}, {err = 'X y'}, {double = 0.1}, type, nil, 1}
return {{map = {a = 1, b = {2}}}, {set = {a = 1, b = 1}}, {big_number = '12'}, {double = 1/0}}
return {verbatim_string = {format = 'txt', string = 'a'}}
redis.setresp(3) return {true, false}
return {redis.error_reply('a'), redis.error_reply('-A b\n'), redis.error_reply('')}
error({err = 'MINE text'})
local function f() error('a', 2) end f()
return {pcall(error, {err = 'a'})}
return select('#', pcall(error, {}))
return {xpcall(function() error('a') end, function(e) return e .. '!' end)}
return {pcall(redis.call, 'incr', 'h')}
return redis.pcall('incr', 'h')
return {redis.call('echo', 1e15), redis.call('echo', 0.1), redis.call('echo', 1e30),
  redis.call('echo', -1/0)}
local function f(n) if n == 0 then return 1 end return f(n - 1) end return f(30000)
local function f(...) return arg.n end return f(1, 2)
local f = coroutine.wrap(function(a) error(coroutine.yield(a)) end) f(1) f('x')
local c = coroutine.create(function(...) return coroutine.yield(...) end)
  return {{coroutine.resume(c, 1)}, {coroutine.resume(c, 2)}, {coroutine.resume(c)}}
coroutine.yield()
return coroutine.running() == nil
return {'5%2^', "\"%2", [==[]]%2]==], 7 % -2, -7 % 2 * 3, 7 % (2) --[[ ' ]], 9 % 4}
local t = {} for i = 1, 99 do t['k' .. i] = i t[i * 7] = i end for i = 1, 70 do t['k' .. i] = nil
  end local r = {} for k in pairs(t) do r[#r + 1] = k end return r
local t = {} for i = 1, 3000 do t[i] = i end return t
return loadstring('error("a")', 'name')()
return tostring(setmetatable({}, {__tostring = function() return 'a' end}))
return 1 +
return {{pcall(error, 'a')}, {pcall(assert, false, 'a')}, {pcall(unpack, 1)}}
local t = {f = unpack} t:f('x')
local t = {} for i = 1, 257 do t[i] = {i} end return t
local function f(a, b, c, ...) local x, y = ... a = ... return {a, b, c, x, y, ...} end
  return {f(), f(1, 2, 3, 4, 5, 6)}
return {2^10, -2^2, 2^-1 * 4, 2^3^2, '2'^2, 17 % 2^3, 2^3 % 5}
return missing
x = 1
""".strip()
    .replace("\n  ", " ")
    .splitlines()
)


def test_scripts(redis):
    compare(redis, SCRIPTS)


def test_replies_of_commands(redis):
    commands = "get x,hgetall h,smembers s,zrange z 0 1 withscores,hmget h a b a,ping,incr h"
    show = """local function show(v) if type(v) ~= 'table' then return type(v) .. tostring(v) end
        local r = {} for k, e in pairs(v) do r[#r + 1] = {k, show(e)} end return r end"""
    scripts = [
        f"{show} redis.setresp({resp}) return show(redis.{call}({str(command.split())[1:-1]}))"
        for command in commands.split(",")
        for resp in (2, 3)
        for call in ("call", "pcall")
    ]
    compare(redis, scripts)


FUNCTIONS = """assert getmetatable ipairs next pairs pcall rawequal rawget rawset select
    tonumber type unpack xpcall loadstring load coroutine.create coroutine.wrap coroutine.resume
    coroutine.status redis.sha1hex redis.error_reply redis.status_reply redis.setresp
    redis.set_repl setmetatable"""


@pytest.mark.parametrize("name", FUNCTIONS.split())
def test_function_with_any_arguments(redis, name):
    values = ["nil", "false", "2", "-1.5", "'11'", "'x'", "{5, 6}"]
    lists = ["", *values, *(f"{one}, {other}" for one in values for other in values)]
    compare(redis, [f"return {{{name}({arguments})}}" for arguments in lists])


@pytest.mark.parametrize(
    "arguments",
    [
        "",
        "1",
        "'a', 1",
        "{}, f",
        "'a b', f",
        "{}",
        "{x = 1}",
        "{callback = 1}",
        "{flags = {'x'}}",
        "{function_name = 'a'}",
        "type",
        "redis.call",
    ],
)
def test_wrong_registration(redis, arguments):
    source = f"#!lua name=a\nlocal function f() end redis.register_function({arguments})".encode()
    with pytest.raises(RefusedError) as ours:
        SANDBOX.inspect(source, EchoHost())
    assert plain(ours.value) == plain(redis.execute(b"FUNCTION", b"LOAD", source))


GRAMMAR = {
    "E": (
        "a;b;a;b;1;2;0.5;7;'3';t.x;#t;o;(...);E + E;E - E;E * E;(E / 4);(E % 3);(7 % E);(E .. E);"
        "(E .. E .. E);- E;(C and E or E);f(E, E);g(E, ...);select('#', E, f(...));t[1];#{E, ...};"
        "(function(...) S return g(f(E, ...)) end)(E);tonumber((E));"
        "(function(a, b, c, ...) S return tonumber(f(...)) end)(1, 2, 3, E)"
    ),
    "C": "a;t.y;a < b;a <= 3;E > E;E == E;not (C);C and C;C or C",
    "S": (
        "a = E;b = E;local a = E;t.x = E;a, t[1] = E, E;t[#t + 1] = C;S S;S S;if C then S else S "
        "end;for a = 1, '2' do S end;while C do S break end;repeat S until true;"
        "for _, b in ipairs({E, E}) do S end;t[#t + 1] = {pcall(function(...) S end, 1)}"
    ),
}
PRELUDE = """local a, b, t, m = 3, 5, {4, x = 2}, {}
for _, e in ipairs({'add', 'sub', 'mul', 'div', 'mod', 'unm', 'concat'}) do
  m['__' .. e] = function(x, y) return #type(x) * 10 + #type(y) end
end
local o = setmetatable({}, m)
local function f(...) return ... end
local function g(...) return 1, f(...) end
"""


def generate(source, symbol, depth):
    if symbol not in GRAMMAR:
        return symbol
    rules = GRAMMAR[symbol].split(";")
    rule = source.choice(rules if depth > 0 else rules[:4])
    text = "".join(generate(source, each, depth - 1) for each in rule)
    return text + "\n" if symbol == "S" else text


@pytest.mark.parametrize(("count", "first"), [(400, 0), *new_seeds(1, 4000)])
def test_generated_programs(redis, count, first):
    bodies = (generate(random.Random(seed), "S", 5) for seed in range(first, first + count))
    template = "%s return (function(...) %s return {{a}, {b}, t, a .. ''} end)(6, 8)"
    compare(redis, [template % (PRELUDE, body) for body in bodies])
