"""What stays compiled or loaded between calls, and that no call can notice it."""

import pytest
from tests.kv.server import Server

from quorate.kv.lua import compiler
from quorate.protocol.replies import ErrorReply

pytestmark = pytest.mark.both_builds


def load(server, code, others=0):
    unused = [f"redis.register_function('other{n}', function() end)" for n in range(others)]
    source = "\n".join(["#!lua name=library", code, "redis.register_function('f', f)", *unused])
    assert server.write("FUNCTION", "LOAD", "REPLACE", source) == b"library"


def steps_of_a_call(server):
    server.write("FCALL", "f", 0)
    return server.machine.entry_steps


@pytest.mark.long
@pytest.mark.parametrize(
    "code",
    [
        "local n = 0 local function f() n = n + 1 return n end",
        "local n local function f() n = (n or 0) + 1 return n end",
        "local n = 0 local function add() n = n + 1 end local function f() add() return n end",
        "local t = {0} local function f() t[1] = t[1] + 1 return t[1] end",
        "local t local function f() t = t or {0} t[1] = t[1] + 1 return t[1] end",
        "local g = ('12'):gmatch('.') local function f() return tonumber(g()) end",
        "local function make(n) return function() n = n + 1 return n end end local f = make(0)",
        "local function g() g = error return 1 end local function f() return g() end",
    ],
)
def test_a_call_sees_nothing_of_earlier_ones(code):
    server = Server()
    load(server, code)
    assert [server.write("FCALL", "f", 0) for _ in range(3)] == [1, 1, 1]
    assert steps_of_a_call(server) == steps_of_a_call(server.restart())


@pytest.mark.parametrize("ending", ["error('no')", "string.rep('x', 2e9)"])
def test_a_failed_call_leaves_nothing_either(ending):
    server = Server()
    load(
        server,
        f"local n = 0 local function f(_, a) n = n + 1 if a[1] then {ending} end return n end",
    )
    assert isinstance(server.write("FCALL", "f", 0, "fail"), ErrorReply)
    assert server.write("FCALL", "f", 0) == 1


def test_a_kept_function_has_its_own_globals_after_a_script():
    server = Server()
    load(server, "local function f() return KEYS end")
    for _ in range(2):
        assert "nonexistent global variable 'KEYS'" in server.write("FCALL", "f", 0).text
        server.write("EVAL", "return 1", 0)


def test_a_replaced_library_replaces_its_functions():
    server = Server()
    for number in (1, 2, 1):
        load(server, f"local n = {number} local function f() return n end")
        assert server.write("FCALL", "f", 0) == number


def test_a_short_text_cannot_make_a_node_keep_much():
    server, steps = Server(), []
    for length in (10, 100_000):
        load(server, f"local s = ('x'):rep({length}) local function f() return #s end", 20)
        steps.append(steps_of_a_call(server))
    assert steps[1] > 2 * steps[0]


@pytest.mark.parametrize(("level", "grows"), [(10, True), (11, False)])
def test_the_other_functions_of_a_library_cost_nothing(level, grows):
    server, steps = Server(level), []
    for others in (0, 50):
        load(server, "local one = 1 local function f() return one end", others)
        steps.append(steps_of_a_call(server))
    assert (steps[1] > steps[0]) == grows


@pytest.mark.long
@pytest.mark.interpreted
def test_all_stored_scripts_stay_compiled(monkeypatch):
    """With more than 1.3 MB of scripts in use, each call compiled its script again."""
    compiled, finish = [], compiler.finish
    monkeypatch.setattr(compiler, "finish", lambda *words: compiled.append(1) or finish(*words))
    server = Server()
    names = [server.write("SCRIPT", "LOAD", f"return {n} --{'x' * 500_000}") for n in range(24)]
    for _ in range(2):
        compiled.clear()
        assert [server.write("EVALSHA", name, 0) for name in names] == [*range(24)]
    assert not compiled
