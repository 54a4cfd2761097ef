"""Real nodes under the names that programs expect: redis-py's cache, and its client of Sentinel."""

import contextlib
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from redis.backoff import NoBackoff
from redis.cache import CacheConfig
from redis.retry import Retry
from tests.proxy.test_server import running_proxy
from tests.support.eventually import HANG_S, eventually

from quorate.runtime.net.local_ports import free_ports

pytestmark = [pytest.mark.processes, pytest.mark.long]

WRITES = [
    lambda client, key: client.incr(key),
    lambda client, key: client.eval("return redis.call('INCR', KEYS[1])", 1, key),
    lambda client, key: client.pipeline().incr(key).execute()[0],
]


def read_own_writes(port, checked, done):
    """Writes by turns on the connection that has cached the key, and on another one."""
    key, options = f"n{port}", {"retry": Retry(NoBackoff(), 0), "socket_timeout": HANG_S}
    with redis.Redis(
        "127.0.0.1", port, protocol=3, cache_config=CacheConfig(), **options
    ) as client:
        pool = client.connection_pool
        for write, uses_other in itertools.cycle(itertools.product(WRITES, (False, True))):
            try:
                was_cached = client.get_cache().size
                with contextlib.ExitStack() as stack:
                    if uses_other:
                        stack.callback(pool.release, pool.get_connection())
                    written = write(client, key)
                assert int(client.get(key)) >= written
                checked[port] += was_cached
            except redis.RedisError:
                done.wait(0.02)
            if done.is_set():
                return


@pytest.mark.parametrize("kills", [1, pytest.param(10, marks=pytest.mark.soak)])
def test_cache_of_redis_py_reads_its_own_writes_on_all_nodes_and_the_proxy(start_cluster, kills):
    cluster = start_cluster(serve_options=["--extended-redis-compatibility"])
    (proxy,), done = free_ports(1), threading.Event()
    checked = dict.fromkeys([proxy, *map(cluster.port, cluster.nodes)], 0)

    def await_reads():
        before = checked.copy()
        eventually(
            lambda: (
                any(each.done() for each in clients)
                or all(checked[port] > before[port] + 30 for port in checked)
            ),
            "all clients read",
        )

    with (
        running_proxy(f"--servers={','.join(cluster.servers)}", f"--listen=127.0.0.1:{proxy}"),
        ThreadPoolExecutor(len(checked)) as threads,
    ):
        clients = [threads.submit(read_own_writes, port, checked, done) for port in checked]
        try:
            for kill in range(kills):
                await_reads()
                victim = cluster.followers()[0] if kill % 3 == 2 else cluster.leader()
                cluster.kill(victim)
                cluster.restart(victim)
            await_reads()
        finally:
            done.set()
        for client in clients:
            client.result()


def test_sentinel_has_the_chosen_name_and_the_usual_one(start_cluster):
    cluster = start_cluster(nodes=1, serve_options=["--sentinel-name=jobs"])
    address = ("127.0.0.1", cluster.port(1))
    sentinel = redis.Sentinel([address])
    with sentinel.sentinels[0] as node:
        for name in ("jobs", "mymaster"):
            assert sentinel.discover_master(name) == address
            assert node.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)
        assert not node.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "other")
