"""Reports the loss of tasks that have a strategy of their own, such as those of celery-batches.

Such a strategy submits its own jobs to the pool. Only the acknowledgements in a job's callbacks
show which messages belong to that job. So these messages are marked as started (see `lost`) instead
of being removed, until the job ends. A lost message bypasses the strategy, which would run it.
"""

# Celery's tasks and messages have no types.
# ruff: noqa: ANN401

from contextvars import ContextVar
from functools import partial
from typing import Any

from billiard.einfo import ExceptionInfo
from celery import Task
from celery.utils.functional import noop
from celery.worker import strategy

from quorate.celery.deliveries import Stage, deliveries_of

_calling_job = ContextVar[tuple[list[Any], bool] | None]("calling_job", default=None)
"""During a job's callback: the deliveries that the job has started, and whether it has failed."""


def watch_job(job_arguments: Any, options: dict[str, Any]) -> dict[str, Any]:
    """Returns the options for a job that Celery's own strategy has not submitted."""
    started: list[Any] = []
    on_start, on_return = options.get("accept_callback") or noop, options.get("callback") or noop
    # celery-batches has no handler for a dead child, and would never settle its late messages.
    is_batch = any(isinstance(each, Task) for each in job_arguments)
    on_error = options.get("error_callback") or (on_return if is_batch else noop)

    def start(*arguments: Any) -> None:
        with _calling_job.set((started, False)):
            on_start(*arguments)

    def end(handler: Any, outcome: Any) -> None:
        has_failed = isinstance(outcome, ExceptionInfo)
        try:
            with _calling_job.set((started, True) if has_failed else None):
                handler(outcome)
        finally:
            for deliveries, tag in started:
                deliveries.finish(tag, is_lost=has_failed, may_wait=True)

    ends = {"callback": partial(end, on_return), "error_callback": partial(end, on_error)}
    return options | ends | {"accept_callback": start}


def watch_strategy(task: Any, worker: Any) -> None:
    """Wraps the message handler that a task's own strategy has given to the worker."""
    own, default = worker.strategies[task.name], strategy.default(task, worker.app, worker)

    def handle(message: Any, body: Any, ack: Any, reject: Any, *others: Any) -> Any:
        if (deliveries := deliveries_of(message)) is None:
            return own(message, body, ack, reject, *others)
        if deliveries.stage_of(message.delivery_tag) is Stage.LOST:
            return default(message, body, ack, reject, *others)

        def acknowledge(*arguments: Any) -> Any:
            if job := _calling_job.get():
                started, has_failed = job
                if has_failed and task.acks_late and task.reject_on_worker_lost:
                    return reject(*arguments, requeue=True)
                deliveries.mark([message.delivery_tag])
                started.append((deliveries, message.delivery_tag))
            return ack(*arguments)

        return own(message, body, acknowledge, reject, *others)

    worker.strategies[task.name] = handle
