"""Keys that twemproxy spreads over three clusters, as in deploy/twemproxy.md."""

import contextlib
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import redis
from benchmarks.harness.systems.proxies import Proxy, Twemproxy, find_twemproxy
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.systems.system import NotInstalledError
from tests.support.eventually import eventually

pytestmark = [pytest.mark.processes, pytest.mark.long]

PAGE = Path(__file__).parents[2] / "deploy/twemproxy.md"
USERS = 24


def test_counts_are_exact_while_the_leader_of_each_cluster_is_killed(tmp_path):
    try:
        find_twemproxy()
    except NotInstalledError as error:
        pytest.skip(str(error))
    requests, stop, example = [0] * USERS, threading.Event(), {}

    def visit(user):
        store, session = example["store"], f"session:{{{user}}}"
        while not stop.is_set():
            number = requests[user] + 1
            assert example["count_request"](user) == number
            pipeline = store.pipeline(transaction=False).hincrby(session, "pages")
            pipeline.expire(session, 3600).hget(session, "pages")
            assert pipeline.execute() == [number, True, b"%d" % number]
            requests[user] = number

    def wait_for_visits():
        for user, before in enumerate(requests.copy()):
            eventually(lambda u=user, n=before: requests[u] > n + 1 or visits[u].done(), "a visit")

    with contextlib.ExitStack() as stack:
        start = stack.enter_context
        clusters = [start(Quorate(tmp_path / name)) for name in "abc"]
        proxies = [start(Proxy(cluster, "--timeout=0")) for cluster in clusters]
        (address,) = start(Twemproxy(tmp_path / "front", proxies)).servers
        program = re.search(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)[1]
        exec(program.replace("6379", address.partition(":")[2]), example)
        start(example["store"])
        threads = start(ThreadPoolExecutor(USERS))
        stack.callback(stop.set)
        visits = [threads.submit(visit, user) for user in range(USERS)]
        wait_for_visits()
        for cluster in clusters:
            cluster.kill_leader()
        wait_for_visits()
        stop.set()
        assert [each.result() for each in visits] == [None] * USERS

        stores = [start(redis.from_url(f"redis://{proxy.servers[0]}")) for proxy in proxies]
        assert all(store.dbsize() for store in stores)
        for user, count in enumerate(requests):
            rate, session = f"rate:{{{user}}}", f"session:{{{user}}}"
            (store,) = [store for store in stores if store.exists(rate, session)]
            assert int(store.get(rate)) == int(store.hget(session, "pages")) == count
            assert min(store.ttl(rate), store.ttl(session)) > 0
