"""Keeps a warm shutdown of Celery's prefork pool from hanging, or from running a task twice.

At the end of a shutdown, a worker returns every unacknowledged task to its queue. So it must first
have acknowledged every task that it has run. The pool does not ensure this, with any broker.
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


def _finish_sent_tasks_at_shutdown(sender: Any, **_: object) -> None:
    """Makes a closing pool finish every task that it has begun to send to a child.

    Celery's `flush` abandons such a task unless the child has already reported its start. A child
    with the whole task still runs it, and then waits for 30 s because nobody reads the result. A
    child with only a part of a large task waits forever.
    """
    pool, children, celery_flush = sender.pool, sender.pool._pool, sender.pool.flush
    if not isinstance(children, AsynPool):
        return

    def flush() -> None:
        if pool.active:  # only the consumer is restarting
            celery_flush()
            return
        sent = {key: task for key, task in children._cache.items() if task._write_to is not None}
        for task in sent.values():
            if (writer := task._writer()) in children._active_writers:
                children._flush_writer(task._write_to, writer)
        celery_flush()
        children._cache.update(sent)

    pool.flush = flush


signals.worker_ready.connect(_finish_sent_tasks_at_shutdown)
