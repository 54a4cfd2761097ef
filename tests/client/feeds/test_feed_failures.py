"""Readers of a feed while real nodes fail."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.support.eventually import HANG_S, eventually

from quorate import Clerk, NotExecutedError, StaleMirrorError

pytestmark = [pytest.mark.processes, pytest.mark.soak]


def test_readers_miss_nothing_while_each_node_is_killed(healed_cluster):
    cluster, stopping = healed_cluster, threading.Event()

    def write(writer):
        count = 0
        while not stopping.is_set():
            count += 1
            writer.transaction(lambda t, n=count: (t.put("n:a", str(n)), t.put("n:b", str(n))))
        return count

    def record(t, change):
        t.list("recorded").push_back(change.value)

    with (
        ThreadPoolExecutor(3) as threads,
        Clerk(cluster.servers) as clerk,
        Clerk(cluster.servers) as writer,
    ):
        clerk.create_feed("n:")
        changes, mirror, seen = clerk.changes("n:a"), clerk.mirror("n:"), []

        def follow(count):
            for _ in range(count):
                seen.append(changes.receive(wait=HANG_S).value)
                assert len(set(mirror.values())) < 2

        consumers = [threads.submit(clerk.consume, "n:b", "recorder", record) for _ in "ab"]
        writing = threads.submit(write, writer)
        try:
            for node in (1, 2, 3):
                follow(20)
                cluster.kill(node)
                follow(20)
                cluster.restart(node)
        finally:
            stopping.set()
        expected = [b"%d" % (number + 1) for number in range(writing.result(HANG_S))]
        follow(len(expected) - len(seen))
        assert mirror.catch_up()
        assert (seen, mirror["n:b"]) == (expected, expected[-1])
        eventually(lambda: clerk.list("recorded").slice() == expected, "all are recorded once")
    assert sum(each.result() for each in consumers) <= len(expected)


def test_outage_is_reported_and_readers_continue_after_it(healed_cluster):
    with Clerk(healed_cluster.servers) as clerk:
        clerk.create_feed("outage:")
        changes, mirror = clerk.changes("outage:", timeout=0.5), clerk.mirror("outage:", max_age=5)
        clerk.put("outage:a", "1")
        assert mirror.catch_up()
        healed_cluster.kill(1, 2, 3)
        with pytest.raises(NotExecutedError, match="no node has served"):
            next(changes)
        assert not mirror.catch_up(wait=0.1)
        with pytest.raises(StaleMirrorError, match="s old"):
            mirror.wait_for_change()
        healed_cluster.restart(1, 2, 3)
        eventually(lambda: mirror.age < 5, "the mirror recovers")
        assert next(changes).value == mirror["outage:a"] == b"1"
