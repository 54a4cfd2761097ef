"""The driver takes snapshots while it serves clients, and restores them at its start."""

import threading

import msgspec
import pytest

from quorate.replica.settings import SnapshotSettings
from quorate.server.disk.restoring import SECTIONS_AT_A_TIME
from quorate.storage.errors import DiskFullError
from quorate.wire.resp_client import encode_command

pytestmark = pytest.mark.long

EAGER = SnapshotSettings(max_raft_state=20_000)
OFTEN = SnapshotSettings(max_raft_state=20_000, pause_us=0, retry_us=1)


class Client:
    def __init__(self, reader, writer):
        self._reader = reader
        self._writer = writer

    @classmethod
    async def of(cls, server):
        return cls(*await server.connect())

    async def call(self, *arguments):
        self._writer.write(encode_command(*arguments))
        line = (await self._reader.readline()).rstrip()
        if not line.startswith(b"$"):
            return line
        return (await self._reader.readexactly(int(line[1:]) + 2))[:-2]

    async def last_applied(self):
        status = msgspec.json.decode(await self.call("QUORATE.STATUS"))
        return int(status["last_applied"])

    def close(self):
        self._writer.close()


def snapshots(disk):
    return sorted(name for name in disk.names() if name.endswith(".snapshot"))


async def fill(server, *, keys, size):
    client = await Client.of(server)
    for key in range(keys):
        assert await client.call("SET", f"key-{key}", bytes(size)) == b"+OK"
    client.close()


async def test_snapshots_replace_the_log(new_server, disk):
    async with new_server(snapshots=OFTEN, segment_size=8192) as server:
        seen = set()
        client = await Client.of(server)
        for number in range(300):
            value = b"%d" % number * 300
            assert await client.call("SET", f"key-{number % 10}", value) == b"+OK"
            seen |= set(snapshots(disk))
        client.close()
        assert len(seen) > 10
        assert sum(name.endswith(".wal") for name in disk.names()) < 20
        assert server.failure is None
    async with new_server(snapshots=OFTEN, segment_size=8192) as server:
        client = await Client.of(server)
        for number in range(290, 300):
            assert await client.call("GET", f"key-{number % 10}") == b"%d" % number * 300
        client.close()


async def test_a_full_disk_costs_only_the_snapshot(new_server, disk):
    def full_for_snapshots():
        if threading.current_thread().name.startswith("snapshots"):
            raise DiskFullError("snapshot.own", "write to")

    async with new_server(snapshots=OFTEN) as server:
        disk.before_write = full_for_snapshots
        await fill(server, keys=100, size=1000)
        assert server.node.status().snapshot_has_failed
        assert not snapshots(disk)
        disk.before_write = lambda: None
        await fill(server, keys=100, size=1000)
        assert snapshots(disk)
        assert server.failure is None


async def test_a_large_state_is_restored_in_steps(new_server):
    sections = 10 * SECTIONS_AT_A_TIME

    async with new_server(snapshots=EAGER) as server:
        await fill(server, keys=sections, size=64 * 1024)
        client = await Client.of(server)
        while await client.call("SET", "last", "value") == b"+OK":
            if server.node.raft.snapshot.index > sections:
                break
        client.close()
    async with new_server(snapshots=EAGER) as server:
        client = await Client.of(server)
        answered = 0
        while not await client.last_applied():
            answered += 1
        assert answered > 5, "it was restored in one go"
        assert await client.call("GET", f"key-{sections - 1}") == bytes(64 * 1024)
        assert await client.call("GET", "last") == b"value"
        client.close()
        assert server.failure is None
