"""Replies that a socket does not take at once."""

import asyncio
import random
import socket
import tracemalloc

import pytest

from quorate.server.clients.connection import CUT_BYTES, ReplyWriter


class Writing(asyncio.Protocol):
    def connection_made(self, transport):
        transport.set_write_buffer_limits(high=0)
        self.writer = ReplyWriter(transport)

    def pause_writing(self):
        self.writer.pause()

    def resume_writing(self):
        self.writer.resume()


@pytest.fixture
async def ends():
    near, far = socket.socketpair()
    far.setblocking(False)
    transport, protocol = await asyncio.get_running_loop().create_connection(Writing, sock=near)
    with far:
        yield transport, protocol.writer, far
        protocol.writer.drop()
        transport.abort()


@pytest.mark.long
@pytest.mark.parametrize("passes", [0, 1, 10])
async def test_replies_keep_their_order_and_the_end_comes_last(ends, passes):
    transport, writer, far = ends
    rng = random.Random(1)
    replies = [rng.randbytes(size) for size in (3 * CUT_BYTES + 1, 5, CUT_BYTES, 0, 7)]
    for reply in replies:
        writer.write(reply)
    writer.end_with(transport.close)
    for _ in range(passes):
        await asyncio.sleep(0)
    received = bytearray()
    while data := await asyncio.get_running_loop().sock_recv(far, CUT_BYTES):
        received += data
    is_complete = received == b"".join(replies)
    assert is_complete


async def test_a_large_reply_is_cut_over_several_passes_and_then_freed(ends):
    _, writer, _ = ends
    tracemalloc.start()
    try:
        writer.write(bytes(5 * CUT_BYTES))
        assert tracemalloc.get_traced_memory()[1] < 7 * CUT_BYTES
        held = writer.held_bytes
        for _ in range(5):
            await asyncio.sleep(0)
        assert 4 * CUT_BYTES < held == writer.held_bytes
        assert tracemalloc.get_traced_memory()[0] < held + CUT_BYTES // 8
    finally:
        tracemalloc.stop()
