"""The examples for other clients. After a lost reply, plain clients execute twice, these once."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import redis
from benchmarks.harness.jobs.programs import NODE_MODULES
from tests.integration.lossy_proxy import losing_reply
from tests.support.eventually import HANG_S, eventually
from tests.support.soak import first_in_ci

from quorate import Clerk, LockTimeoutError

pytestmark = [pytest.mark.processes, pytest.mark.long]

ROOT = Path(__file__).parents[3]
ENVIRONMENT = os.environ | {"NODE_PATH": str(NODE_MODULES)}
LIBRARIES = {"node": "require('ioredis')", "ruby": "require 'redis'"}
PLAIN_IOREDIS = """
const client = new (require("ioredis"))(Number(process.argv[1]), "127.0.0.1");
client.incr(process.argv[2]).then(console.log).then(() => client.disconnect());
"""
PLAIN_RUBY = "require 'redis'; puts Redis.new(host: '127.0.0.1', port: ARGV[0].to_i).incr(ARGV[1])"


def installed(program):
    if program == "python":
        return sys.executable
    if not shutil.which(program) or subprocess.call(
        [program, "-e", LIBRARIES[program]], env=ENVIRONMENT
    ):
        pytest.skip(f"needs {program} and its Redis client; see .ci/run")
    return program


def run(program, *arguments):
    command = [installed(program), *arguments]
    return subprocess.check_output(command, env=ENVIRONMENT, text=True).split()


@pytest.mark.parametrize("kills", first_in_ci(True, False))
@pytest.mark.parametrize(
    ("program", "example"), [("node", "once.js"), ("ruby", "once.rb"), ("python", "once.py")]
)
def test_example_executes_once(healed_cluster, key, program, example, kills):
    cluster, leader = healed_cluster, healed_cluster.leader()
    with losing_reply(
        cluster.address(leader), b"INCR", lambda: kills and cluster.kill(leader)
    ) as port:
        output = run(
            program, ROOT / "examples" / example, key, f"127.0.0.1:{port}", *cluster.servers
        )
    assert output == ["1", "2", "3"]


@pytest.mark.parametrize("program", ["node", "ruby"])
def test_plain_client_executes_twice(healed_cluster, key, program):
    source = PLAIN_IOREDIS if program == "node" else PLAIN_RUBY
    with losing_reply(healed_cluster.address(1), b"incr") as port:
        assert run(program, "-e", source, str(port), key) == ["2"]


def test_ioredis_without_retries_executes_once(healed_cluster, key):
    source = PLAIN_IOREDIS.replace('1");', '1", {maxRetriesPerRequest: 0});')
    source = source.replace("console.log", "console.log, () => console.log('unknown')")
    with losing_reply(healed_cluster.address(1), b"incr") as port:
        assert run("node", "-e", source, str(port), key) == ["unknown"]
    assert healed_cluster.redis(1).get(key) == b"1"


def test_plain_redis_py_executes_twice(healed_cluster, key):
    with (
        losing_reply(healed_cluster.address(1), b"INCR") as port,
        redis.Redis("127.0.0.1", port) as client,
    ):
        assert client.incr(key) == 2


def test_javascript_shares_a_lock_with_python(healed_cluster, key):
    leader = healed_cluster.leader()
    addresses = [f"127.0.0.1:{healed_cluster.port(leader)}", *healed_cluster.servers]
    command = [installed("node"), ROOT / "examples/lock.js", key, *addresses]
    with Clerk(healed_cluster.servers) as clerk:
        leases = clerk.sorted_set(f"quorate:lock:{key}:leases")
        before = clerk.lock(key, ttl=HANG_S).acquire()
        with subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=ENVIRONMENT, text=True
        ) as node:
            try:
                eventually(lambda: leases.length() == 2, "JavaScript waits")
                before.release()
                token = int(node.stdout.readline().removeprefix("holding with token "))
                healed_cluster.kill(leader)
                lease = leases.slice()
                eventually(lambda: leases.slice() != lease, "JavaScript renews its lease")
                with pytest.raises(LockTimeoutError):
                    clerk.lock(key, timeout=0).acquire()
                assert node.communicate("\n", HANG_S)[0] == "released\n"
            finally:
                node.kill()
        with clerk.lock(key, timeout=0) as after:
            assert before.token < token < after.token
