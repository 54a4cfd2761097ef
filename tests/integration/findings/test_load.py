"""Findings about slow nodes and overload, each from its beginning to its end."""

import contextlib
import signal
import threading

import pytest
from tests.integration.faulty_machines import FaultyMachines, connect, observe, set_disk
from tests.integration.findings.observer import impatient
from tests.monitoring.promtool import samples
from tests.support.cluster import PATIENT_FOLLOWERS
from tests.support.eventually import eventually
from tests.support.machines import Machines
from tests.support.steady import REPORTS_SLOWNESS

from quorate.wire.resp_client import encode_command

pytestmark = [pytest.mark.processes, pytest.mark.long]

SCRIPT = ("EVAL", "for i = 1, ARGV[1] do redis.call('INCR', KEYS[1]) end", 1, "n")


@contextlib.contextmanager
def starving(*machines, share):
    """Lets these nodes run for only this share of the time."""
    stop = threading.Event()
    phases = ((signal.SIGSTOP, 0.1 * (1 - share)), (signal.SIGCONT, 0.1 * share))

    def interrupt():
        while not stop.is_set():
            for number, seconds in phases:
                for machine in machines:
                    machine.signal(number)
                stop.wait(seconds)

    thread = threading.Thread(target=interrupt)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


@contextlib.contextmanager
def running_scripts(machine):
    """Sends ever longer pipelines until the node always throttles, however fast the CPU is.

    Each script outlasts a time slice. A follower applies a shorter entry before it stores the next,
    and so never falls behind.
    """
    stop = threading.Event()

    def run():
        with connect(machine) as client:
            count = 4
            while not stop.is_set():
                client.send(encode_command(*SCRIPT, 60_000) * count)
                client.replies(count)
                if machine.status().throttled_percent < 100:
                    count += count // 4

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def test_slow_nodes(tmp_path, monkeypatch):
    """With slow followers or a slow leader, `explain` said that nothing was wrong."""
    monkeypatch.setenv(REPORTS_SLOWNESS, "1")
    with Machines(tmp_path, impatient(), PATIENT_FOLLOWERS) as machines:
        nodes = machines.found(3)
        leader = machines.leader(nodes)
        followers = [node for node in nodes if node is not leader]
        # On a busy machine, the leader itself gets only a fraction of a core.
        with running_scripts(leader), starving(*followers, share=1 / 30):
            observe(leader).sees("writes-throttled")
            assert "APPLY LAG" in observe(leader).run("status").stdout
        with starving(leader, share=1 / 8):
            assert "`quorate member transfer`" in observe(leader).sees("leader-starved")
            machines.member("transfer")
            observe(leader).sees_end("leader-starved")
        observe(leader).sees_end("writes-throttled")


def test_more_writes_than_the_disks_can_store(tmp_path):
    with FaultyMachines(tmp_path, "--command-timeout-s=0.5") as machines:
        leader, *followers = machines.start()
        for follower in followers:
            set_disk(follower, sync_delay_s=0.2)
        with connect(leader) as operator, contextlib.ExitStack() as stack:
            clients = [stack.enter_context(connect(leader)) for _ in range(16)]

            def write():
                for client in clients:
                    client.send(encode_command("INCR", "n") * 500)
                for client in clients:
                    client.replies(500)
                metrics = samples(operator.call("QUORATE.METRICS").decode())
                return metrics["quorate_overload_rejections_total"]

            eventually(write, "the leader rejects writes")
            observe(leader).sees("requests-rejected")
            operator.call("CONFIG", "RESETSTAT")
            observe(leader).sees_end("requests-rejected")
