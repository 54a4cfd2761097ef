"""Clients run on asyncio in virtual time, and live and die as the processes of real nodes do."""

import asyncio
import itertools
import random

import pytest
from tests.testing.classes.runs import Tally, client_of, failure_of, run

from quorate.testing.classes import virtual_loop
from quorate.testing.classes.steps import MistakeError


def test_asyncio_waits_in_virtual_time():
    waits = []

    async def client(node):
        loop, queue = asyncio.get_running_loop(), asyncio.Queue()
        begun = loop.time()
        await asyncio.gather(asyncio.sleep(0.1), node.sleep(0.2))
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.05), asyncio.TaskGroup() as group:
                group.create_task(queue.get())
        waits.append(round(loop.time() - begun, 6))

    assert run(Tally, client).failure is None
    assert min(waits) == 0.25


async def in_thread(_node):
    await asyncio.to_thread(print)


async def in_forgotten_task(_node):
    async def divide():
        return 1 / 0

    asyncio.create_task(divide())  # noqa: RUF006


async def in_callback(node):
    node.on_change(lambda: 1 / 0)
    await node.call(Tally.add, "a")
    await node.sleep(1)


async def in_raises(node):
    with pytest.raises(KeyError):
        await node.call(Tally.add, "a")


async def in_assert(node):
    assert await node.call(Tally.add, "a") < 2


@pytest.mark.long
@pytest.mark.parametrize(
    ("client", "text"),
    [
        (in_thread, "Client in_thread 1 has raised RuntimeError: a simulated client runs in virt"),
        (in_forgotten_task, "A task on node 1 has raised ZeroDivisionError"),
        (in_callback, "A callback has raised ZeroDivisionError"),
        (in_assert, "Client in_assert 1 has raised AssertionError"),
        (in_raises, "Client in_raises 1 has raised Failed: DID NOT RAISE"),
        (lambda _node: None, "Client lambda 1 has raised TypeError: a client is an `async def"),
    ],
)
def test_error_in_a_client_fails_the_run(client, text):
    assert failure_of(Tally, client).startswith(text)


def test_client_that_lets_no_time_pass_fails_the_run(monkeypatch):
    async def poller(node):
        while not node.is_leader:  # noqa: ASYNC110
            await asyncio.sleep(0)

    monkeypatch.setattr(virtual_loop, "MAX_CALLBACKS_AT_ONCE", 100)
    assert "no virtual time passes" in failure_of(Tally, poller)


def test_client_dies_with_its_node_and_runs_no_finally():
    events = []

    async def client(_node):
        events.append("begins")
        try:
            await asyncio.Event().wait()
        finally:
            events.append("ends")

    for seed in itertools.count(1):
        events.clear()
        if (starts := run(Tally, client, seed=seed).happened["started"]) > 1:
            break
    assert events == ["begins"] * starts + ["ends"] * starts  # only after the run


def test_client_that_is_stuck_is_found():
    async def client(node):
        if await node.call(Tally.add, "a") > 1:
            await node.wait_until(Tally.count, "never")

    line = client.__code__.co_firstlineno + 2
    assert f"client 1 still runs at test_clients.py:{line}" in failure_of(Tally, client)


def test_endless_client_goes_on_until_the_final_check_holds():
    async def worker(node):
        while True:
            await node.call(Tally.add, "a")
            await node.sleep(1)

    def final(tally):
        assert tally.count("a") >= 8, "too few"

    assert run(Tally, worker, final=final, settle_seconds=10).failure is None
    assert "final check does not hold:\nAssertionError: too few" in failure_of(
        Tally, worker, final=final, settle_seconds=1
    )


@pytest.mark.long
def test_one_seed_gives_one_run_and_leaves_the_module_random_alone():
    async def client(node):
        await node.call(Tally.add, f"{random.randrange(99)} {node.random.randrange(99)}")

    state = random.getstate()
    first, second = (run(Tally, client, client).recorder.recording() for _ in range(2))
    assert first == second
    assert random.getstate() == state


def test_history_with_a_doubled_or_a_lost_command_is_refused():
    calls = run(Tally, client_of(Tally)).calls
    first = next(call for call in calls.commands if call.outcome == "acknowledged")
    value = calls.value
    for calls.value, text in [
        (value + first.element, "is 2 times in"),
        (value.replace(first.element, b"", 1), "was acknowledged and is not in"),
    ]:
        with pytest.raises(MistakeError, match=rf"add\('a'\) by adder 1\n.*{text}"):
            calls.check()
