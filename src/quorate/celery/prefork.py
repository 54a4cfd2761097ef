"""Keeps a warm shutdown of Celery's prefork pool from running a task twice.

At the end of a shutdown, a worker returns every unacknowledged task to its queue. In two races,
Celery 5.7 gets there without having acknowledged a task that has finished. Both races are in the
pool, so they occur with any broker.
"""

# The pool has no types, and no public way to list its tasks.
# ruff: noqa: ANN401, SLF001

import threading
from typing import Any

from celery import signals
from celery.concurrency.asynpool import AsynPool

_SHUTDOWN_THREAD = "prefork-timer-shutdown"
"""Celery's name for the thread that acknowledges tasks while the worker waits for its children."""


def wait_for_acknowledgements() -> None:
    """Waits until a stopped pool has sent its acknowledgements.

    Celery waits for only a second, which is less than a failover can take.
    """
    for thread in threading.enumerate():
        if thread.name == _SHUTDOWN_THREAD:
            thread.join()


def _keep_tasks_of_children(sender: Any, **_: object) -> None:
    """Makes a closing pool wait for the result of every task that it has sent to a child.

    Celery's `flush` forgets a task unless the child has already confirmed it. But the child still
    runs that task, and then waits for 30 s because nobody reads the result.
    """
    pool = sender.pool
    if not isinstance(pool._pool, AsynPool):
        return
    celery_flush, tasks = pool.flush, pool._pool._cache

    def flush() -> None:
        sent = {number: task for number, task in tasks.items() if task._write_to is not None}
        celery_flush()
        if not pool.active:  # otherwise, only the consumer is restarting
            tasks.update(sent)

    pool.flush = flush


signals.worker_ready.connect(_keep_tasks_of_children)
