"""`EmbeddedNode` with threads, Ctrl-C, forks and the end of the program."""

import os
import queue
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
from tests.embedded.shelf import HOOKS, Shelf

from quorate import EmbeddedNode, NodeStoppedError, NotExecutedError, OutcomeUnknownError
from quorate.embedded.link import NodeLink
from quorate.embedded.node_thread import NodeThread
from quorate.server.ports.listening import CannotListenError


@pytest.fixture
def hooks():
    yield HOOKS
    HOOKS.clear()


@pytest.mark.long
def test_threads_share_a_node_which_starts_again(make):
    node = make(EmbeddedNode)
    with pytest.raises(NodeStoppedError, match="not running"):
        node.call(Shelf.count)
    with node, ThreadPoolExecutor(8) as threads:
        counts = threads.map(partial(node.call, Shelf.put), "a" * 40)
        assert sorted(counts) == list(range(1, 41))
        with pytest.raises(CannotListenError):
            make(EmbeddedNode).start()
    with pytest.raises(NodeStoppedError, match="node 1 was stopped"):
        node.wait_for_leader()
    with node:
        assert node.call(Shelf.count) == 40
        assert node.is_leader
        assert node.status().leader == 1


@pytest.mark.long
def test_exception_on_a_follower_has_its_text_and_place(make):
    with make(EmbeddedNode, 1, size=2) as one, make(EmbeddedNode, 2, size=2) as two:
        follower = two if one.wait_for_leader() == 1 else one
        with pytest.raises(IndexError, match=r"(?s)pop from empty list.*in take"):
            follower.call(Shelf.take)


def test_a_thread_is_woken_although_those_before_it_have_stopped_waiting():
    thread = NodeThread(NodeLink(1))
    callers = [threading.Lock() for _ in range(50)]
    for caller in callers:
        caller.acquire()
    thread.start()

    async def answer_all():
        for caller in callers:
            thread.release(caller)

    thread.run(answer_all)
    assert callers[-1].acquire(timeout=30)
    thread.stop(ignore)


def test_calls_without_a_leader_end_at_a_timeout_ctrl_c_or_the_stop(make):
    def interrupt(*_):
        raise KeyboardInterrupt

    with ThreadPoolExecutor() as threads, make(EmbeddedNode, size=2) as node:
        waiting = [threads.submit(node.call, Shelf.put, "a"), threads.submit(node.wait_for_leader)]
        with pytest.raises(NotExecutedError, match="knows no leader"):
            node.with_timeout(0.001).call(Shelf.put, "a")
        before = signal.signal(signal.SIGUSR1, interrupt)
        main = threading.get_ident()
        threading.Timer(0.1, signal.pthread_kill, (main, signal.SIGUSR1)).start()
        try:
            with pytest.raises(KeyboardInterrupt) as raised:
                node.call(Shelf.put, "b")
        finally:
            signal.signal(signal.SIGUSR1, before)
        assert raised.value.__notes__ == ["Shelf.put was not executed and never will be"]
    assert [type(each.exception()) for each in waiting] == [NodeStoppedError] * 2


@pytest.mark.long
def test_a_slow_command_delays_others_but_keeps_no_timeout_from_ending(make, hooks):
    may_end = threading.Event()
    hooks.append(may_end.wait)
    with make(EmbeddedNode) as node, ThreadPoolExecutor() as threads:
        node.call(Shelf.put, "a")
        with pytest.raises(OutcomeUnknownError, match="may take effect, at most once: timed out"):
            node.with_timeout(0.05).call(Shelf.run_hooks)
        other = threads.submit(node.call, Shelf.put, "b")
        may_end.set()
        assert other.result() == 2


@pytest.mark.long
def test_a_command_cannot_call_its_node(make, hooks):
    with make(EmbeddedNode) as node:
        hooks.append(partial(node.call, Shelf.count))
        with pytest.raises(RuntimeError, match="cannot use its node"):
            node.call(Shelf.run_hooks)


@pytest.mark.long
def test_an_interrupted_command_stops_the_node_since_its_state_is_half_changed(make, hooks):
    def interrupt():
        raise KeyboardInterrupt

    hooks.append(interrupt)
    with make(EmbeddedNode) as node:
        with pytest.raises(OutcomeUnknownError, match="KeyboardInterrupt"):
            node.call(Shelf.run_hooks)
        with pytest.raises(NodeStoppedError):
            node.call(Shelf.count)


@pytest.mark.long
def test_callbacks_may_block_and_call_the_node(make):
    events, may_end = queue.Queue(), threading.Event()
    node = make(EmbeddedNode)
    node.on_leader(lambda _: may_end.wait())
    node.on_leader(lambda leader: leader and events.put(node.call(Shelf.put, "led")))
    with node:
        assert events.get() == 1
        node.on_change(lambda: node.call(Shelf.has, "b") or node.call(Shelf.put, "b"))
        node.call(Shelf.put, "a")
        assert node.wait_until(Shelf.has, "b")
        with pytest.raises(TypeError, match="needs an AsyncEmbeddedNode"):
            node.on_change(ignore)
    may_end.set()


async def ignore():
    pass


@pytest.mark.long
def test_a_forked_process_neither_uses_the_node_nor_keeps_its_port_and_directory(make):
    (from_child, to_parent), (from_parent, to_child) = os.pipe(), os.pipe()
    with make(EmbeddedNode) as node:
        node.call(Shelf.put, "a")
        child = os.fork()
        if child == 0:
            try:
                node.close()
                node.call(Shelf.put, "b")
            except NodeStoppedError as error:
                os.write(to_parent, str(error).encode())
                os.read(from_parent, 1)
            finally:
                os._exit(0)
        os.close(to_parent)
        said = os.read(from_child, 1000)
    try:
        with node:
            assert node.call(Shelf.count) == 1
    finally:
        os.write(to_child, b".")
        os.waitpid(child, 0)
        for descriptor in (from_child, from_parent, to_child):
            os.close(descriptor)
    assert b"belongs to the process from which this one was forked" in said


PROGRAM = """
import logging, sys, threading
from quorate import EmbeddedNode
from tests.embedded.shelf import QUICK, Shelf

def work():
    threading.main_thread().join()
    for _ in range(20):  # enough for a snapshot
        count = node.call(Shelf.put, "x" * 100_000)
    print(count)

logging.basicConfig(level=logging.INFO)
node = EmbeddedNode(Shelf, node=1, members={1: sys.argv[1]}, directory=sys.argv[2], settings=QUICK)
node.start()
threading.Thread(target=work).start()
"""


@pytest.mark.long
def test_a_node_outlasts_the_main_thread_and_is_closed_at_exit(members, tmp_path):
    command = [sys.executable, "-c", PROGRAM, members[1], str(tmp_path / "1")]
    ended = subprocess.run(command, capture_output=True, text=True, check=True)
    assert ended.stdout == "20\n"
    assert ended.stderr.endswith("node 1 has stopped\n")
