"""A lost reply: plain clients execute twice, and the programs in `examples/` once."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import redis
from tests.integration.lossy_proxy import losing_reply
from tests.support.soak import first_in_ci

pytestmark = [pytest.mark.processes, pytest.mark.long]

ROOT = Path(__file__).parents[3]
ENVIRONMENT = os.environ | {"NODE_PATH": str(ROOT / "build/node/node_modules")}
LIBRARIES = {"node": "require('ioredis')", "ruby": "require 'redis'"}
PLAIN_IOREDIS = """
const client = new (require("ioredis"))(Number(process.argv[1]), "127.0.0.1");
client.incr(process.argv[2]).then(console.log).then(() => client.disconnect());
"""
PLAIN_RUBY = "require 'redis'; puts Redis.new(host: '127.0.0.1', port: ARGV[0].to_i).incr(ARGV[1])"


def run(program, *arguments):
    if program == "python":
        program = sys.executable
    elif not shutil.which(program) or subprocess.call(
        [program, "-e", LIBRARIES[program]], env=ENVIRONMENT
    ):
        pytest.skip(f"needs {program} and its Redis client; see .ci/run")
    return subprocess.check_output([program, *arguments], env=ENVIRONMENT, text=True).split()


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
