"""`quorate bench` on real nodes and directories."""

import asyncio
import contextlib
import json
import signal
import subprocess

import pytest
import redis
from tests.support.cluster import SteadyCluster
from tests.support.eventually import HANG_S, eventually
from tests.support.in_process import quorate
from tests.support.running import QUORATE, Lines, error_of

pytestmark = [pytest.mark.processes, pytest.mark.long]

SHORT = ("--seconds", "0.02", "--keys", "20", "--timeout", str(HANG_S))
ENDLESS = ("--seconds", "3600", "--keys", "1500", "--connections", "2", "--timeout", str(HANG_S))


@pytest.fixture
def client(cluster):
    """A client of the cluster, which has one key of its own."""
    with redis.from_url(f"redis://{cluster.servers[0]}", socket_timeout=HANG_S) as client:
        client.flushall()
        client.set("mine", "kept")
        yield client
        client.flushall()


@contextlib.contextmanager
def measuring(*arguments):
    """Yields a `quorate bench` that has written its keys, and its output."""
    command = [*QUORATE, "bench", *ENDLESS, *arguments]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    try:
        output = Lines(process.stdout)
        output.wait_for("per second")
        yield process, output
    finally:
        process.kill()
        process.wait()
        process.stderr.close()


def wait_for_writes(cluster):
    def applied():
        return asyncio.run(cluster.wait_until_serving()).last_applied

    before = applied()
    eventually(lambda: applied() > before + 10, "the load writes")


def test_default_loads_go_to_the_leader_and_leave_other_keys(cluster, client):
    leader = asyncio.run(cluster.wait_until_serving()).client_address
    follower = next(server for server in cluster.servers if server != leader)
    ended = quorate("bench", "--servers", follower, "--json", *SHORT)
    assert (ended.returncode, ended.stderr) == (0, b"")
    report = json.loads(ended.stdout)
    assert [tuple(each["load"].values()) for each in report["loads"]] == [
        (command, *shape, None)
        for command in ("SET", "GET")
        for shape in ((1, 1), (50, 1), (50, 16))
    ]
    for each in report["loads"]:
        assert (each["servers"], each["errors"]) == ([leader], {})
        assert each["succeeded"] >= each["load"]["connections"] * each["load"]["pipeline"]
        assert [*each["latency_ms"].values()] == sorted(each["latency_ms"].values())
    assert report["keys_removed"]
    assert (client.keys(), client.get("mine")) == ([b"mine"], b"kept")


def test_a_rate_is_spread_over_the_servers(cluster, servers):
    ended = quorate("bench", servers, "--spread", "--rate", "200", "--only", "reads", *SHORT)
    assert (ended.returncode, ended.stderr) == (0, b"")
    text = ended.stdout.decode()
    assert f"to {', '.join(cluster.servers)}\n" in text
    assert "\nGET, 50 connections, 200 a second " in text
    assert "SET" not in text


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_reports_the_load_and_removes_the_keys(cluster, servers, client, number):
    with measuring(servers) as (process, output):
        assert client.dbsize() == 1501
        wait_for_writes(cluster)
        process.send_signal(number)
        output.wait_for("SET, 2 connections")
        output.wait_for("The keys were removed.")
        assert process.wait(HANG_S) == 130
    assert client.keys() == [b"mine"]


def test_keys_expire_after_a_kill(cluster, servers, client):
    with measuring(servers, "--only", "writes"):
        wait_for_writes(cluster)
    keyspace = client.info("keyspace")["db0"]
    assert (keyspace["keys"], keyspace["expires"]) == (1501, 1500)


def test_lost_connections_fail_the_run(cluster, client):
    server = cluster.servers[0]
    with measuring(f"--servers={server}", "--spread", "--only", "writes") as (process, output):

        def has_ended():
            for each in client.client_list():
                if each["cmd"] == "set":  # the connection that removes the keys has to survive
                    client.client_kill_filter(_id=each["id"])
            return process.poll() is not None

        wait_for_writes(cluster)
        eventually(has_ended, "the run ends")
        output.wait_for(f"2 failed: no reply: the connection to {server} was lost")
        assert process.returncode == 1
        assert "2 commands have failed; 2 connections were lost" in process.stderr.read()


def test_keys_must_leave_room_below_maxmemory(servers, client):
    client.config_set("maxmemory", "1mb")
    ended = quorate("bench", servers, "--timeout", HANG_S)
    client.config_set("maxmemory", 0)
    assert (ended.returncode, ended.stdout) == (1, b"")
    assert "that maxmemory leaves: lower --keys" in error_of(ended)


def test_a_refused_value_ends_the_run(servers, client):
    ended = quorate("bench", servers, "--value-bytes", 2**24 + 1, "--timeout", HANG_S)
    assert ended.returncode == 1
    assert error_of(ended).startswith("the keys could not be written: ERR string exceeds")
    assert client.keys() == [b"mine"]


def test_tls_and_a_login(tmp_path):
    with SteadyCluster.create(tmp_path, nodes=1, secure=True) as cluster:
        cluster.start()
        asyncio.run(cluster.wait_until_serving())
        options = ("bench", "--servers", *cluster.servers, "--tls-dir", cluster.tls_dir, *SHORT)
        assert "--password-file" in error_of(quorate(*options))
        password = {"QUORATE_PASSWORD": cluster.access.password.decode()}
        ended = quorate(*options, "--connections", "2", env=password)
    assert (ended.returncode, ended.stderr) == (0, b"")
    assert b"with TLS" in ended.stdout


def test_the_disk_is_measured_and_left_as_it_was(tmp_path):
    options = ("bench", "--disk", tmp_path, "--seconds", "0.01")
    report = json.loads(quorate(*options, "--json", env={"QUORATE_SERVERS": "unused:1"}).stdout)
    assert [each["write_bytes"] for each in report["syncs"]] == [256, 2**14, 2**20]
    assert f"For a node with its data in {tmp_path}:\n- " in quorate(*options).stdout.decode()
    assert list(tmp_path.iterdir()) == []
