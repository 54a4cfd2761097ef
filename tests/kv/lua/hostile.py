"""Scripts that try to take much time or memory for few instructions.

`python -m tests.kv.lua.measure_limits` prints what each script takes.
"""

from tests.kv.lua.host import MAX_STEPS, EchoHost, run

from quorate.protocol.replies import ErrorReply, Shape, Shaped

MIB = 1024 * 1024
_ARGUMENTS = (b"0" * (MIB // 4), b"\0" * (MIB // 4))
_MEMBERS = [b"%d" % number for number in range(2000)]
SIMILAR = [b"x" * 122 + b"%05dx" % number for number in range(8000)]
_REPLIES = {
    "similar": SIMILAR,
    "document": b'["' + b'","'.join(SIMILAR) + b'"]',
    "big": b"x" * MIB,
    "many": _MEMBERS,
    "pairs": Shaped(Shape.PAIRS, _MEMBERS),
    "doubles": [1 / 7e200] * 100,
    "bad": ErrorReply("ERR", "no"),
}
_NAMES = ",".join(f"v{number}" for number in range(190))
_UPVALUES = ",".join(f"v{number}" for number in range(58))
_FULL = "for i = 1, 4096 do t[-i] = 1 end"
_FILL = "local t = {} for i = 1, 16384 do t[i] = i end"


def run_hostile(script, sandbox=None, max_steps=MAX_STEPS):
    host = EchoHost(**_REPLIES)
    host.max_steps = max_steps
    return run(script, *_ARGUMENTS, host=host, sandbox=sandbox)


def _loop(body, before=""):
    return f"local digits, zeros, x = ARGV[1], ARGV[2] {before} for i = 1, 1e99 do {body} end"


ENDLESS = {
    "loop": _loop(""),
    "calls": _loop("x = type(x) " * 20),
    "tail calls": "local function f() return f() end f()",
    "pcall": _loop("pcall(function() while true do end end)"),
    "xpcall": _loop("xpcall(f, f)", "local function f() while true do end end"),
    "coroutines": _loop("coroutine.wrap(function() for i = 1, 300 do end end)()"),
    "switches": _loop(
        "f()", "local f = coroutine.wrap(function() while 1 do coroutine.yield() end end)"
    ),
    "reader": _loop("load(function() return ' ' end)"),
    "recursion": _loop("pcall(f)", "local function f() f() end"),
    "wide frames": _loop("pcall(f)", f"local function f() f() local {_NAMES} end"),
    "C stack": "local function f() while true do pcall(f) end end f()",
    "nested coroutines": "local function f() while 1 do pcall(coroutine.wrap(f)) end end f()",
    "errors": _loop("pcall(error, 'x')"),
    "long errors": _loop("pcall(error, digits)"),
    "late errors": _loop("pcall(f)", f"local function f(a) if a then {'a() ' * 4000} end a() end"),
    "tables": _loop("x = {x}"),
    "fields": _loop("x = {} x.a = 1 x.b = 1 x.c = 1 x.d = 1 x.e = 1"),
    "unfilled tables": _loop("pcall(f)", f"local function f() return {{x(), {'1,' * 9000}}} end"),
    "growth": _loop("x[i + 0.5] = i", "x = {}"),
    "closures": _loop(f"local {_UPVALUES} x = function() return {_UPVALUES} end"),
    "rows of closures": _loop("x = function() end " * 200),
    "lengths": _loop("x = #t " * 50, _FILL),
    "iterator in C": _loop("for _ in type, 1 do end"),
    "doubling": _loop("digits = digits .. digits"),
    "same string": _loop("x = digits .. 'x'"),
    "short strings": _loop("x = 'k' .. i"),
    "large numbers": _loop("x = 1.7e308 .. 5e-324"),
    "small numbers": _loop("x = tostring(1.2345e-300)"),
    "__concat": _loop(
        "x = 'a' .. t .. 'b'",
        "local t = setmetatable({}, {__concat = function() return digits end})",
    ),
    "comparison": _loop("x = zeros < zeros"),
    "coercion": _loop("x = digits + 1"),
    "bounds": _loop("for j = 1, digits do end"),
    "tonumber": _loop("x = tonumber('2.4703282292062327e-324')"),
    "power": _loop("x = 1.1 ^ (i / 7777)"),
    "unpack": _loop("unpack(ARGV, 1, 7000)"),
    "varargs": "local function f(...) while 1 do type(...) end end f(unpack({}, 1, 7000))",
    "returns": _loop(
        "f(9000)",
        "local function f(n) if n == 0 then return unpack({}, 1, 7000) end return 1, f(n - 1) end",
    ),
    "metatables": _loop(
        "x = t.a " * 20, "local t = {} for i = 1, 98 do t = setmetatable({}, {__index = t}) end"
    ),
    "pairs": _loop("for k in pairs(t) do end", _FILL),
    "names": _loop("tostring({})"),
    "loadstring": _loop("loadstring('return 1')"),
    "long loadstring": _loop(f"loadstring('{'a=a+a ' * 2000}')"),
    "sha1hex": _loop("redis.sha1hex(digits)"),
    "error_reply": _loop("redis.error_reply('x')"),
    "log": _loop("redis.log(0, 'x')"),
    "commands": _loop("redis.call('echo', i)"),
    "fractions": _loop("redis.call('echo', i / 7e200, i / 7e200, i / 7e200)"),
    "long words": _loop("redis.call('echo', digits, 'x')"),
    **{
        f"replies: {name}": _loop(f"redis.pcall('{name}')", "redis.setresp(3)") for name in _REPLIES
    },
    "wide result": "local t = {1} for i = 1, 30 do t = {t, t} end return t",
    "long result": f"{_FILL} return {{t, t, t}}",
    "deep result": "local t = {} t[1] = t return t",
    "__index in C": _loop("x = t.a " * 50, "local t = setmetatable({}, {__index = type})"),
    "__index in Lua": _loop("x = t.a " * 50, "local t = setmetatable({}, {__index = redis.debug})"),
    "__unm in Lua": _loop("x = -t " * 50, "local t = setmetatable({}, {__unm = pairs})"),
    "__call": _loop("t() " * 50, "local t = setmetatable({}, {__call = type})"),
    "calls of C": _loop("f(f) " * 50, "local f = getmetatable"),
    "globals": _loop("x = redis " * 50),
    "methods": _loop("x = digits.len " * 50),
    "table of nils": _loop("next(t)", "local t = {unpack({}, 1, 7000)}"),
    "emptied table": _loop("next(t)", f"{_FILL} for i = 1, #t do t[i] = nil end"),
    "rehashing": _loop("t[-i] = nil t[-i - 4096] = 1", f"local t = {{}} {_FULL}"),
    "rehashing with array": _loop(
        "t[-i] = nil t[-i - 4096] = 1", f"local t = {{1, 2, 3, 4}} {_FULL}"
    ),
    "absent keys": _loop("t[i + 4] = nil", f"local t = {{}} {_FULL} t[-1] = nil"),
    "similar strings": _loop("x = head .. (100000 + i) .. 'x'", "local head = ('x'):rep(250)"),
    "similar long strings": _loop(
        "x = head .. (100000 + i) .. 'x'", "local head = ('x'):rep(4000)"
    ),
    "similar in JSON": _loop("cjson.decode(redis.call('document'))"),
}
"""Each ends at a limit."""

SOURCES = {
    "additions": "local a " + "a=a+a " * 40_000,
    "moves": "local a, b " + "a=b " * 19_000,
    "stores": "local a " + "a.a=a " * 4500,
    "functions": "local a " + "a=function() end " * 15_000,
    "constants": "return {" + ",".join(map(str, range(9000))) + "}",
    "branches": "if a then " + "elseif a then " * 18_000 + "end",
    "brackets": "[" + "=" * 250_000,
    "comments": "--\n" * 80_000,
    "parentheses": "return " + "(" * 250_000,
    "lookups": f"local {_NAMES} "
    + f"return function({_NAMES}) " * 90
    + "a=a " * 40_000
    + "end " * 90,
}
"""Each is hard to compile."""

UNCOUNTED = {
    "colliding numbers": _loop(
        "x = t[k]",
        "local t, k = {}, 0x10000080000000 for i = 1, 1000 do t[k] = 1 k = k + 4294967295 end",
    ),
    "misleading length": _loop(
        "x = #t",
        "local t = {} for i = 1, 2048 do t[i] = 1 end for i = 0, 20 do t[2049 * 2 ^ i] = 1 end "
        "t[2049] = nil for i = 1, 99 do t[-i] = 1 end t[2049] = 1",
    ),
    "hidden rehashing": _loop(
        "x[i] = nil",
        "local t = {} for i = 1, 4095 do t[-i] = 1 end x = setmetatable({}, {__newindex = t})",
    ),
}
"""These end at a limit too, but late: their keys are chosen against Lua's own hash tables."""
