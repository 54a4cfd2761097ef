"""Nodes of different builds and platforms serve in one cluster."""

import contextlib
import os
import random
import shlex
import sys
from bisect import bisect_left

import pytest
from tests.fuzz.choices import Choices
from tests.fuzz.drawn_calls import draw_call, first_calls, first_stream_calls
from tests.integration.compatibility.rolling import NO_SNAPSHOT_OF_ITS_OWN, SHORT_LOG
from tests.integration.compatibility.sample_nodes import YEAR_2200_MS, Client
from tests.support.cluster import ProcessCluster
from tests.support.steady import steady

from quorate.kv.commands.families import DATA_FAMILIES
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


def write_everything(machine, seed):
    """Sends each kind of write through a node, with drawn arguments, and runs a script."""
    choices = Choices(random.Random(seed).randbytes(100_000))
    commands = [each for family in DATA_FAMILIES for each in family.commands.values()]
    writes = [each for each in commands if each.is_write and "blocking" not in each.flags]
    with contextlib.closing(Client(machine.port, username=None, password=None)) as client:
        for call in (*first_calls(), *first_stream_calls()):
            client.call(*call)
        for command in writes * 2:
            if command.name not in {"flushall", "flushdb", "swapdb"}:
                client.call(*draw_call(choices, command, YEAR_2200_MS))
        assert client.call("EVAL", SCRIPT, 0, seed) is None
        assert client.call("SET", "longer than the log", bytes(100_000)) == "OK"
        assert client.call("INCR", "passes") == seed


def test_nodes_on_another_python_agree_with_ours(machines):
    """`scripts/check_platform` names that Python. By default, it is ours without compiled code."""
    named = shlex.split(os.environ.get("PYTHON_FOR_TESTS", ""))
    other = steady(python=named or ("env", "QUORATE_COMPILE=0", sys.executable, "-P"))

    def prepare(machine):
        if machine.node == 2:
            machine.program = other

    def run(command):
        ended = machines.quorate(command, f"--servers={machines.leader(machines.running).client}")
        assert ended.returncode == 0, ended

    ours, theirs, _ = machines.found(3, options=[SHORT_LOG], prepare=prepare)
    for seed, (leader, follower) in enumerate([(ours, theirs), (theirs, ours)], start=1):
        if machines.leader(machines.running) is not leader:
            machines.member("transfer", leader.node)
        write_everything(follower, seed)
        run("snapshot")
        new = machines.new(3 + seed)
        new.program = follower.program
        machines.join(new, NO_SNAPSHOT_OF_ITS_OWN)
        assert machines.wait_until_following(new).snapshot_index > 0  # from the other platform
    theirs.kill()
    write_everything(ours, 3)
    theirs.start()
    machines.wait_until_following(theirs)
    run("compare")
