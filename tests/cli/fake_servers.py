"""Servers that answer what a test wants, or nothing."""

import asyncio
import contextlib

import msgspec

from quorate.protocol.status import MemberStatus, NodeStatus
from quorate.runtime.net.local_ports import LOOPBACK
from quorate.wire.resp_client import encode_command

_STATUS_COMMAND = encode_command(b"QUORATE.STATUS")


def member(node, address, **changes):
    """A voter at this client address, as the leader sees it."""
    usual = MemberStatus(
        id=node,
        votes=True,
        is_promoting=False,
        peer_address="",
        client_address=address,
        data_id=f"data-{node}",
        match_index=1,
        silent_ms=10,
        is_in_touch=True,
    )
    return msgspec.structs.replace(usual, **changes)


def status(node, address, *members, **changes):
    """The status of a follower."""
    usual = NodeStatus(
        id=node,
        role="follower",
        term=1,
        leader=None,
        commit_index=1,
        last_applied=1,
        last_index=1,
        durable_index=1,
        last_term=1,
        raft_state_bytes=1,
        snapshot_index=0,
        snapshot_bytes=0,
        snapshot_age_ms=None,
        snapshot_is_lost=False,
        snapshot_has_failed=False,
        snapshot_taking=None,
        snapshot_receiving=None,
        snapshot_restoring=None,
        snapshots_sending=(),
        members=members,
        configuration_index=1,
        configuration_is_committed=True,
        is_transferring=False,
        links=(),
        client_address=address,
        peer_address="",
        cluster_id="c",
        data_id=f"data-{node}",
        pid=1,
        connections=1,
        version="0",
    )
    return msgspec.structs.replace(usual, **changes)


class FakeServer:
    """A server on a port of its own.

    Attributes:
        address: where it listens.
        statuses: its answers to `QUORATE.STATUS`, one after the other; it repeats the last one. For
            None it closes the connection. If the list is empty, it hangs.
        reply: its answer to all other commands, in RESP; if empty, it hangs.
        requests: all other commands that it got, in RESP.
    """

    def __init__(self):
        self.address = ""
        self.statuses = []
        self.reply = b"+OK\r\n"
        self.requests = []
        self._server = None

    async def start(self):
        self._server = await asyncio.start_server(self._serve, LOOPBACK, 0)
        host, port = self._server.sockets[0].getsockname()
        self.address = f"{host}:{port}"

    def stop(self):
        """Refuses connections from now on."""
        self._server.close()

    async def _serve(self, reader, writer):
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            while data := await reader.read(4096):
                if data != _STATUS_COMMAND:
                    self.requests.append(data)
                    writer.write(self.reply)
                elif self.statuses:
                    status = self.statuses.pop(0) if len(self.statuses) > 1 else self.statuses[0]
                    if status is None:
                        return
                    text = msgspec.json.encode(status)
                    writer.write(b"$%d\r\n%s\r\n" % (len(text), text))


@contextlib.asynccontextmanager
async def fake_servers(count):
    """Starts servers that do not answer before the test gives them statuses."""
    servers = [FakeServer() for _ in range(count)]
    for server in servers:
        await server.start()
    try:
        yield servers
    finally:
        for server in servers:
            server.stop()


async def in_quick_time(work):
    """Awaits work in a `stepped` test, with 1 ms of the loop's time for each turn of the loop.

    Fake servers answer within a few turns, so only those that hang cause timeouts.
    """
    task = asyncio.ensure_future(work)
    while not task.done():
        await asyncio.sleep(0)
        asyncio.get_running_loop().step(0.001)
    return task.result()
