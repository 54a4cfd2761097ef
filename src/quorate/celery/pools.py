"""Ensures that every task that has ended is settled: acknowledged, or returned to its queue.

Celery acknowledges a task after other steps, such as a write to the result backend. If one of them
raises an exception, the task keeps its prefetch slot and its lease for as long as the worker lives.
So `_settle` follows each step that can be a task's last: the check for revocation, a failed attempt
to submit the task to the pool, and the pool's final callback. It acts only if Celery has not:

- A task with an outcome is acknowledged. It has returned, failed, expired or been revoked.
- Any other task was cut short, and returns to its queue after a pause.

An exception anywhere else reaches the worker's main loop. The worker then closes its channel, which
returns all its tasks.

These corrections use only Celery's own way to settle a task, so they work with any broker.

A worker that was frozen may hold tasks that have been redelivered. So it checks each task at the
last moment: when a local pool starts it, or before the prefork pool sends it to a child. A task
without `acks_late` is also marked as started before it runs (see `lost`).
"""

# Celery's requests and pools have no types.
# ruff: noqa: ANN401

import threading
import weakref
from collections.abc import Callable
from contextvars import ContextVar
from functools import partial
from itertools import groupby
from typing import Any, NoReturn

from billiard.einfo import ExceptionInfo
from billiard.pool import ApplyResult
from celery import Task, signals
from celery.concurrency import prefork, solo, thread
from celery.exceptions import (
    Ignore,
    Reject,
    Retry,
    TaskRevokedError,
    WorkerShutdown,
    WorkerTerminate,
)
from celery.worker import state as worker_state
from celery.worker.consumer import Consumer
from celery.worker.request import Request

from quorate.celery.deliveries import Stage, deliveries_of
from quorate.celery.lost import Verdict, judge, report_invalid, report_lost
from quorate.celery.shared import log
from quorate.celery.strategies import watch_job, watch_strategy

RETURN_PAUSE_S = 1.0
"""Keeps a task that is always cut short from running in a tight loop."""

_corrected_pools = weakref.WeakSet[Any]()
_on_way_to_pool = ContextVar[Any]("on_way_to_pool", default=None)
"""The request that is being submitted. Once the pool has it, only its callbacks settle it."""
_celery_revoked = Request.revoked
_celery_update_strategies = Consumer.update_strategies
_celery_success: Any = getattr(Request, "_success_was_stored", lambda _: False)  # since 5.7


def _settle(request: Any, *, has_outcome: bool) -> None:
    """Does what Celery has left undone for a task that is not running and will not start."""
    if request in worker_state.reserved_requests or request in worker_state.active_requests:
        worker_state.task_ready(request)
    if has_outcome:
        request.acknowledge()  # it does nothing if the task is settled
    elif not request.acknowledged:
        timer = threading.Timer(RETURN_PAUSE_S, _return_to_queue, [request])
        timer.daemon = True
        timer.start()


def _return_to_queue(request: Any) -> None:
    """Returns a task that was cut short, unless Celery itself has stopped the task."""
    if request.id in worker_state.revoked:
        request.acknowledge()
    # Celery cancels tasks when it closes their channel, which returns them.
    elif not (request.acknowledged or request._already_cancelled):  # noqa: SLF001
        log.error("task %s has ended without an outcome, and returns to its queue", request.id)
        request.reject(requeue=True)


def _finish(request: Any, *, is_cut_short: bool = False, may_wait: bool = True) -> None:
    """Ends a run. Without `acks_late`, a task that was cut short counts as lost (see `lost`)."""
    is_cut_short |= request._already_cancelled  # noqa: SLF001 - by a cold shutdown
    if deliveries := deliveries_of(request.message):
        is_lost = is_cut_short and request.id not in worker_state.revoked
        deliveries.finish(request.message.delivery_tag, is_lost=is_lost, may_wait=may_wait)


def _start(request: Any, *, is_unsent: Callable[[], bool]) -> bool:
    """Returns whether a task may start, and otherwise drops it."""
    if (deliveries := deliveries_of(request.message)) and deliveries.start({request: is_unsent}):
        _drop(request)
        return False
    return True


def _is_redelivered(request: Any) -> bool:
    deliveries = deliveries_of(request.message)
    return deliveries is not None and deliveries.is_redelivered(request.message)


def _drop(request: Any) -> None:
    log.warning("skipping task %s: it was redelivered while its lease was overdue", request.id)
    worker_state.task_ready(request)
    request.reject(requeue=False)


def _call(request: Any, handler: Callable[..., object], *arguments: Any) -> bool:
    """Returns whether a handler of Celery's succeeds. A pool would hide its exception, or stop."""
    try:
        handler(*arguments)
    except Exception:  # noqa: BLE001 - it runs the result backend and the application's hooks
        log.exception("Celery has failed to handle task %s", request.id)
        return False
    return True


# ------------------------------------------------------------------ before the pool


