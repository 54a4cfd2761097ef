"""The connection options that the broker and the result backend have in common.

A web request should fail during a long outage, but a worker must wait. After a connection error,
Celery returns a worker's running tasks to their queues, and drops a task that was about to retry.
So the processes of a worker ignore `retry_timeout`, except to check the cluster at startup.
"""

import os
import sys
from typing import Any

from celery import bootsteps, signals


class _Process:
    """Learns from Celery whether this process belongs to a worker."""

    def __init__(self) -> None:
        self.worker: Any = None  # Celery's `WorkController`, which forked children inherit
        self._starting_pid: int | None = None
        signals.worker_init.connect(self._on_start)
        # With gevent or eventlet, a URL loads this package only after `worker_init`.
        signals.celeryd_after_setup.connect(self._on_setup)
        signals.worker_ready.connect(self._on_ready)

    @property
    def is_worker(self) -> bool:
        """Whether a worker is running. A process, such as a test, may outlive its worker."""
        if self.worker is None:
            # A spawned child may import this module after all signals, when a task first needs it.
            # Every process that runs tasks has filled this list, and a sender lacks its module.
            return bool(getattr(sys.modules.get("celery.app.trace"), "_localized", None))
        return bool(getattr(self.worker.blueprint, "state", None) != bootsteps.TERMINATE)

    @property
    def is_starting_worker(self) -> bool:
        """Whether this is the main process of a worker that has not taken any task yet."""
        return self._starting_pid == os.getpid() and self.is_worker

    def _on_start(self, sender: object, **_: object) -> None:
        self.worker, self._starting_pid = sender, os.getpid()

    def _on_setup(self, instance: object, **_: object) -> None:
        self._on_start(instance)

    def _on_ready(self, **_: object) -> None:
        self._starting_pid = None


this_process = _Process()


def outage_options() -> dict[str, None]:
    """Returns the options that override the application's in this process."""
    return {"retry_timeout": None} if this_process.is_worker else {}
