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

The task may have ended just before the crash. But a stored result proves that only if it names this
run, as those of `backend` do, because an id may be used again. A date would prove nothing: clocks
differ, and two runs may overlap. If a result may belong to this run, only the dead letter is kept.
"""

# Celery's requests have no types.
# ruff: noqa: ANN401

from collections.abc import Callable
from enum import Enum, auto
from typing import Any

from billiard.einfo import ExceptionInfo
from celery import signals, states
from celery.app.task import Context
from celery.backends.base import DisabledBackend
from celery.exceptions import InvalidTaskError, WorkerLostError

from quorate.celery.shared import RUN_FIELD, SENDERS_TAG, log


class Verdict(Enum):
    ENDED = auto()
    LOST = auto()
    UNKNOWN = auto()


def judge(request: Any, stored: dict[str, Any]) -> Verdict:
    """Decides what the stored state of a task's id says about this run."""
    # A cold shutdown stores `RETRY` too, without a traceback.
    is_retry = stored["status"] == states.RETRY and stored.get("traceback")
    # A worker may have crashed during this report, or an operator may have requeued the task.
    was_lost = isinstance(stored.get("result"), WorkerLostError)
    if was_lost or not (is_retry or stored["status"] in states.READY_STATES):
        return Verdict.LOST
    own_retries = request.request_dict.get("retries") or 0
    if RUN_FIELD not in stored:  # a retry nearly always finds the state of its previous run
        return Verdict.LOST if is_retry and own_retries else Verdict.UNKNOWN
    tag, retries = stored[RUN_FIELD]
    if tag == request.message.properties.get(SENDERS_TAG):
        return Verdict.ENDED
    may_be_successor = retries > own_retries or stored.get("parent_id") == request.id
    return Verdict.UNKNOWN if may_be_successor else Verdict.LOST  # a retry or a replacement


def report_lost(request: Any) -> bool:
    """Fails a task as Celery does for a dead child. Returns False if the task had ended in time."""
    backend, verdict = request.task.backend, None
    if not isinstance(backend, DisabledBackend):
        verdict = _try(
            request.id, lambda: judge(request, backend.get_task_meta(request.id, cache=False))
        )
    if verdict is Verdict.UNKNOWN:
        log.error("task %s has lost its worker, and its result may be another run's", request.id)
    elif verdict is not Verdict.ENDED:
        _fail(request)
    return verdict is not Verdict.ENDED


def report_invalid(app: Any, task_id: str | None, reason: str, reply_to: str | None = None) -> None:
    """Fails a task whose message no worker can use. Its chain is in the unreadable body."""
    if task_id:
        error = InvalidTaskError(f"invalid message: {reason}")
        request = Context(id=task_id, reply_to=reply_to)  # for the RPC backend
        _try(task_id, lambda: app.backend.mark_as_failure(task_id, error, request=request))


def _try[T](task_id: str, step: Callable[[], T]) -> T | None:
    """Runs one step of a report. The other steps must follow even if the backend is down."""
    try:
        return step()
    except Exception:  # noqa: BLE001 - it runs the result backend and the application's hooks
        log.exception("cannot fully report the failure of task %s", task_id)
        return None


def _fail(request: Any) -> None:
    """`Request.on_failure` would run the task again if its options have changed since its start."""
    task, error = request.task, WorkerLostError("The worker was lost while it ran the task.")
    context = request._context  # noqa: SLF001
    try:
        raise error  # the handlers expect a traceback
    except WorkerLostError:
        info = ExceptionInfo()
    options = {"request": context, "store_result": request.store_errors, "call_errbacks": False}
    _try(request.id, lambda: task.backend.mark_as_failure(request.id, error, **options))
    if context.errbacks:
        _try(request.id, lambda: task.backend._call_task_errbacks(context, error, None))  # noqa: SLF001
    call = {"task_id": request.id, "args": request.args, "kwargs": request.kwargs}
    signals.task_failure.send(task, exception=error, traceback=info.traceback, einfo=info, **call)
    event = {"exception": repr(error), "traceback": info.traceback}
    _try(request.id, lambda: request.send_event("task-failed", **event))
