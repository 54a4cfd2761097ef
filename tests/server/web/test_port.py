"""HTTP on real sockets, with a handler made for the test: framing, limits, and errors."""

import asyncio
import contextlib

import pytest
import uvloop

from quorate.runtime.net.local_ports import free_ports
from quorate.server.web.http_connection import (
    MAX_BODY_BYTES,
    MAX_HEAD_BYTES,
    MAX_HEADERS,
    Download,
    HttpResponse,
    text_response,
)
from quorate.server.web.port import http_connection_limit, serving_http

LAST = b"GET /last HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"


class Server:
    def __init__(self, timeout_s):
        self.timeout_s = timeout_s
        (self.port,) = free_ports(1)
        self.is_released = asyncio.Event()
        self.writers = []

    async def route(self, request, resources):
        assert request.path != "/bug"
        if request.path != "/endless":
            return text_response(f"{request.path} {len(request.body)}")

        async def pieces():
            while True:
                yield bytes(2**16)

        resources.callback(self.is_released.set)
        return HttpResponse(Download(2**50, pieces()), "application/octet-stream")

    async def send(self, data):
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        self.writers.append(writer)
        writer.write(data)
        return reader

    async def answer_to(self, data):
        return await until_closed(await self.send(data))


async def until_closed(reader):
    with contextlib.suppress(ConnectionResetError):
        return await reader.read()
    return b""


def run(test, *, timeout_s=600.0):
    async def main():
        server, failures = Server(timeout_s), []
        asyncio.get_running_loop().set_exception_handler(lambda _, error: failures.append(error))
        address = f"127.0.0.1:{server.port}"
        async with serving_http([address], server.route, None, timeout_s=timeout_s):
            await test(server)
        for writer in server.writers:
            writer.transport.abort()
        assert not failures  # each would stop a node

    uvloop.run(main())


def test_pipeline_is_answered_in_order():
    async def test(server):
        answer = await server.answer_to(
            b"HEAD /head HTTP/1.1\r\nHost: a\r\n\r\n"
            b"POST /post?query HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%b%b"
            % (MAX_BODY_BYTES, bytes(MAX_BODY_BYTES), LAST)
        )
        assert answer.count(b"HTTP/1.1 200 OK") == 3
        assert b"/head" not in answer
        assert answer.index(b"/post %d\n" % MAX_BODY_BYTES) < answer.index(b"/last 0\n")

    run(test)


@pytest.mark.long
@pytest.mark.parametrize(
    ("request_bytes", "status"),
    [
        (b"*1\r\n$4\r\nPING\r\n\r\n", 400),
        (b"*1\r\n$4\r\nPING\r\n", 400),
        (b"\x16\x03\x01\x02\x00", 400),
        (b"GET / HTTP/1.1\r\n\r\n", 400),
        (b"GET /" + b"x" * 4 * MAX_HEAD_BYTES, 431),
        (b"GET / HTTP/1.1\r\nHost: a\r\nA: " + b"x" * MAX_HEAD_BYTES + b"\r\n\r\n", 431),
        (b"GET / HTTP/1.1\r\nHost: a\r\n" + b"A: b\r\n" * MAX_HEADERS + b"\r\n", 431),
        (b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n" % (MAX_BODY_BYTES + 1), 413),
        (b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: " + b"9" * 5000 + b"\r\n\r\n", 400),
        (b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n", 411),
    ],
    ids=lambda value: str(value)[:30],
)
def test_bad_request_is_refused_and_closed(request_bytes, status):
    async def test(server):
        assert (await server.answer_to(request_bytes)).startswith(b"HTTP/1.1 %d " % status)

    run(test)


def test_slow_sender_and_slow_reader_time_out():
    async def test(server):
        assert await server.answer_to(b"GET / HT") == b""
        while not server.is_released.is_set():  # on a busy machine, the request itself may be late
            await server.send(b"GET /endless HTTP/1.1\r\nHost: a\r\n\r\n")
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(server.is_released.wait(), 1)

    run(test, timeout_s=0.1)


def test_download_is_released_when_its_client_leaves():
    async def test(server):
        await (await server.send(b"GET /endless HTTP/1.1\r\nHost: a\r\n\r\n")).readline()
        server.writers[0].transport.abort()
        await server.is_released.wait()

    run(test)


@pytest.mark.long
def test_silent_connections_make_room_and_a_download_stays():
    async def test(server):
        await (await server.send(b"GET /endless HTTP/1.1\r\nHost: a\r\n\r\n")).readline()
        silent = [await server.send(b"") for _ in range(http_connection_limit())]
        assert await until_closed(silent[0]) == b""
        assert (await server.answer_to(LAST)).endswith(b"/last 0\n")
        assert not server.is_released.is_set()

    run(test)


def test_bug_ends_only_its_connection(caplog):
    async def test(server):
        assert await server.answer_to(b"GET /bug HTTP/1.1\r\nHost: a\r\n\r\n") == b""
        assert (await server.answer_to(LAST)).endswith(b"/last 0\n")

    run(test)
    assert "closed because of a bug" in caplog.text
