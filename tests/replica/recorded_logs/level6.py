"""How the log of level 6 was recorded: `python -m tests.replica.recorded_logs.level6`.

It has the commands on scripts, every other command as a script calls it, and the libraries of Lua,
each with the steps that it spends. See `level2` on recording it anew.
"""

import random

from tests.fuzz.choices import Choices
from tests.fuzz.drawn_calls import draw_call, first_calls
from tests.kv.lua.script_calls import CALLS, LIBRARY, PCALL, SHA
from tests.replica.recorded_logs.level2 import DATE_MS
from tests.replica.recorded_logs.level4 import APP, execute, set_user
from tests.replica.recorded_logs.level5 import transaction
from tests.replica.recorded_logs.log import SETTINGS, Recorder, execute_commands, use_sessions

from quorate.kv.commands.families import DATA_FAMILIES
from quorate.kv.formats.entries import SetMaxMemory
from quorate.kv.machine import KeyValueMachine
from quorate.raft.entry import EntryKind
from quorate.replica.records import LevelChange
from quorate.replica.replicated_state import ReplicatedState, encode_level
from quorate.replica.sessions import SessionTable

LUA = """
return {redis.call('TIME'), math.random(1e9), tostring({}), collectgarbage('count')}
local r = '' for _, v in pairs{a=1, bb=2, [1.5]=3, [-7]=4, [true]=5, 6} do r = r .. v end return r
return {#{1, nil, 3, nil}, 7 % -3, 2^0.5 .. '', 1e100 .. '', tostring(0/0), tonumber('0x1f')}
return ('%.17g %.17g %.17g %q %5s'):format(math.sin(1), math.log(3), math.exp(0.3), 'a', 'b')
return {('a,b'):gsub('%w', '%0%0'), ('a(b)'):match('%b()'), ('ab'):rep(3):upper():find('BA')}
local t = {3, 1, 2} table.sort(t) table.insert(t, 1, table.remove(t)) return table.concat(t)
return cjson.encode(cjson.decode('{"b":[1.5,null,{}],"a":"/","c":1e30}'))
return {cmsgpack.pack({a=1, b={2.5, -300}}), cmsgpack.unpack(cmsgpack.pack('x', 2^40))}
return {struct.pack('>i2d', -2, 0.1), struct.unpack('<I2', 'ab'), bit.tohex(bit.rol(-5, 7))}
return {coroutine.wrap(function(a) coroutine.yield(a) end)(1), redis.sha1hex(''), pcall(error)}
return setmetatable({}, {__index=function(_, key) return key .. '!' end}).a
local function f() return 1 + f() end return {pcall(f)}
redis.call('SET', 'kept', 1) missing = 1
redis.call('FLUSHALL') while true do end
redis.call('DEL', 'kept') return pcall(string.rep, 'x', 1e9)
"""


def run(log, *calls, user=""):
    calls = [[w if isinstance(w, bytes) else str(w).encode() for w in words] for words in calls]
    log.execute(calls[-1][0].decode(), transaction(calls, user))
    if not user:  # a refused transaction counts no steps
        log.note_spent()


def call_every_command(log, choices):
    run(log, ("SCRIPT", "FLUSH"), ("SCRIPT", "LOAD", PCALL))
    for family in DATA_FAMILIES:
        commands = [command for command in family.commands.values() if command.level <= 6]
        calls = [draw_call(choices, command, DATE_MS) for command in commands * 3]
        scripts = [("EVALSHA", SHA, 0, *words) for words in calls]
        run(log, *first_calls(), *scripts, ["FLUSHALL"])


def refuse(log):
    calls = [
        *(("EVAL", PCALL, 0, "INCR", "a"), ("EVAL", PCALL, 1, "a", "TIME")),
        *(("EVAL_RO", PCALL, 1, "a", "GET", "a"), ("EVAL", "#!lua\nreturn 1", 0)),
        *(("FUNCTION", "LOAD", "REPLACE", LIBRARY), ("FUNCTION", "DUMP")),
    ]
    for rules in ("~* -@write", "~* -@scripting", "~* -@fast", "%R~a", "~*"):
        set_user(log, f"reset +@all {rules}")
        execute(log, SetMaxMemory("", 1 if rules == "~*" else 2**40))
        for words in calls:
            run(log, words, user=APP)
    execute(log, SetMaxMemory("", 0))


if __name__ == "__main__":
    for name, (max_value_bytes, limits) in SETTINGS.items():
        machine, sessions = KeyValueMachine(max_value_bytes), SessionTable(limits)
        log = Recorder(ReplicatedState(machine, sessions, latest_level=6))
        for level in (5, 6):
            log.append(f"level {level}", EntryKind.LEVEL, encode_level(LevelChange(level, DATE_MS)))
            run(log, ("EVAL", "return 1", 0))
        if name == "default":
            for words in CALLS:
                run(log, words)
            call_every_command(log, Choices(random.Random(name).randbytes(100_000)))
        else:
            for script in LUA.strip().splitlines():
                run(log, ("EVAL", script, 0))
            run(log, *[("EVAL", "(", 0)] * 14)
            refuse(log)
        execute_commands(log)
        use_sessions(log)
        log.save(6, name)
