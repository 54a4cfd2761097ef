"""A process pool that spreads test runs over all CPU cores.

The workers share no state with the parent process, and exit when the parent does.
"""

import contextlib
import multiprocessing
import os
import signal
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from multiprocessing.connection import Connection
from multiprocessing.connection import wait as wait_for_connections


def run_on_all_cores[Task, Result](
    tasks: Sequence[Task], work: Callable[[Task], Result]
) -> Iterator[tuple[Task, Result]]:
    """Starts `work` on the items in order, and yields (item, result) in order of completion."""
    cores = max(1, min(len(tasks), os.cpu_count() or 1))
    with processes(cores, prepare_worker) as executor:
        yield from _in_order_of_completion(executor, tasks, work, at_once=4 * cores)


@contextlib.contextmanager
def processes(count: int, prepare: Callable[[Connection], None]) -> Iterator[ProcessPoolExecutor]:
    """Starts worker processes that share nothing with the parent except a pipe.

    If an exception leaves the context, the workers exit immediately.
    """
    context = multiprocessing.get_context("spawn")
    lifeline, held = context.Pipe(duplex=False)
    with (
        lifeline,
        held,
        ProcessPoolExecutor(
            count, mp_context=context, initializer=prepare, initargs=(lifeline,)
        ) as executor,
    ):
        try:
            yield executor
        except BaseException:
            held.close()
            executor.shutdown(cancel_futures=True)
            raise


def prepare_worker(lifeline: Connection) -> None:
    """Makes a worker process ignore Ctrl-C, and exit when its parent does.

    Args:
        lifeline: a pipe from the parent. The worker exits as soon as the other end is closed.
    """
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    threading.Thread(target=_end_with, args=(lifeline,), daemon=True).start()


def _end_with(lifeline: Connection) -> None:
    wait_for_connections([lifeline])
    os._exit(1)


def _in_order_of_completion[Task, Result](
    executor: ProcessPoolExecutor,
    tasks: Sequence[Task],
    work: Callable[[Task], Result],
    *,
    at_once: int,
) -> Iterator[tuple[Task, Result]]:
    waiting = iter(tasks)
    running: dict[Future[Result], Task] = {}
    while True:
        while len(running) < at_once and (task := next(waiting, None)) is not None:
            running[executor.submit(work, task)] = task
        if not running:
            return
        done, _ = wait(running, return_when=FIRST_COMPLETED)
        for future in sorted(done, key=list(running).index):
            yield running.pop(future), future.result()
