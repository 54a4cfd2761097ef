"""What only `Clerk` has: threads, forks and interrupts."""

import contextlib
import os
import signal
import subprocess
import sys
import threading
from collections import Counter

import pytest
from tests.client.core.fake_cluster import FakeCluster
from tests.server.conftest import HANG_S
from tests.support.eventually import eventually

from quorate.client.clerk.blocking import Clerk
from quorate.client.core.errors import NotExecutedError


@pytest.fixture
def cluster():
    cluster = FakeCluster()
    yield cluster
    cluster.stop()


WITHOUT_FILES = """
import asyncio, os, resource, sys
from quorate import AsyncClerk, Clerk, NotExecutedError

async def call():
    clerk = AsyncClerk("127.0.0.1:1") if sys.argv[1] == "async" else Clerk("127.0.0.1:1")
    next_file = os.open(os.devnull, os.O_RDONLY)
    os.close(next_file)
    resource.setrlimit(resource.RLIMIT_NOFILE, (next_file, next_file))
    try:
        writing = clerk.put("k", "v", timeout=0.3)
        await writing
    except NotExecutedError as error:
        print(error)

asyncio.run(call())
"""


@pytest.mark.long
@pytest.mark.parametrize("kind", ["blocking", "async"])
def test_too_many_open_files(kind):
    ended = subprocess.run(
        [sys.executable, "-c", WITHOUT_FILES, kind],
        capture_output=True,
        text=True,
        timeout=HANG_S,
        check=False,
    )
    assert "Too many open files" in ended.stdout, ended.stderr


def test_forked_child_has_its_own_connection_and_session(cluster):
    # On a shared socket, each process would read replies meant for the other.
    with Clerk(cluster.addresses) as clerk:
        clerk.append("k", "a", timeout=20)
        child = os.fork()
        if child == 0:
            length = 0
            try:
                length = clerk.append("k", "b", timeout=20)
                clerk.close()
            finally:
                os._exit(length)
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 2
        assert clerk.append("k", "c", timeout=20) == 3
        assert (
            len(cluster.servers[0].connections) == cluster.count_requests(b"QUORATE.SESSION") == 2
        )


def test_threads_share_a_clerk(cluster):
    with Clerk(cluster.addresses) as clerk:
        lengths = []

        def work():
            lengths.extend(clerk.append("k", "x", timeout=20) for _ in range(50))

        threads = [threading.Thread(target=work) for _ in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    assert sorted(lengths) == list(range(1, 201))


def test_timeout_while_other_thread_calls(cluster):
    arrived = threading.Event()
    cluster.hold_back(b"slow", arrived.set)
    with Clerk(cluster.addresses) as clerk:
        slow = threading.Thread(target=clerk.get, args=("slow",), kwargs={"timeout": 20})
        slow.start()
        arrived.wait(20)
        cluster.hold_back(b"QUORATE.SESSION", lambda: None)  # replies keep their order

        def times_out_after_sending():  # on a busy machine, the deadline may come first
            with pytest.raises(NotExecutedError, match="deadline"):
                clerk.append("k", "x", timeout=0.01)
            return cluster.count_requests(b"QUORATE.SESSION")

        eventually(times_out_after_sending, "the request for a session has arrived")
        cluster.drop_connections()  # so that the slow call is sent again
        slow.join()
        assert clerk.append("k", "x", timeout=20) == 1


class Interrupted(BaseException):
    pass


@contextlib.contextmanager
def interruptible():
    """Gives a function with which another thread can interrupt this one, as Ctrl-C would."""

    def interrupt(_number, _frame):
        raise Interrupted

    me = threading.get_ident()
    before = signal.signal(signal.SIGUSR1, interrupt)
    try:
        yield lambda: signal.pthread_kill(me, signal.SIGUSR1)
    finally:
        signal.signal(signal.SIGUSR1, before)


def test_interrupted_write_is_fenced(cluster):
    with Clerk(cluster.addresses) as clerk, interruptible() as interrupt:
        clerk.append("k", "a", timeout=20)
        held = cluster.hold_back(b"b", interrupt)
        with pytest.raises(Interrupted):
            clerk.append("k", "b", timeout=20)
        cluster.servers[0].drop_connections()
        assert clerk.get("k", timeout=20) == b"a"
        assert cluster.execute(held[0]) == b"-STALE\r\n"
        assert clerk.append("k", "c", timeout=20) == 2


@pytest.mark.long
def test_interrupts_at_any_point(cluster):
    """Ctrl-C can come between any two steps of the interpreter; here, between any two of ours.

    No write is executed twice, and no reply goes to another call.
    """
    in_call = False
    interrupts = 0

    def interrupt(_number, frame):
        nonlocal in_call, interrupts
        if in_call and frame is not None and "/quorate/" in frame.f_code.co_filename:
            in_call = False
            interrupts += 1
            raise Interrupted

    acknowledged = []
    before = signal.signal(signal.SIGVTALRM, interrupt)
    signal.setitimer(signal.ITIMER_VIRTUAL, 0.001, 0.001)  # processor time
    try:
        with Clerk(cluster.addresses) as clerk:
            for number in range(100_000):
                if interrupts == 50:
                    break
                with contextlib.suppress(Interrupted):
                    in_call = True
                    clerk.append("k", f"{number};", timeout=20)
                    in_call = False
                    acknowledged.append(b"%d" % number)
            executed = Counter(clerk.get("k", timeout=20).split(b";")[:-1])
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, before)
    assert interrupts == 50
    assert executed.keys() >= set(acknowledged)
    assert set(executed.values()) == {1}
