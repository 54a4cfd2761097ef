"""The journal of `quorate proxy` as a process. `test_recovery` has the rules."""

import contextlib
import re
import resource
import signal

import pytest
from tests.integration.test_recover import own_options, run, serving
from tests.proxy.test_server import get, proxy_for
from tests.support.eventually import eventually

from quorate.runtime.net.local_ports import free_ports
from quorate.wire.resp_client import encode_command
from quorate.wire.resp_limits import MIB

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.fresh_processes]

LARGE = bytes(15 * MIB)
"""More than the sockets hold."""


@pytest.fixture(autouse=True)
def runtime_directory(monkeypatch, tmp_path):
    monkeypatch.setenv("RUNTIME_DIRECTORY", str(tmp_path))


def test_job_is_put_back_after_sigkill_unless_its_last_byte_was_sent(start_cluster, tmp_path):
    cluster = start_cluster(nodes=1)
    with contextlib.ExitStack() as stack:
        first, connect_first = stack.enter_context(proxy_for(cluster))
        reader, sleeper = connect_first(), connect_first()
        assert reader.call("RPUSH", "l", b"small", LARGE, LARGE) == 3
        assert reader.call("BLPOP", "l", 0) == [b"l", b"small"]
        assert reader.call("LPOP", "l") == LARGE
        sleeper.send(encode_command("BLPOP", "l", 0))
        eventually(lambda: reader.call("LLEN", "l") == 0, "the last job is taken")
        second, connect_second = stack.enter_context(proxy_for(cluster))
        client = connect_second()
        assert client.call("LLEN", "l") == 0
        first.kill()
        assert client.call("BLPOP", "l", 0) == [b"l", LARGE]
        assert client.call("LLEN", "l") == 0
        eventually(lambda: len(list(tmp_path.glob("*/*.journal"))) == 1, "one journal is left")
        second.send_signal(signal.SIGINT)
        assert second.wait() == 0
    assert not list(tmp_path.glob("*/*.journal"))


def test_job_is_put_back_if_its_worker_leaves_before_its_last_byte_was_sent(start_cluster):
    with proxy_for(start_cluster(nodes=1)) as (_, connect):
        client, leaver, reader = connect(), connect(), connect()
        client.call("RPUSH", "l", LARGE)
        leaver.send(encode_command("BLPOP", "l", 0))
        assert leaver.socket.recv(1) == b"*"
        leaver.reset()
        assert reader.call("BLPOP", "l", 0) == [b"l", LARGE]
        reader.reset()
        assert client.call("BLPOP", "l", 0.2) is None


@pytest.mark.parametrize("is_killed", [False, True])
def test_client_that_has_stopped_reading_gets_at_most_one_job_twice(start_cluster, is_killed):
    """The transport had sent 280 more replies without telling the proxy."""
    cluster, jobs = start_cluster(nodes=1), [b"<%d>" % each + bytes(9_000) for each in range(1_500)]
    with contextlib.ExitStack() as stack:
        first, connect = stack.enter_context(proxy_for(cluster))
        client, worker = connect(), connect()
        client.call("RPUSH", "l", *jobs)
        worker.send(encode_command("LPOP", "l") * len(jobs))
        received = b""
        while len(received) < MIB:
            received += worker.socket.recv(MIB)
        eventually(lambda: client.call("LLEN", "l") < len(jobs) - 300, "replies pile up")
        if is_killed:
            first.kill()
            first.wait()
            client = stack.enter_context(proxy_for(cluster))[1]()
        else:
            assert client.call("CLIENT", "KILL", "SKIPME", "yes") == 1
        while data := worker.socket.recv(MIB):
            received += data
        complete = received.count(bytes(9_000) + b"\r\n")
        eventually(lambda: client.call("LLEN", "l") + complete >= len(jobs), "the rest is back")
        left = client.call("LRANGE", "l", 0, -1)
        assert {*jobs[complete:]} <= {*left}
        assert len(left) + complete <= len(jobs) + is_killed


def test_proxy_that_stops_returns_the_jobs_in_unsent_replies(start_cluster):
    """It exited with 0, and left them in its journal."""
    cluster = start_cluster(nodes=1)
    with proxy_for(cluster) as (process, connect), cluster.connect(1) as direct:
        direct.call("RPUSH", "l", LARGE)
        (sleeper := connect()).send(encode_command("LPOP", "l"))
        assert sleeper.socket.recv(1) == b"$"
        process.send_signal(signal.SIGINT)
        assert any("stopping" in line for line in process.stderr)
        process.send_signal(signal.SIGINT)
        assert (process.wait(), direct.call("LLEN", "l")) in {(0, 1), (1, 0), (1, 1)}


def test_proxy_without_room_for_its_journal_serves_and_counts(start_cluster):
    (web,) = free_ports(1)
    with proxy_for(start_cluster(nodes=1), f"--listen-http=127.0.0.1:{web}") as (process, connect):
        resource.prlimit(process.pid, resource.RLIMIT_FSIZE, (4096, 4096))
        client = connect()
        assert [client.call("RPUSH", "l", "a"), client.call("LPOP", "l")] == [1, b"a"]
        assert re.search(r"unjournaled_takes_total 1\n", get(web, "/metrics")[1])


def test_restored_cluster_gets_no_job_from_a_journal_of_the_original(start_cluster, tmp_path):
    cluster, backup = start_cluster(nodes=1), tmp_path / "backup"
    with proxy_for(cluster) as (process, connect):
        client = connect()
        client.call("RPUSH", "l", LARGE)
        run("backup", f"--servers={cluster.servers[0]}", backup)
        connect().send(encode_command("LPOP", "l"))
        (journal,) = eventually(lambda: list(tmp_path.glob("*/*.journal")), "a take is recorded")
        eventually(lambda: journal.stat().st_size > len(LARGE), "its element is recorded")
        process.kill()
    cluster.kill(1)
    cluster.local.data_dir(1).rename(tmp_path / "old")
    run("restore", backup, "--cluster-id=new", *own_options(cluster, 1))
    with serving(cluster, 1), proxy_for(cluster) as (process, connect):
        client = connect()
        assert client.call("LLEN", "l") == 1
        process.send_signal(signal.SIGINT)  # it would finish a recovery first
        assert process.wait() == 0
        with cluster.connect(1) as direct:
            assert direct.call("LLEN", "l") == 1
    assert journal.exists()
