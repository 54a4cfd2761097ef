"""The torture's client with keys that expire, on real nodes."""

import random
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.support.eventually import eventually

from quorate.verification.torture.clients import TransactingClient

pytestmark = [pytest.mark.processes, pytest.mark.long]


def test_expired_lease_that_comes_back_is_reported(shared_cluster):
    client = TransactingClient(shared_cluster.servers, "A", random.Random(1))
    stopping = threading.Event()
    with ThreadPoolExecutor(1) as thread, shared_cluster.redis(1) as other:
        running = thread.submit(client.run, stopping)
        try:
            eventually(lambda: client.expired_leases, "a lease expires")
            expired = min(client.expired_leases.copy())
            other.set("lease: A", expired)
            report = f"A: the expired lease {expired} is back"
            eventually(lambda: report in client.unexpected_errors, "the lease is reported")
        finally:
            stopping.set()
            running.result()
