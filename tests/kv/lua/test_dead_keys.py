"""After a collection, `next` took a new string for the removed key that had had its address.

So a script's result and work differed from run to run, and between nodes.
"""

import pytest
from tests.kv.lua.host import SANDBOX
from tests.kv.lua.script_twins import outcome

pytestmark = pytest.mark.both_builds

START = """local t, count = {}, 0
    local function collect() for i = 1, 12 do local _ = ARGV[1] .. i end end"""


def count_of(body):
    call = f"{START} {body} return count".encode(), [], [b"x" * 50_000]
    return outcome(SANDBOX, *call, max_bytes=500_000, max_steps=10**7)[1]


@pytest.mark.long
def test_next_refuses_keys_that_were_collected():
    body = """for i = 1, 300 do t['key' .. i] = i end
        for i = 1, 300 do t['key' .. i] = nil end
        t.other = 1 collect()
        for i = 1, 3000 do if pcall(next, t, 'key' .. i) then count = count + 1 end end"""
    assert {count_of(body) for _ in range(8)} == {0}


@pytest.mark.parametrize(
    ("move", "count"),
    [
        ("table.remove(t, 1)", 1),
        ("table.sort(t)", 1),
        ("t[2] = nil table.remove(t, 1)", 0),
        ("t[4] = nil t[1] = nil table.insert(t, 1, 1)", 0),
        ("t[2] = nil table.sort(t, function(a, b) return (a or 0) < (b or 0) end)", 0),
    ],
)
def test_move_into_a_hole_counts_as_a_new_key(move, count):
    body = f"""t = {{4, 3, 2, 1, a = 1, b = 1, c = 1, d = 1, e = 1}}
        t.a = nil collect() collect() {move}
        if pcall(next, t, 'a') then count = 1 end"""
    assert count_of(body) == count


@pytest.mark.parametrize(
    "removal", ["t[k] = nil", "rawset(t, k, nil)", "setmetatable({}, {__newindex = t})[k] = nil"]
)
def test_traversal_may_remove_its_keys_across_collections(removal):
    body = f"""t = {{1, a = 1, b = 1, [true] = 1, [0.5] = 1}}
        for k in pairs(t) do {removal} collect() next(t) count = count + 1 end"""
    assert count_of(body) == 5
