"""Reports a task that has lost its worker, and that must not start again.

Celery promises that a task without `acks_late` starts at most once, so it acknowledges the task at
its start. After a crash, nothing would be left of it. Instead:

1. Before the task starts, its worker reroutes the record in `unacked` to the *lost queue* that
   belongs to the task's queue. If the record is gone, the task was redelivered, and is skipped.
2. The record keeps its lease while the task runs, and is then removed like a late acknowledgement.
3. If the lease expires, any consumer redelivers the message as usual, even one with Celery's own
   transport. So the message ends up in the lost queue.
4. Only workers with this transport read a lost queue, and only if they consume the task's queue, so
   that they know the task and its result backend. They store a failure instead of running the task,
   and move the message to a dead-letter list.
"""

# Celery's requests have no types.
# ruff: noqa: ANN401

from typing import Any

from billiard.einfo import ExceptionInfo
from celery import signals, states
from celery.backends.base import DisabledBackend
from celery.exceptions import InvalidTaskError, WorkerLostError

from quorate.celery.shared import log


def report_lost(request: Any) -> bool:
    """Fails a task as Celery does for a dead child. Returns False if the task had ended in time."""
    try:
        if _has_ended(request):
            return False
        _fail(request)
    except Exception:  # noqa: BLE001 - it runs the result backend and the application's hooks
        log.exception("cannot report the loss of task %s", request.id)
    return True


def report_invalid(app: Any, task_id: str | None, reason: str) -> None:
    """Fails a task whose message no worker can use. Its chain is in the unreadable body."""
    if task_id:
        try:
            app.backend.mark_as_failure(task_id, InvalidTaskError(f"invalid message: {reason}"))
        except Exception:  # noqa: BLE001 - it runs the result backend
            log.exception("cannot store the failure of task %s", task_id)


def _has_ended(request: Any) -> bool:
    backend = request.task.backend
    if isinstance(backend, DisabledBackend):
        return False
    stored = backend.get_task_meta(request.id, cache=False)
    if stored["status"] == states.RETRY:
        # An earlier run may have stored this state. So does a cold shutdown, without a traceback.
        return not request.request_dict.get("retries") and bool(stored.get("traceback"))
    # A worker may have crashed during this report, or an operator may have requeued the task.
    was_lost = isinstance(stored.get("result"), WorkerLostError)
    return stored["status"] in states.READY_STATES and not was_lost


def _fail(request: Any) -> None:
    """`Request.on_failure` would run the task again if its options have changed since its start."""
    task, error = request.task, WorkerLostError("The worker was lost while it ran the task.")
    context = request._context  # noqa: SLF001
    try:
        raise error  # the handlers expect a traceback
    except WorkerLostError:
        info = ExceptionInfo()
    task.backend.mark_as_failure(
        request.id, error, request=context, store_result=request.store_errors
    )
    call = {"task_id": request.id, "args": request.args, "kwargs": request.kwargs}
    signals.task_failure.send(task, exception=error, traceback=info.traceback, einfo=info, **call)
    request.send_event("task-failed", exception=repr(error), traceback=info.traceback)
