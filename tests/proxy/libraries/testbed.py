"""The setup for testing one rule: an application, its proxy, a cuttable link and a cluster."""

import contextlib
import time

import pytest
import redis
from tests.proxy.libraries.cuttable_link import CuttableLink
from tests.proxy.libraries.processes import (
    MISSING,
    OUTAGE_S,
    PROXY_PROGRAM,
    Application,
    ProxyProcess,
    is_installed,
)
from tests.support.cluster import Connection, ProcessCluster
from tests.support.eventually import HANG_S, eventually

from quorate.protocol.addresses import parse_address

GATE = "gate"
_DATABASES = {"sidekiq-7": 7, "sidekiq-8": 8}


class BrokenPromiseError(AssertionError):
    """A test has reached the situation that it is about, and the outcome is wrong."""


class Testbed(contextlib.ExitStack):
    """Runs the processes from `start` until the context ends.

    Args:
        patience_s: how long `expect` waits.

    Attributes:
        store: a client of the application's database, which bypasses the proxy and the link.
    """

    __test__ = False

    def __init__(self, directory, proxy_program=PROXY_PROGRAM, patience_s=HANG_S):
        super().__init__()
        self._directory, self._proxy_program = directory, proxy_program
        self._patience_s = patience_s

    def start(self, library, *proxy_options, nodes=1):
        """Starts all but the workers, and returns the application. The link leads to node 1."""
        if not is_installed(library):
            pytest.skip(MISSING)
        directory, enter = self._directory, self.enter_context
        self.cluster = cluster = enter(ProcessCluster(directory / "cluster", nodes=nodes))
        cluster.local.start()
        self.node_url = f"redis://{cluster.servers[0]}/{_DATABASES.get(library, 0)}"
        self.store = enter(redis.Redis.from_url(self.node_url, socket_timeout=HANG_S))
        self.link = enter(CuttableLink(cluster.address(1)))
        self.proxy = enter(ProxyProcess(directory, [self.link.address], self._proxy_program))
        self.proxy.start(f"--drain-timeout={HANG_S}", *proxy_options)
        self.wait_until_serving()
        self.application = enter(Application(library, directory / library, self.proxy.address))
        return self.application

    # ------------------------------------------------------------------ steps

    def wait_for(self, event, jobs):
        eventually(lambda: jobs <= self.application.jobs_with(event), f"{event}: {jobs}")
        return jobs

    def enqueue_job(self, **fields):
        return self.wait_for("accepted", self.application.workload.send_job(**fields))

    def start_long_job(self, gate=GATE, **fields):
        jobs = self.wait_for("accepted", self.application.send_long_job(gate, **fields))
        return self.wait_for("started", jobs)

    def end_long_jobs_in_outage(self, seconds=OUTAGE_S):
        self.link.cut()
        self.application.open_gate(GATE)
        self.pass_outage(seconds)

    def pass_outage(self, seconds=OUTAGE_S):
        """Waits until the link is cut, and restores it after this time."""
        eventually(lambda: self.link.is_cut, "the link is cut")
        time.sleep(seconds)
        self.link.restore()
        self.wait_until_serving()

    def wait_until_serving(self):
        with Connection(tuple(parse_address(self.proxy.address))) as client:
            eventually(lambda: client.call("DEL", "nothing") == 0, "the proxy reaches the node")

    def wait_for_requests(self, text, count):
        """Waits until the node has received this many more requests with the text."""
        start = len(self.link.requests)
        eventually(lambda: self.link.requests.count(text, start) >= count, f"requests with {text}")

    def stop_proxy(self):
        """Kills the application, and waits until the proxy has finished its background writes."""
        self.application.kill()
        assert self.proxy.drain().wait(HANG_S) == 0

    # ------------------------------------------------------------------ outcomes

    def check(self, actual, expected):
        if actual != expected:
            raise BrokenPromiseError(f"expected {expected!r}, but found {actual!r}")

    def expect(self, ask, expected):
        """Waits until `ask` returns the expected value. No worker may exit meanwhile."""
        exited = self.application.exited_workers
        with contextlib.suppress(AssertionError):
            eventually(lambda: exited() or ask() == expected, "", timeout_s=self._patience_s)
        self.check(exited(), [])
        self.check(ask(), expected)

    def expect_each_job_to_run_once(self):
        """Also runs a new job, which is queued behind any duplicate."""
        application = self.application
        self.expect(lambda: application.jobs_with("accepted") - application.jobs_with("ran"), set())
        last = self.enqueue_job()
        self.expect(lambda: last - application.jobs_with("ran"), set())
        starts, failed = application.ledger.lines("started"), application.jobs_with("failed")
        self.check([job for job in starts if len(starts[job]) > 1 + (job in failed)], [])