def _revoked(request: Any) -> Any:
    """Replaces `Request.revoked`. Celery skips the task if the result is true."""
    deliveries = deliveries_of(request.message)
    is_lost = deliveries and deliveries.stage_of(request.message.delivery_tag) is Stage.LOST
    if is_lost and request.id not in worker_state.revoked:
        return False  # it has started, so it fails as lost even if it has expired since then
    try:
        return _celery_revoked(request)
    except Exception:  # noqa: BLE001 - it writes to the result backend
        log.exception("Celery has failed to discard task %s", request.id)
        _settle(request, has_outcome=request.id in worker_state.revoked)
        return True


def _skip(worker: Any, request: Any, *_: object) -> None:
    """Frees a task's place in the pool. `TaskRevokedError` would recurse for each skipped task."""
    worker_state.task_ready(request)
    if worker.hub is not None:
        worker.hub.call_soon(worker.controller.semaphore.release)


def _submit(request: Any, execute: Any, *arguments: Any, **options: Any) -> Any:
    """Replaces `execute_using_pool`, which may run in a timer that only logs exceptions."""
    vars(request).pop("execute_using_pool", None)  # the cycle would keep a large task in memory
    token = _on_way_to_pool.set(request)
    try:
        return execute(*arguments, **options)
    except TaskRevokedError:
        raise
    except Exception as error:
        if _on_way_to_pool.get() is None:
            raise
        log.exception("cannot start task %s", request.id)
        _settle(request, has_outcome=False)
        raise TaskRevokedError(request.id) from error  # Celery then frees its place in the pool
    finally:
        _on_way_to_pool.reset(token)


# ------------------------------------------------------------------ in the pool


def _success_was_stored(request: Any) -> Any:
    """Replaces Celery's check after a child's death, which believes any success with this id."""
    if (stored := _celery_success(request)) and (deliveries := deliveries_of(request.message)):
        if (verdict := judge(request, stored)) is Verdict.LOST:
            return False
        if verdict is Verdict.UNKNOWN:
            deliveries.keep_dead_letter(request.message.delivery_tag)
    return stored


class _Run:
    """Receives a pool's callbacks for one request, and passes them on to Celery's handlers."""

    def __init__(self, request: Any, handlers: dict[str, Any]) -> None:
        self._request, self._handlers = request, handlers

    def on_outcome(self, outcome: Any) -> None:
        """The task has returned or raised an exception."""
        try:
            _call(self._request, self._handlers["callback"], outcome)
        finally:
            _settle(self._request, has_outcome=True)
            error = outcome[1].exception if outcome[0] else None
            error = getattr(error, "exc", error)  # billiard wraps it
            # After a crash, the state of a retry or a replacement would hide this run's end.
            may_wait = not isinstance(error, Retry | Ignore)
            is_cut_short = isinstance(error, Reject) and bool(error.requeue)
            _finish(self._request, is_cut_short=is_cut_short, may_wait=may_wait)

    def on_error(self, error: Any) -> None:
        """The child process was lost or killed, or something has failed outside the task."""
        is_reported = False
        try:
            is_reported = _call(self._request, self._handlers["error_callback"], error)
        finally:
            _settle(self._request, has_outcome=False)
            _finish(self._request, is_cut_short=not is_reported)


class _LocalRun(_Run):
    """A run in the main process: in the threads, solo, gevent or eventlet pool.

    These pools report no errors, and take a killed greenlet for a success. They also start tasks
    in a stopping worker, which might return those tasks to their queues while they run.
    """

    def __init__(self, request: Any, handlers: dict[str, Any], pool: Any) -> None:
        super().__init__(request, handlers)
        self._pool = pool
        self._is_running = False

    def on_start(self, *arguments: Any) -> None:
        """Skips the task in a stopping worker. The closing channel will return it."""
        try:
            worker_state.maybe_shutdown()
        except SystemExit:
            return
        if self._pool.active and _start(self._request, is_unsent=lambda: False):
            self._is_running = True
            _call(self._request, self._handlers["accept_callback"], *arguments)

    def execute(self, trace: Any, *arguments: Any, **options: Any) -> None:
        if not self._is_running:
            return
        try:
            outcome = trace(*arguments, **options)
        except WorkerShutdown, WorkerTerminate:  # the pool makes no further call
            self.on_exit()
            raise
        except Exception:  # noqa: BLE001 - for example, the backend cannot even store a failure
            self._is_running = False
            self.on_error(ExceptionInfo())
        else:
            self._is_running = False
            self.on_outcome(outcome)

    def on_exit(self, _: object = None) -> None:
        """Notices a task that has ended with a `BaseException`, such as `GreenletExit`."""
        if self._is_running:
            _settle(self._request, has_outcome=False)
            _finish(self._request, is_cut_short=True)

    def on_timeout(self, *arguments: Any) -> None:
        """The gevent pool has stopped the task at its time limit, and will not call `on_exit`."""
        task = self._request.task
        is_final = getattr(task, "acks_on_timeout", task.acks_on_failure_or_timeout)  # since 5.7
        try:
            _call(self._request, self._handlers["timeout_callback"], *arguments)
        finally:
            _settle(self._request, has_outcome=is_final)
            _finish(self._request)


