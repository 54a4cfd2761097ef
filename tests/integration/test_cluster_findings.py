"""Findings about leader and members, each from its beginning to its end; and no false alarm."""

import contextlib
import signal
import threading

import pytest
import redis
from tests.integration.cluster import PATIENT_FOLLOWERS
from tests.integration.eventually import HANG_S, eventually
from tests.integration.faulty_machines import FaultyMachines, connect, observe, set_disk
from tests.integration.machines import Machines

from quorate.testing.torture.proxies import Proxy

pytestmark = [pytest.mark.processes, pytest.mark.long]


def wait_until_well(machine):
    eventually(lambda: "nothing is wrong" in observe(machine).run("explain").stdout, "all is well")


def test_lines_that_are_slow_or_cut(tmp_path):
    with FaultyMachines(tmp_path) as machines:
        leader, one, other = machines.start()
        machines.change_line(leader, one, lambda proxy: setattr(proxy, "delay_s", 1.6))
        machines.change_line(other, one, Proxy.block)
        machines.change_line(other, one, Proxy.disconnect)
        observe(leader).sees("follower-slow")
        observe(other).sees("member-unreachable")
        machines.change_line(leader, one, Proxy.reset)
        machines.change_line(other, one, Proxy.reset)
        observe(leader).sees_end("follower-slow")
        observe(other).sees_end("member-unreachable")

        wait_until_well(leader)

        # The disk was quick, so the sync hangs on the event loop, and only the leader can tell.
        with connect(leader) as client:

            def is_silent():
                set_disk(one)
                for _ in range(200):
                    client.call("INCR", "n")
                set_disk(one, sync_delay_s=HANG_S)
                client.call("INCR", "n")
                return one.status() is None

            eventually(is_silent, "the node hangs")
        assert "its disk does not hang" in observe(leader).sees("follower-silent")
        observe(leader).sees("no-spare-voter")
        set_disk(one)
        observe(leader).sees_end("follower-silent")
        observe(leader).sees_end("no-spare-voter")
        wait_until_well(leader)


def test_a_node_whose_messages_are_lost(tmp_path):
    with FaultyMachines(tmp_path) as machines:
        leader, unheard, _ = machines.start()
        machines.change_line(unheard, leader, Proxy.block)
        with connect(unheard) as client:
            client.send(b"GET k\r\n")
            observe(unheard).sees("reads-stalled")
        machines.change_line(unheard, leader, Proxy.reset)
        observe(unheard).sees_end("reads-stalled")


def test_nodes_that_are_lost_or_move(tmp_path):
    with Machines(tmp_path) as machines:
        one, two, three = machines.found(3)
        three.kill()
        assert "nothing is wrong" not in observe(one).run("explain").stdout
        three.lose_data()
        two.signal(signal.SIGSTOP)
        three.start(f"--join={one.client}")
        observe(one).sees("no-leader")
        assert "quorate member rejoin" in observe(one).sees("member-refused")
        two.signal(signal.SIGCONT)
        observe(one).sees_end("no-leader")
        machines.member("rejoin", three.client)
        observe(one).sees_end("member-refused")

        three.stop()
        three.move()
        three.start()
        machines.wait_until_up(three)
        observe(three).sees("address-outdated")
        machines.member("set-address", 3, three.client, three.peer)
        observe(three).sees_end("address-outdated")
        wait_until_well(one)


@contextlib.contextmanager
def writing(machines):
    """Writes through each node, as long as it runs."""
    stop = threading.Event()

    def write(port):
        with redis.Redis(port=port, retry=None) as client:
            while not stop.wait(0.002):
                with contextlib.suppress(redis.RedisError):
                    client.set("key", bytes(2000))

    threads = [threading.Thread(target=write, args=(machine.port,)) for machine in machines]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        for thread in threads:
            thread.join()


def test_ordinary_life_raises_no_alarm(tmp_path):
    """Under load, `explain` never said "nothing is wrong": some entries are always on their way."""
    options = (*PATIENT_FOLLOWERS, "--max-raft-state=100000")  # so that restarts need snapshots
    with Machines(tmp_path, serve_options=options) as machines:
        nodes = machines.found(3)
        with writing(nodes):
            wait_until_well(nodes[0])
            for _ in range(3):
                assert "nothing is wrong" in observe(nodes[0]).run("explain").stdout
            with connect(nodes[0]) as client:
                assert client.call("EVAL", "for i = 1, 2e7 do end return 1", 0) == 1
            for node in nodes:
                node.stop()
                node.start()
                machines.wait_until_following(node)
                wait_until_well(node)
        for node in nodes:
            assert " finding " not in node.log
