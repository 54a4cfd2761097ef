"""`quorate snapshot`: on a real cluster, and on fake servers that fail."""

import asyncio

import pytest
from tests.cli.fake_servers import fake_servers, status
from tests.support.in_process import quorate
from tests.support.running import error_of

from quorate.protocol.status import SnapshotProgress
from quorate.runtime.net.local_ports import free_ports

pytestmark = pytest.mark.processes


def test_snapshots_cover_what_was_applied(cluster, servers):
    quorate("put", servers, "k", "v")
    before = asyncio.run(cluster.statuses())
    ended = quorate("snapshot", servers)
    assert (ended.returncode, ended.stderr) == (0, b"")
    after = asyncio.run(cluster.statuses())
    lines = ended.stdout.decode().splitlines()
    for node, (line, old, new) in enumerate(zip(lines, before, after, strict=True), 1):
        assert new.snapshot_index >= old.last_applied > 0
        assert line.startswith(f"node {node}: snapshot up to index {new.snapshot_index}, ")
    assert quorate("get", servers, "k").stdout == b"v"
    assert quorate("snapshot", servers).returncode == 0, "it can be repeated"


def test_an_unreachable_node_stops_no_other(cluster):
    unused = f"127.0.0.1:{free_ports(1)[0]}"
    ended = quorate("snapshot", f"--servers={unused},{cluster.servers[0]}")
    assert ended.returncode == 1
    assert error_of(ended) == (
        f"{unused} did not answer: Connection refused: start it, or remove it from --servers"
    )
    assert ended.stdout.startswith(b"node 1: snapshot up to index ")


@pytest.mark.parametrize("arguments", [("--servers=a:x",), ("--servers=a:1", "--timeout=0")])
def test_usage_errors(arguments):
    ended = quorate("snapshot", *arguments)
    assert ended.returncode == 2
    assert "--help" in error_of(ended)


# ---------------------------------------------------------------------- fake servers

STARTED = b"+Background snapshot started\r\n"


def node_status(**changes):
    usual = {"last_applied": 10, "snapshot_index": 5, "snapshot_bytes": 500}
    return status(1, "127.0.0.1:1", **usual | changes)


async def take_snapshot(server, *options):
    return await asyncio.to_thread(quorate, "snapshot", f"--servers={server.address}", *options)


async def test_it_waits_until_the_snapshot_is_durable():
    taking = node_status(snapshot_taking=SnapshotProgress(10, 7, None))
    async with fake_servers(1) as (server,):
        server.reply = STARTED
        server.statuses = [
            node_status(snapshot_has_failed=True),  # of an earlier attempt
            *(taking, taking, node_status(snapshot_index=9), taking),
            node_status(snapshot_index=10, snapshot_bytes=2048, last_applied=12),
        ]
        ended = await take_snapshot(server)
    assert ended.stdout == b"node 1: snapshot up to index 10, 2.0 KiB\n"
    assert ended.returncode == 0


@pytest.mark.long
@pytest.mark.parametrize(
    ("reply", "later", "reason"),
    [
        (b"-ERR this node restores a snapshot\r\n", [], "refused: this node restores a snapshot"),
        (b"-ERR unknown command\r\n", [], "refused: unknown command"),
        (b"", [], "stopped answering"),
        (STARTED, [node_status(snapshot_has_failed=True)], "has no room on its disk"),
        (STARTED, [node_status(pid=2)], "was restarted before its snapshot was complete"),
        (STARTED, [None], "stopped answering before its snapshot was complete"),
        (STARTED, [], "did not finish its snapshot within 0.7 s; it continues"),
    ],
)
async def test_failures(reply, later, reason):
    is_late = "within" in reason
    async with fake_servers(1) as (server,):
        server.reply = reply
        server.statuses = [node_status(), node_status(), *later]
        ended = await take_snapshot(server, f"--timeout={0.7 if is_late else 60}")
        assert (ended.returncode, ended.stdout) == (1, b"")
        assert error_of(ended).startswith(f"{server.address} {reason}")


async def test_missing_answers_are_tolerated():
    async with fake_servers(1) as (server,):
        server.reply = STARTED
        done = node_status(snapshot_index=10)
        server.statuses = [node_status(), None, None, node_status(), None, done]
        assert (await take_snapshot(server)).returncode == 0
