"""Real clients and commands with addresses that lead to several clusters."""

import asyncio
import contextlib
import socket
import subprocess

import pytest
import redis
from tests.integration.test_recover import own_options, run, serving
from tests.support.eventually import HANG_S, eventually

import quorate
import quorate.asyncio
from quorate.admin.one_cluster import check_one_cluster
from quorate.client.connection.access import ANONYMOUS
from quorate.tools.local_cluster.cluster import QUORATE

pytestmark = [pytest.mark.processes, pytest.mark.long]


@contextlib.contextmanager
def clients_of(servers):
    """Gives a function that lets each kind of client count; it returns numbers or exceptions."""
    hosts = ",".join(servers)
    with (
        asyncio.Runner() as runner,
        quorate.Clerk(hosts) as clerk,
        quorate.Redis(host=hosts) as blocking,
    ):
        asynchronous, async_clerk = quorate.asyncio.Redis(host=hosts), quorate.AsyncClerk(hosts)
        calls = (
            lambda: clerk.append("a", "x", timeout=HANG_S),
            lambda: runner.run(async_clerk.append("b", "x", timeout=HANG_S)),
            lambda: blocking.incr("c"),
            lambda: runner.run(asynchronous.incr("d")),
        )

        def outcome(call):
            try:
                return call()
            except quorate.ClerkError as error:
                return error

        try:
            yield lambda: [outcome(call) for call in calls]
        finally:
            runner.run(asynchronous.aclose())
            runner.run(async_clerk.close())


def count_after_outage(count):
    """An idle event loop has not seen its connection end, so the first write may be in doubt."""
    first = count()
    again = count()
    return [
        second if isinstance(one, quorate.OutcomeUnknownError) else one
        for one, second in zip(first, again, strict=True)
    ]


@pytest.mark.parametrize("source", ["backup", "archive", "directory", "recover"])
def test_clients_follow_a_successor(start_cluster, tmp_path, source):
    archive, backup = tmp_path / "archive", tmp_path / "backup.tar"
    cluster = start_cluster(nodes=1, serve_options=[f"--archive={archive}"])
    with clients_of(cluster.servers) as count:
        assert count() == [1] * 4
        old = cluster.status(1)
        run("backup", f"--servers={cluster.servers[0]}", backup)
        eventually(
            lambda: cluster.status(1).archive.restorable_index >= old.commit_index,
            "the archive has the writes",
        )
        cluster.kill(1)
        if source == "recover":
            run("recover", "--force-new-cluster", "--cluster-id=new", *own_options(cluster, 1))
        else:
            directory = cluster.local.data_dir(1).rename(tmp_path / "old")
            path = {"backup": backup, "archive": archive, "directory": directory}[source]
            run("restore", path, "--cluster-id=new", *own_options(cluster, 1))
        with serving(cluster, 1):
            (predecessor,) = cluster.status(1).predecessors
            assert (predecessor.cluster_id, predecessor.identity) == (
                old.cluster_id,
                old.cluster_identity,
            )
            assert count_after_outage(count) == [2] * 4


def test_cluster_founded_anew_under_the_same_name_is_another(start_cluster, tmp_path):
    cluster = start_cluster(nodes=1)
    with clients_of(cluster.servers) as count:
        assert count() == [1] * 4
        cluster.kill(1)
        cluster.local.data_dir(1).rename(tmp_path / "old")
        member = cluster.local.members[0]
        founding = f"--initialize={cluster.local.cluster_id}"
        with serving(cluster, 1, founding, f"--member=1={member.peer},{member.client}"):
            cluster.status(1)
            errors = count_after_outage(count)
            assert all(isinstance(error, quorate.WrongClusterError) for error in errors), errors
            assert isinstance(errors[2], redis.ConnectionError)
            with clients_of(cluster.servers) as count_anew:
                assert count_anew() == [1] * 4


def test_commands_refuse_servers_of_two_clusters(start_cluster, tmp_path):
    servers = ",".join(start_cluster(nodes=1).servers[0] for _ in range(2))
    (tmp_path / "empty.jsonl").touch()
    for command in (
        ["status"],
        ["explain"],
        ["member", "list"],
        ["put", "k", "v"],
        ["shell"],
        ["snapshot"],
        ["backup", tmp_path / "backup.tar"],
        ["export", tmp_path / "out.jsonl"],
        ["import", tmp_path / "empty.jsonl"],
    ):
        ended = subprocess.run(
            [*QUORATE, *command, f"--servers={servers}"],
            input="",
            capture_output=True,
            text=True,
            timeout=HANG_S,
            check=False,
        )
        assert "give --servers of one cluster only" in ended.stderr, command
        assert ended.returncode == (command != ["status"]), command


def test_commands_try_a_server_last_that_has_not_told_its_cluster(start_cluster):
    (known,) = start_cluster(nodes=1).servers
    with socket.create_server(("127.0.0.1", 0)) as listener:
        silent = f"127.0.0.1:{listener.getsockname()[1]}"
        eventually(
            lambda: check_one_cluster([silent, known], ANONYMOUS) == (known, silent),
            "the node answers in time",
        )
