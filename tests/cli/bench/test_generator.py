"""The load generator, against a server whose replies the test writes."""

import asyncio
import contextlib
from collections import Counter
from itertools import pairwise, repeat

import pytest
from tests.support.eventually import HANG_S

from quorate.cli.bench.generator import MAX_UNANSWERED_BYTES, NOT_SENT, Load
from quorate.client.connection.ask import NoAnswerError
from quorate.runtime.clock import monotonic_us
from quorate.runtime.net.local_ports import LOOPBACK
from quorate.wire.resp_client import encode_command

GET = encode_command("GET", "k")
OK = b"+OK\r\n"


class Outcomes:
    def __init__(self):
        self.times = []
        self.errors = Counter()

    def answered(self, due_us, now_us):
        self.times.append((due_us, now_us))

    def failed(self, reason, count):
        self.errors[reason] += count


@contextlib.asynccontextmanager
async def connected(greeting=b"+PONG\r\n", timeout_s=HANG_S):
    """Yields a load with one connection, its outcomes, and the server's end of the connection."""
    ends = []

    async def accept(reader, writer):
        ends.extend((reader, writer))
        await reader.readexactly(len(encode_command("PING")))
        writer.write(greeting)

    outcomes = Outcomes()
    server = await asyncio.start_server(accept, LOOPBACK, 0)
    load = Load(outcomes, timeout_s=timeout_s, expected=b"OK")
    with contextlib.closing(server), contextlib.closing(load):
        address = f"{LOOPBACK}:{server.sockets[0].getsockname()[1]}"
        await load.connect([address], 1, timeout_s=HANG_S)
        with contextlib.closing(ends[1]):
            yield load, outcomes, *ends


async def test_each_kind_of_failure_is_counted():
    async with connected() as (load, outcomes, reader, writer):
        async with load.at_full_speed(repeat(GET), pipeline=7):
            await reader.readexactly(7 * len(GET))
            writer.write(OK + b"-OOM no room\r\n" * 2 + b"$-1\r\n+other\r\n")
            writer.close()
            await load.wait(HANG_S)
        port = writer.get_extra_info("sockname")[1]
    assert (len(outcomes.times), load.lost) == (1, 1)
    assert outcomes.errors == {
        "OOM no room": 2,
        "a key is missing": 1,
        "a wrong reply": 1,
        f"no reply: the connection to {LOOPBACK}:{port} was lost": 2,
    }


async def test_a_pipeline_follows_the_replies_to_the_last():
    async with connected() as (load, outcomes, reader, writer):
        sending = asyncio.create_task(load.send_all(repeat(GET, 5), pipeline=3))
        for count in (3, 2):
            await reader.readexactly(count * len(GET))
            writer.write(OK * count)
        await sending
    assert (len(outcomes.times), outcomes.errors) == (5, {})
    assert outcomes.times[3][0] >= outcomes.times[2][1]


async def test_latency_at_a_rate_counts_from_the_schedule():
    async with connected() as (load, outcomes, reader, writer), load.at_rate(repeat(GET), 1000):
        await reader.readexactly(20 * len(GET))  # sent although none is answered
        resumed_us = monotonic_us()
        writer.write(OK * 20)
        writer.write_eof()
        await load.wait(HANG_S)
    due_us = [due for due, _ in outcomes.times]
    assert [later - earlier for earlier, later in pairwise(due_us)] == [1000] * 19
    assert all(now_us >= resumed_us for _, now_us in outcomes.times)


@pytest.mark.long
async def test_a_silent_server_gets_a_bounded_backlog_and_times_out():
    request = bytes(MAX_UNANSWERED_BYTES // 4 + 1)
    async with (
        connected(timeout_s=0.01) as (load, outcomes, reader, _),
        load.at_rate(repeat(request), 1e9),
    ):
        await reader.readexactly(1)
    assert outcomes.errors.pop(NOT_SENT) > 0
    ((reason, count),) = outcomes.errors.items()
    assert (reason.startswith("no reply from"), count) == (True, 4)


@pytest.mark.parametrize("garbage", [b"HTTP/1.1 400\r\n", OK * 2])
async def test_a_fault_of_the_server_ends_the_connection(garbage):
    async with connected() as (load, outcomes, _, writer), load.at_full_speed(repeat(GET)):
        writer.write(garbage)
        await load.wait(HANG_S)
    assert (load.lost, outcomes.errors.total(), outcomes.times) == (1, 1, [])


async def test_a_refused_connection_says_why():
    with pytest.raises(NoAnswerError, match="refuses a connection: ERR max number of clients"):
        async with connected(greeting=b"-ERR max number of clients reached\r\n"):
            pass
