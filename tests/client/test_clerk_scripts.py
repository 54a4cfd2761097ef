"""The Clerks run Lua scripts, on a cluster of real processes."""

import pytest

from quorate import AsyncClerk, Clerk, ScriptError

pytestmark = pytest.mark.processes


async def test_arguments_and_results(shared_cluster):
    async with AsyncClerk(shared_cluster.servers) as clerk:
        result = await clerk.run_script("return {KEYS, ARGV, 1, false}", ["k"], [b"a", 2, 0.5])
        assert result == [[b"k"], [b"a", b"2", b"0.5"], 1, None]
        assert await clerk.run_script("return " + "{" * 30 + "}" * 30, timeout=30)
        with pytest.raises(TypeError, match="lists"):
            await clerk.run_script("return 1", "key")


@pytest.mark.parametrize("error", ["SESSIONEXPIRED x", "UNKNOWN x", "LONG " * 5000], ids=len)
def test_no_error_of_a_script_makes_it_run_again(shared_cluster, key, error):
    script = "redis.call('INCR', KEYS[1]) return {err=ARGV[1]}"
    with Clerk(shared_cluster.servers) as clerk:
        with pytest.raises(ScriptError, match=error[:4]):
            clerk.run_script(script, [key], [error], timeout=30)
        assert clerk.get(key) == b"1"
