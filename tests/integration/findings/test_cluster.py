"""Findings about leader and members, each from its beginning to its end; and no false alarm."""

import contextlib
import signal
import threading

import pytest
import redis
from tests.integration.faulty_machines import FaultyMachines, connect, observe, set_disk
from tests.integration.findings.impatient import SYNCS_ON_LOOP
from tests.integration.findings.observer import Observer, impatient
from tests.support.cluster import PATIENT_FOLLOWERS
from tests.support.eventually import HANG_S, eventually
from tests.support.machines import Machines

from quorate.testing.proxies import Proxy
from quorate.wire.resp_client import encode_command

pytestmark = [pytest.mark.processes, pytest.mark.long]


def wait_until_well(machine):
    eventually(lambda: "nothing is wrong" in observe(machine).run("explain").stdout, "all is well")


@pytest.mark.real_timeouts
def test_lines_that_are_slow_or_cut(tmp_path, monkeypatch):
    monkeypatch.setenv(SYNCS_ON_LOOP, "1")  # on a busy machine, syncs would stay in a thread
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

        # The sync hangs on the event loop, so the node can only log it.
        set_disk(one, sync_delay_s=HANG_S)
        with connect(leader) as client:
            client.call("INCR", "n")
        assert "its disk does not hang" in observe(leader).sees("follower-silent")
        observe(leader).sees("no-spare-voter")
        eventually(lambda: "finding disk-hangs: " in one.log, "the node logs the hang")
        set_disk(one)
        observe(one).sees_end("disk-hangs")
        observe(leader).sees_end("follower-silent")
        observe(leader).sees_end("no-spare-voter")
        wait_until_well(leader)

        def count_losses():
            return next(link.losses for link in leader.status().links if link.to == one.node)

        while (losses := count_losses()) < 5:
            eventually(lambda: all(link.is_up for link in leader.status().links), "it is back")
            machines.change_line(leader, one, Proxy.disconnect)
            eventually(lambda: count_losses() > losses, "the connection is lost")
        observe(leader).sees("member-flapping")
        with connect(leader) as client:
            metrics = client.call("QUORATE.METRICS").decode()
        assert f'member_finding{{name="member-flapping",member="{one.node}"}} 1' in metrics
        machines.remove(one)
        observe(leader).sees_end("member-flapping")


def test_follower_that_falls_far_behind(tmp_path):
    with FaultyMachines(tmp_path) as machines:
        leader, slow, _ = machines.start()
        with connect(leader) as client:
            client.call("INCR", "n")
            set_disk(slow, sync_delay_s=0.3)  # moves its syncs to a thread
            eventually(lambda: client.call("INCR", "n") and "slow-disk" in slow.log, "it is slow")
            set_disk(slow, sync_delay_s=HANG_S)
            for _ in range(12):
                client.call("SET", "k", bytes(600_000))
        assert "stores entries too slowly" in observe(slow).sees("far-behind")
        set_disk(slow)
        observe(slow).sees_end("far-behind")


def test_long_command(start_cluster):
    cluster = start_cluster(nodes=1)
    observer = Observer.of(cluster, cluster.leader())
    with cluster.connect(cluster.leader()) as client:
        client.call("CONFIG", "SET", "max-work-ms", 14_000)  # a fast CPU needs under half of it
        client.send(encode_command("EVAL", "while true do end", 1, "queue"))
        assert "'queue' has been running for" in observer.sees("long-command")
        # The script is limited by its work, not by time, and may outlast its command's timeout.
        node = cluster.leader()
        eventually(lambda: not cluster.status(node).running_ms, "it ends", timeout_s=4 * HANG_S)
        observer.sees_end("long-command")


@pytest.mark.real_timeouts
def test_nodes_that_are_lost_or_move(tmp_path):
    with Machines(tmp_path, impatient()) as machines:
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


@pytest.mark.real_timeouts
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
                assert client.call("EVAL", "for i = 1, 8e5 do end return 1", 0) == 1
            for node in nodes:
                node.stop()
                node.start()
                machines.wait_until_following(node)
                wait_until_well(node)
        for node in nodes:
            assert " finding " not in node.log
            assert all(link.losses <= 1 for link in node.status().links)
