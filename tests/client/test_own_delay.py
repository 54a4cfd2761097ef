"""A client does not dial more nodes because it is slow itself, but it does leave a silent node."""

import asyncio
import hashlib
import sys
import threading
import time

import pytest
from tests.support.event_loops import on_both_loops

import quorate
from quorate.client.clerk.base import clerk_on
from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.route import KnownCluster, Route
from quorate.client.core.errors import TlsError
from quorate.client.core.settings import ClerkSettings
from quorate.client.drivers.dialer import Dialer
from quorate.client.drivers.own_delay import (
    INTERVAL_US,
    LONGEST_INTERVAL_US,
    DialingThread,
    OwnDelay,
)

DELAY_US = 150_000
WORK_S = 0.17


def work():
    until_s = time.perf_counter() + WORK_S
    while time.perf_counter() < until_s:
        hashlib.sha256(bytes(100_000))  # releases the GIL, as loading certificates does


class SlowDialer(Dialer):
    """Works before each dial. Then a:1 is silent, and b:1 fails, which ends the test's call."""

    def __init__(self):
        super().__init__(None, 1)
        self.events = []
        self.has_left = threading.Event()

    def lasting_problem(self, error):
        return str(error)

    def dial_blocking(self, server):
        self.events.append(f"dial {server}")
        if server == "a:1":
            work()
            self.events.append("wait")
            self.has_left.wait()
        self.has_left.set()
        raise OSError("rejected")

    async def dial(self, server):
        self.events.append(f"dial {server}")
        if server == "a:1":
            work()
            for _ in range(3):
                await asyncio.sleep(0)
            self.events.append("wait")
            while not self.has_left.is_set():  # the loop stays slow
                time.sleep(0.03)  # noqa: ASYNC251
                await asyncio.sleep(0)
        self.has_left.set()
        raise OSError("rejected")


def clerk_with(kind, dialer):
    settings = ClerkSettings(attempt_delay_us=DELAY_US, connect_timeout_us=10**9)
    return clerk_on(kind, Route(KnownCluster(("a:1", "b:1")), ClusterPin(), settings), dialer)


def test_only_the_time_by_which_the_driver_is_late_counts():
    delay = OwnDelay(0)
    assert delay.due_at == INTERVAL_US
    assert delay.measure(LONGEST_INTERVAL_US, []) == 0
    assert delay.measure(2 * LONGEST_INTERVAL_US + 7, []) == 7


def test_whole_interval_counts_while_a_dialing_thread_has_not_started():
    assert OwnDelay(0).measure(INTERVAL_US, [DialingThread()]) == INTERVAL_US


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells what a thread is doing")
def test_work_in_the_dialing_thread_is_no_silence():
    """A client that was short of CPU time made 70 TLS handshakes for 24 requests."""
    dialer = SlowDialer()
    with clerk_with(quorate.Clerk, dialer) as clerk, pytest.raises(TlsError):
        clerk.get("k")
    assert dialer.events[:3] == ["dial a:1", "wait", "dial b:1"]


@pytest.mark.long
@on_both_loops
async def test_work_in_the_event_loop_is_no_silence():
    dialer = SlowDialer()
    async with clerk_with(quorate.AsyncClerk, dialer) as clerk:
        with pytest.raises(TlsError):
            await clerk.get("k")
    assert dialer.events[:3] == ["dial a:1", "wait", "dial b:1"]
