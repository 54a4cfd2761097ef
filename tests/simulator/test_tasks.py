"""Coroutines on a scheduler, in virtual and in real time."""

import pytest

from quorate.simulator.machines.scheduler import RealTime, Scheduler, VirtualTime
from quorate.simulator.machines.tasks import Future, Tasks
from quorate.simulator.violations import LivenessError


@pytest.fixture(params=[VirtualTime, RealTime])
def tasks(request):
    return Tasks(Scheduler(request.param()))


def test_sleep_takes_its_time(tasks):
    async def main():
        before = tasks.now
        await tasks.sleep(3_000)
        return tasks.now - before

    assert tasks.run(main()) >= 3_000


def test_idle_action_waits_for_chains_of_actions_but_not_for_timers():
    scheduler, done = Scheduler(), []
    scheduler.after(1, lambda: done.append("timer"))
    scheduler.when_idle(lambda: scheduler.after(0, lambda: done.append("added when idle")))
    scheduler.when_idle(lambda: done.append("idle"))
    scheduler.after(0, lambda: scheduler.after(0, lambda: done.append("end of chain")))
    scheduler.run_until(0, lambda: None)
    assert done == ["end of chain", "added when idle", "idle"]


def test_virtual_time_jumps():
    tasks = Tasks(Scheduler())

    async def main():
        await tasks.sleep(3_600_000_000)

    tasks.run(main())
    assert tasks.now == 3_600_000_000


def test_sleepers_wake_in_order_of_time(tasks):
    woken = []

    async def sleeper(duration_us):
        await tasks.sleep(duration_us)
        woken.append(duration_us)

    async def main():
        for task in [tasks.spawn(sleeper(us)) for us in (3_000, 1_000, 2_000)]:
            await task

    tasks.run(main())
    assert woken == [1_000, 2_000, 3_000]


def test_waiters_wake_in_order(
    tasks,
):
    order = []
    gate = Future()

    async def waiter(number):
        assert await gate == "open"
        order.append(number)

    async def main():
        waiting = [tasks.spawn(waiter(number)) for number in range(5)]
        await tasks.sleep(10)
        gate.set("open")
        assert order == []
        for task in waiting:
            await task

    tasks.run(main())
    assert order == [0, 1, 2, 3, 4]


def test_task_can_be_awaited_twice(tasks):
    async def answer():
        await tasks.sleep(10)
        return 42

    async def await_task(task):
        return await task

    async def main():
        task = tasks.spawn(answer())
        others = [tasks.spawn(await_task(task)) for _ in range(2)]
        return [await task, await task, *[await other for other in others]]

    assert tasks.run(main()) == [42, 42, 42, 42]


async def fails():
    raise ValueError("planted")


def test_exception_reaches_the_awaiter(tasks):
    async def main():
        with pytest.raises(ValueError, match="planted"):
            await tasks.spawn(fails())
        return "went on"

    assert tasks.run(main()) == "went on"


def test_unawaited_exception_ends_the_run(tasks):
    async def main():
        tasks.spawn(fails())
        await tasks.sleep(1_000_000_000)

    with pytest.raises(ValueError, match="planted"):
        tasks.run(main())


def test_deadlock_is_an_error(tasks):
    async def main():
        await Future[None]()

    with pytest.raises(LivenessError, match="deadlock"):
        tasks.run(main())


@pytest.mark.long
def test_endless_loop_is_an_error():
    tasks = Tasks(Scheduler())

    async def main():
        while True:
            gate = Future()
            tasks.scheduler.after(0, lambda gate=gate: gate.set(None))
            await gate

    with pytest.raises(LivenessError, match="at 0 us"):
        tasks.run(main())


def test_cancelled_tasks_clean_up(tasks):
    events = []

    async def sleeper():
        try:
            await tasks.sleep(10)
            events.append("went on")
        finally:
            events.append("cleaned up")

    async def main():
        tasks.spawn(sleeper())
        await tasks.sleep(1)

    tasks.run(main())
    tasks.cancel_all()
    assert events == ["cleaned up"]


def test_real_time_counts_the_end_of_a_sleep():
    """The clock once lost what each sleep took beyond its due time: a second in a lab test."""
    source = RealTime()
    due = source.wait_until(0) + 5_000
    assert source.wait_until(due) > due


def test_real_time_waits():
    source = RealTime()
    begun = source.wait_until(0)
    assert source.wait_until(begun + 2_000) >= begun + 2_000
