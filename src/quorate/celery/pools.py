"""Corrects the pools that run tasks in the main process: threads, solo, gevent and eventlet.

With any broker, these pools break three rules that the prefork pool keeps:

- A task that was cut short is not acknowledged. Celery takes a killed greenlet for a success.
- A task that has ended is settled. Otherwise it would keep its lease and its prefetch slot.
- A stopping worker starts no task. It might return that task to its queue while it runs.
"""

# The pools have no types.
# ruff: noqa: ANN401

import sys
import threading
import time
from typing import Any, NoReturn

from billiard.einfo import ExceptionInfo
from celery import signals
from celery.concurrency import solo, thread
from celery.exceptions import WorkerTerminate
from celery.worker import state as worker_state
from celery.worker.request import Request

from quorate.celery.deliveries import Deliveries
from quorate.celery.unacked import log

ABORT_PAUSE_S = 1.0
"""Keeps a task that is always aborted from running in a tight loop."""


class _Run:
    """Stands between a pool and one request. The pool calls these methods in order."""

    def __init__(self, pool: Any, request: Any, trace: Any) -> None:
        self._pool, self._request, self._trace = pool, request, trace
        self._is_accepted = self._has_outcome = False

    def accept(self, *arguments: Any) -> None:
        try:
            worker_state.maybe_shutdown()
        except SystemExit:
            return
        if self._pool.active:
            self._is_accepted = True
            self._request.on_accepted(*arguments)

    def execute(self, *arguments: Any, **options: Any) -> Any:
        if not self._is_accepted:
            return None
        try:
            outcome = self._trace(*arguments, **options)
        except Exception:  # noqa: BLE001 - for example, the backend cannot even store a failure
            log.exception("task %s has failed outside its body", self._request.id)
            outcome = (True, ExceptionInfo(), None)
        self._has_outcome = True
        return outcome

    def settle(self, outcome: Any) -> None:
        """Ignores a skipped task, which returns to its queue when the channel closes."""
        if self._has_outcome:
            self._request.on_success(outcome)  # it also handles failures
        elif isinstance(outcome, ExceptionInfo):  # for example, `asyncio.CancelledError`
            self._requeue(outcome.traceback)
        elif self._is_accepted:  # Celery may be waiting for this greenlet to exit
            threading.Thread(target=self._requeue, args=["GreenletExit"], daemon=True).start()

    def _requeue(self, reason: str) -> None:
        """Returns an aborted task, unless Celery itself has revoked or cancelled it."""
        time.sleep(ABORT_PAUSE_S)
        if self._request in worker_state.active_requests:
            log.error("task %s was aborted: %s", self._request.id, reason)
            worker_state.task_ready(self._request)
            self._request.reject(requeue=True)


def _terminate_worker(*_: object) -> NoReturn:
    """Ends a solo worker's task, within which the signal handler of a cold shutdown runs.

    Celery raises `NotImplementedError`, which would count as the task's own failure.
    """
    raise WorkerTerminate(1)


def _correct_pool(sender: Any, **_: object) -> None:
    pool, celery_apply = sender.pool, sender.pool.on_apply

    def apply(target: Any, *arguments: Any, **options: Any) -> Any:
        request = getattr(options.get("accept_callback"), "__self__", None)
        if not isinstance(request, Request):  # an extension is using the pool
            return celery_apply(target, *arguments, **options)
        run = _Run(pool, request, target)
        options |= {"accept_callback": run.accept, "callback": run.settle}
        return celery_apply(run.execute, *arguments, **options)

    if pool.is_green or isinstance(pool, solo.TaskPool | thread.TaskPool):
        pool.on_apply = apply
    if isinstance(pool, solo.TaskPool):
        pool.terminate_job = _terminate_worker


def _release_aborted_task(task_id: str, **_: object) -> None:
    """Lets the lease expire after a `BaseException`, in case nothing settles the task.

    `_Run` requeues most such tasks. But Celery reports no outcome for `WorkerShutdown` in the
    threads pool, and Celery 5.6 may leave a task unsettled after a gevent time limit.
    """
    if isinstance(sys.exception(), Exception | None):
        return
    if (request := worker_state.requests.get(task_id)) is not None:
        message = request.message
        if isinstance(deliveries := getattr(message.channel, "qos", None), Deliveries):
            deliveries.start_keeper().release(message.delivery_tag)


signals.worker_ready.connect(_correct_pool)
signals.task_postrun.connect(_release_aborted_task)
