"""After a collection, `next` took a new string for the removed key that had had its address.

So a script's result and work differed from run to run, and between nodes.
"""

import pytest
from tests.kv.lua.host import SANDBOX
from tests.kv.lua.script_twins import outcome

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
    "removal", ["t[k] = nil", "rawset(t, k, nil)", "setmetatable({}, {__newindex = t})[k] = nil"]
)
def test_traversal_may_remove_its_keys_across_collections(removal):
    body = f"""t = {{1, a = 1, b = 1, [true] = 1, [0.5] = 1}}
        for k in pairs(t) do {removal} collect() next(t) count = count + 1 end"""
    assert count_of(body) == 5
