"""Calls of all commands on scripts and functions, which are answered exactly as by Redis."""

from quorate.kv.data.script_store import sha_of


def library(name, function, flags=""):
    return (
        f"#!lua name={name}\nredis.register_function{{function_name='{function}', "
        f"flags={{{flags}}}, callback=function(keys, args) return redis.pcall(unpack(args)) end}}"
    )


LIBRARY = library("lib", "Run")
PCALL = "return redis.pcall(unpack(ARGV))"
SHA = sha_of(PCALL.encode()).decode()

_IN_SCRIPTS = """
set a 1, GET a, GET, GET a b, nothing, MULTI, EVAL x 0, LPUSH a 1, PING, PING x, PING x y, ECHO x,
SELECT 1, SELECT 16, SELECT x, SET a 1 EX 0, HSET h f v, HGETALL h, ZADD z 1.5 m, ZSCORE z m,
ZRANGE z 0 -1 WITHSCORES, LPOP none 1, TYPE z, LCS a a IDX, SADD s 1, SMEMBERS s, MGET a none
"""
_ON_SCRIPTS = f"""
EVALSHA {SHA} 1 k GET a, EVALSHA {SHA.upper()} 0 PING, EVALSHA {SHA} 1, EVALSHA {SHA} -1,
EVALSHA {SHA} x, EVALSHA short x, EVALSHA_RO {SHA} 0 GET a, EVALSHA_RO {SHA} 0 DEL a,
SCRIPT EXISTS {SHA.upper()} x, SCRIPT EXISTS, SCRIPT KILL, SCRIPT KILL x, SCRIPT x, SCRIPT LOAD,
SCRIPT LOAD (, SCRIPT LOAD return, SCRIPT FLUSH x, SCRIPT flush async, EVALSHA {SHA} 0, EVAL ( 0
"""
_ON_FUNCTIONS = """
FCALL run 1 k INCR a, FCALL_RO Run 0 GET a, FCALL_RO read 0 GET a, FCALL read 0 DEL a, FCALL x x,
FCALL run x, FCALL run 1, FCALL run -1, FUNCTION STATS, FUNCTION LIST LIBRARYNAME O* WITHCODE,
FUNCTION LIST LIBRARYNAME, FUNCTION LIST x, FUNCTION DELETE LIB, FUNCTION DELETE other,
FUNCTION LIST, FUNCTION KILL, FUNCTION LOAD x y, FUNCTION LOAD x, FUNCTION RESTORE x,
FUNCTION RESTORE x y, FUNCTION RESTORE x y z, FUNCTION FLUSH x, FUNCTION FLUSH x y, FUNCTION x,
FUNCTION DUMP x, FUNCTION FLUSH SYNC, FCALL run 0
"""
_SHEBANGS = (
    *("#!", "#!lua", "#!LUA", "#!lua flags=", "#!lua  flags=no-writes,allow-stale\r", "#!lua x"),
    *("#!lua flags=x", "#!lua flags='no-writes'", '#!lua "', "#!x name=a", "#!lua name=a-b"),
    *("#!lua name=a name=b", '#!LUA NAME="a"'),
)
_SCRIPTS = (
    "#!lua",
    "redis.call('SELECT', 1) redis.call('SET', 'a', 2) return redis.call('DBSIZE')",
    "redis.call('FLUSHDB') redis.call('SET', 'a', 3) return redis.call('KEYS', '*')",
    "redis.call('SWAPDB', 0, 1) return redis.call('GET', 'a')",
    "redis.call('INCR', 'a') redis.call('LPOP', 'a')",
    "redis.setresp(3) return true",
    "redis.setresp(3) return {map={a={false, {ok='fine'}, {err='MY own'}, {set={x=true}}}}}",
    "return {{double=0/0}, {double=1/0}}",
)


def _calls(text):
    return [call.split() for call in text.split(",")]


CALLS = [
    *_calls("SCRIPT FLUSH, FUNCTION FLUSH"),
    *(("EVAL", PCALL, 0, *call) for call in _calls(_IN_SCRIPTS)),
    *(("EVAL_RO", f"redis.setresp(3) {PCALL}", 0, *call) for call in _calls(_IN_SCRIPTS)),
    *_calls(_ON_SCRIPTS),
    *(("EVAL", script, 0) for script in _SCRIPTS),
    *(
        (name, f"{line}\n{PCALL}", 0, "INCR", "a")
        for line in _SHEBANGS
        for name in ("EVAL", "EVAL_RO")
    ),
    *(("FUNCTION", "LOAD", f"{line}\n") for line in _SHEBANGS),
    *(("FUNCTION", "LOAD", *option, LIBRARY) for option in ([], [], ["replace"])),
    ("FUNCTION", "LOAD", library("other", "RUN")),
    ("FUNCTION", "LOAD", library("other", "read", "'allow-stale', 'no-writes'")),
    *_calls(_ON_FUNCTIONS),
]
