"""An unmodified client writes through a real proxy while the leader of three nodes is killed."""

import contextlib
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from tests.support.eventually import HANG_S, eventually
from tests.support.machines import Machines
from tests.support.steady import STEADY_QUORATE

from quorate.runtime.net.local_ports import free_ports

pytestmark = [pytest.mark.processes, pytest.mark.smoke]

ROUNDS = 60
JOBS = [b"%d" % number for number in range(ROUNDS)]


@contextlib.contextmanager
def client_of_proxy(program, servers):
    (port,) = free_ports(1)
    options = f"--servers={','.join(servers)}", f"--listen=127.0.0.1:{port}", "--timeout=0"
    with subprocess.Popen([*program, "proxy", *options], stderr=subprocess.PIPE) as proxy:
        try:
            assert any(b"serves clients" in line for line in proxy.stderr)
            with redis.Redis(port=port, db=1, client_name="a", socket_timeout=HANG_S) as client:
                yield client
        finally:
            proxy.kill()


def produce(client, killed):
    """Sends pipelines that mix reads, writes, a script and transactions."""
    for number, job in enumerate(JOBS):
        if number == ROUNDS // 2:  # the last half never runs before the failover
            assert killed.wait(HANG_S)
        pipeline = client.pipeline(transaction=False)
        pipeline.incrby("n", 0).get("n").eval("return redis.call('INCR', KEYS[1])", 1, "n").get("n")
        for command in ("INCR m", f"RPUSH jobs {number}"):
            for line in ("MULTI", command, "EXEC"):
                pipeline.execute_command(*line.split())
        replies = pipeline.execute()
        assert replies[:4] == [number, job, number + 1, b"%d" % (number + 1)]
        assert replies[6] == [number + 1]


def check_failover(tmp_path, *, proxy=STEADY_QUORATE, nodes=STEADY_QUORATE):
    with Machines(tmp_path / "machines", nodes) as cluster:
        members = cluster.found(3)
        leader, killed = cluster.leader(members), threading.Event()
        with ThreadPoolExecutor() as pool, client_of_proxy(proxy, cluster.servers) as client:
            taken = pool.submit(lambda: [client.blpop("jobs")[1] for _ in JOBS])
            produced = pool.submit(produce, client, killed)
            eventually(lambda: client.exists("m"), "the producer has started")
            leader.kill()
            killed.set()
            produced.result()
            assert taken.result() == JOBS
            assert client.mget("n", "m") == [b"%d" % ROUNDS] * 2
            assert client.llen("jobs") == 0


def test_each_write_is_executed_once(tmp_path):
    check_failover(tmp_path)
