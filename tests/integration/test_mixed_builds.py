"""Nodes with and without the C of scripts serve in one cluster."""

from bisect import bisect_left

import pytest
from tests.support.cluster import ProcessCluster

from quorate.kv.lua.native.loading import HAS_NATIVE, REASON_FOR_NO_NATIVE
from quorate.kv.work import TOO_MUCH_WORK

pytestmark = [pytest.mark.processes, pytest.mark.long]

SCRIPT = """
local jobs = {}
for n = 1, 100 do
  local key = 'a queue with a rather long name:' .. n
  redis.call('HSET', key, 'data', cjson.encode({n = n % 7, at = math.floor(n / 3)}))
  table.insert(jobs, cjson.decode(redis.call('HMGET', key, 'data', 'none')[1]))
  redis.call('DEL', key)
end
redis.call('SET', 'rounds', ARGV[1])
for _ = 1, tonumber(ARGV[1]) do end
"""


@pytest.mark.skipif(not HAS_NATIVE, reason=f"needs the C: {REASON_FOR_NO_NATIVE}")
def test_nodes_agree_on_a_script_exactly_at_its_limit(tmp_path, monkeypatch):
    with ProcessCluster(tmp_path) as cluster:
        cluster.local.start_node(1)
        monkeypatch.setenv("QUORATE_COMPILE", "0")
        cluster.start()
        assert cluster.status(2).build == "interpreted"
        with cluster.connect(1) as with_c, cluster.connect(2) as without_c:
            with_c.call("CONFIG", "SET", "max-work-ms", "10")
            sha = with_c.call("SCRIPT", "LOAD", SCRIPT)

            def is_undone(rounds):
                reply = with_c.call("EVALSHA", sha, "0", str(rounds))
                assert with_c.call("GET", "rounds") == without_c.call("GET", "rounds")
                return TOO_MUCH_WORK in str(reply)

            too_many = bisect_left(range(2**19), True, key=is_undone)
            assert 0 < too_many < 2**19
            assert int(without_c.call("GET", "rounds")) == too_many - 1
