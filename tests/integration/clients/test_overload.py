"""A real client that resends after its timeout, on a node that cannot keep up with its scripts."""

import json
import subprocess
import sys
from collections import Counter

import pytest
from benchmarks.harness.jobs.programs import INSTALLED

REDIS_PY_7 = INSTALLED / "redis-py-7"

pytestmark = [
    pytest.mark.processes,
    pytest.mark.serial,
    pytest.mark.soak,
    pytest.mark.skipif(not REDIS_PY_7.exists(), reason="make install-test-programs"),
]

APPLICATION = """
import json, sys, time, uuid
from concurrent.futures import ThreadPoolExecutor
import redis

assert redis.__version__.startswith("7.")
host, port = sys.argv[1].split(":")
client = redis.Redis(host, int(port), socket_timeout=5)
SCRIPT = "for i = 1, 1e6 do end return redis.call('RPUSH', 'executed', ARGV[1])"

def call():
    name = uuid.uuid4().hex
    try:
        client.eval(SCRIPT, 0, name)
    except redis.RedisError as error:
        return name, str(error).split()[0]
    return name, "OK"

began_at = time.monotonic()
calls = [call() for _ in range(50)]
call_s = (time.monotonic() - began_at) / 50
with ThreadPoolExecutor(900) as threads:  # three times the node's capacity, for 12 s
    began_at, futures = time.monotonic(), []
    for number in range(round(3 * 12 / call_s)):
        time.sleep(max(0, began_at + number * call_s / 3 - time.monotonic()))
        futures.append(threads.submit(call))
print(json.dumps(dict(calls + [each.result() for each in futures])))
"""


def test_scripts_of_redis_py_7_are_rejected_before_it_resends_them(start_cluster):
    """They waited without a limit, because this version has no timeout by default."""
    cluster = start_cluster(nodes=1)
    command = [sys.executable, "-c", APPLICATION, str(cluster.servers[0])]
    printed = subprocess.check_output(command, env={"PYTHONPATH": str(REDIS_PY_7)})
    outcomes = json.loads(printed)
    with cluster.redis(1) as client:
        executed = Counter(each.decode() for each in client.lrange("executed", 0, -1))
    assert max(executed.values()) == 1
    assert {"OK", "NOTEXECUTED"} <= set(outcomes.values()) <= {"OK", "NOTEXECUTED", "UNKNOWN"}
    for name, outcome in outcomes.items():
        assert outcome == "UNKNOWN" or executed[name] == (outcome == "OK")
