"""Work that a thread does for the event loop."""

import asyncio
import threading
from functools import partial

from quorate.server.disk.disk_thread import DiskThread
from quorate.storage.errors import DiskFailedError, StorageError


def new_thread(failures):
    return DiskThread(asyncio.get_running_loop(), "work", on_failure=failures.append)


async def test_results_come_in_order_on_the_loop():
    results: asyncio.Queue[tuple[int, bool]] = asyncio.Queue()
    threads: set[threading.Thread] = set()

    def work(number):
        threads.add(threading.current_thread())
        return number

    def take(number):
        results.put_nowait((number, threading.current_thread() is threading.main_thread()))

    thread = new_thread([])
    for number in range(100):
        thread.do(partial(work, number), take)
    assert [await results.get() for _ in range(100)] == [(n, True) for n in range(100)]
    assert len(threads) == 1
    assert threading.main_thread() not in threads
    thread.close()


async def test_storage_errors_are_reported():
    failures: list[StorageError] = []
    results: asyncio.Queue[str] = asyncio.Queue()
    error = DiskFailedError("file", "sync", "I/O error")

    def fail():
        raise error

    thread = new_thread(failures)
    thread.do(fail, results.put_nowait)
    thread.do(lambda: "later", results.put_nowait)
    assert await results.get() == "later"
    assert failures == [error]
    thread.close()


async def test_other_errors_reach_the_event_loop():
    caught: asyncio.Queue[BaseException] = asyncio.Queue()
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(lambda _, context: caught.put_nowait(context["exception"]))
    thread = new_thread([])
    bug = AssertionError("ours")

    def fail():
        raise bug

    thread.do(fail, lambda _: None)
    assert await caught.get() is bug
    thread.close()


async def test_closing_waits_and_drops_results():
    done: list[str] = []
    told: list[str] = []
    may_go_on = threading.Event()

    def work():
        may_go_on.wait()
        done.append("work")
        return "result"

    thread = new_thread([])
    thread.do(work, told.append)
    threading.Timer(0.05, may_go_on.set).start()
    thread.close()
    assert done == ["work"]
    for _ in range(3):  # a report would come with the next turns
        await asyncio.sleep(0)
    assert told == []