class _UnsentJobs:
    """Holds the prefork pool's new jobs until the next poll, so that one write marks them all."""

    def __init__(self, worker: Any) -> None:
        self._worker, self._children = worker, worker.pool._pool  # noqa: SLF001
        self._held: list[tuple[Any, Callable[[], bool]]] = []

    def hold(self, job: Any, request: Any, is_unsent: Callable[[], bool]) -> None:
        job.request = request
        self._children.outbound_buffer.remove(job)
        self._held.append((job, is_unsent))
        self._worker.hub.on_tick.add(self._before_poll)

    def _before_poll(self) -> None:
        unsent = self._children.outbound_buffer  # a job waits there while a child restarts
        for job in [job for job in unsent if hasattr(job, "request")]:
            if _is_redelivered(job.request):
                unsent.remove(job)
                self._drop(job)
        while self._held:
            self._release()
            self._children.on_poll_start()  # the loop may have called it already

    def _release(self) -> None:
        known = self._children._cache.values()  # noqa: SLF001 - a restart discards unsent jobs
        held, self._held = [each for each in self._held if each[0] in known], []
        for deliveries, group in groupby(held, lambda each: deliveries_of(each[0].request.message)):
            jobs = dict(group)
            starts = {job.request: is_unsent for job, is_unsent in jobs.items()}
            refused = deliveries.start(starts) if deliveries else []
            for job in jobs:
                if job.request in refused:
                    self._drop(job)
                else:
                    self._children.outbound_buffer.append(job)

    def _drop(self, job: Any) -> None:
        _drop(job.request)
        job.discard()
        self._worker.controller.semaphore.release()  # this may add the next job


def _correct_pool(worker: Any) -> None:
    if (pool := worker.pool) in _corrected_pools:
        return
    _corrected_pools.add(pool)
    celery_apply = pool.on_apply
    unsent = _UnsentJobs(worker) if worker.hub and isinstance(pool, prefork.TaskPool) else None
    is_local = pool.is_green or isinstance(pool, solo.TaskPool | thread.TaskPool)

    def apply(target: Any, *arguments: Any, **options: Any) -> Any:
        if (request := _on_way_to_pool.get()) is None:  # an extension is using the pool
            job_arguments = arguments[0] if arguments else ()
            return celery_apply(target, *arguments, **watch_job(job_arguments, options))
        handlers, result = options.copy(), None

        def is_unsent() -> bool:  # a child starts its task before this process learns of that
            return result is None or (worker.hub is not None and result._write_to is None)  # noqa: SLF001

        if is_local:
            _on_way_to_pool.set(None)  # the task may run even if the pool raises an exception
            local = _LocalRun(request, handlers, pool)
            target = partial(local.execute, target)
            options["accept_callback"], options["callback"] = local.on_start, local.on_exit
            options["timeout_callback"] = local.on_timeout
        elif isinstance(pool, prefork.TaskPool):  # it reports a time limit as an error too
            if not (unsent or _start(request, is_unsent=is_unsent)):
                _skip(worker, request)
                return None
            run = _Run(request, handlers)
            options["callback"], options["error_callback"] = run.on_outcome, run.on_error
        result = celery_apply(target, *arguments, **options)
        _on_way_to_pool.set(None)
        if unsent and isinstance(result, ApplyResult):
            unsent.hold(result, request, is_unsent)  # a child would not wait for the mark
        return result

    pool.on_apply = apply
    if isinstance(pool, solo.TaskPool):
        pool.terminate_job = _terminate_worker


def _terminate_worker(*_: object) -> NoReturn:
    """Ends a solo worker's task, within which the signal handler of a cold shutdown runs.

    Celery raises `NotImplementedError`, which would count as the task's own failure.
    """
    raise WorkerTerminate(1)


def _update_strategies(worker: Any) -> None:
    _celery_update_strategies(worker)
    for task in worker.app.tasks.values():
        if task.Strategy != Task.Strategy:
            _correct_pool(worker)  # the strategy may not announce its requests
            watch_strategy(task, worker)


def _watch_request(sender: Any, request: Any, **_: object) -> None:
    _correct_pool(sender)
    if not isinstance(request, Request):  # a custom strategy may announce something else
        return
    deliveries, tag = deliveries_of(request.message), request.message.delivery_tag
    if deliveries and deliveries.stage_of(tag) is Stage.LOST:
        request.execute_using_pool = partial(_skip, sender, request)
        if not report_lost(request):
            deliveries.dismiss_loss(tag)
        request.acknowledge()
    else:
        request.execute_using_pool = partial(_submit, request, request.execute_using_pool)


def _fail_rejected(sender: Any, message: Any, exc: Exception | None, **_: object) -> None:
    """Celery only logs an invalid task, such as one whose serializer the worker does not accept."""
    if exc and deliveries_of(message):
        reply_to = message.properties.get("reply_to")
        report_invalid(sender.app, message.headers.get("id"), type(exc).__name__, reply_to)


Consumer.update_strategies = _update_strategies
Request.revoked = _revoked
Request._success_was_stored = _success_was_stored  # noqa: SLF001
signals.task_rejected.connect(_fail_rejected)
signals.task_received.connect(_watch_request)
