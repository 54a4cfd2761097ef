"""Celery's broker and result backend on the connections of `quorate.Redis`.

    broker_url = result_backend = "quorate+redis://db1:7001/0;redis://db2:7001/0"

Celery imports this package for that URL; Quorate itself does not need Celery.

| module             | its job                                                        |
|--------------------|----------------------------------------------------------------|
| `transport`        | adapts kombu's transport for Redis, and sends tasks            |
| `consuming`        | waits for tasks                                                |
| `batches`          | decides how many tasks a worker takes, and when                |
| `deliveries`       | tracks the tasks that a worker has taken                       |
| `acknowledgements` | removes finished tasks in batches                              |
| `unacked`          | stores the taken tasks in the cluster                          |
| `records`          | decodes the stored tasks, and decides which are malformed      |
| `leases`           | decides when a dead worker's task returns to its queue         |
| `lost`             | fails a dead worker's task that must not start again           |
| `pools`            | settles the tasks that Celery leaves unsettled                 |
| `prefork`          | corrects the shutdown of Celery's default pool                 |
| `events`           | sends a worker's events in batches                             |
| `backend`          | adapts Celery's result backend for Redis, and stores results   |
| `reserve`          | lets accepted work finish or fail in a full cluster            |
| `results`          | waits for results, on the `subscription` that a process shares |
| `urls`, `options`  | read the settings                                              |
| `compatibility`    | checks the internals of Celery on which all of these rely      |

A new process pays for every import with its first task, and Airflow starts one for each batch of
tasks. So only the transport is loaded at once. The backend and `pools` follow if they are needed.
"""

import gc
import sys
from functools import cache
from importlib import import_module
from types import ModuleType
from typing import TYPE_CHECKING

from celery import signals
from celery.exceptions import ImproperlyConfigured

from quorate.celery import compatibility

__all__ = ["Backend", "Transport"]


@cache
def _load(module: str, *, internals: tuple[str, ...] = ("",)) -> ModuleType:
    """Imports one of our modules, after checking Celery's modules with these prefixes."""
    was_collecting = gc.isenabled()
    gc.disable()  # so many new objects may start a full collection, which copies a forked heap
    try:
        compatibility.check(internals)
        return import_module(f"{__name__}.{module}")
    finally:
        if was_collecting:
            gc.enable()


def _prepare_worker(**_: object) -> None:
    try:
        _load("pools")  # it connects to Celery's signals
    except ImproperlyConfigured as error:
        sys.exit(str(error))  # a signal would only log the exception


if TYPE_CHECKING:
    from quorate.celery.backend import Backend
    from quorate.celery.transport import Transport
else:
    Transport = _load("transport", internals=("kombu", "celery.app.utils")).Transport

    def __getattr__(name: str) -> object:
        if name != "Backend":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        internals = ("celery.backends", "celery.app.base", "celery.canvas")
        return _load("backend", internals=internals).Backend


signals.worker_init.connect(_prepare_worker)
if sys.modules.keys() & {"celery.apps.worker", "celery.worker.components"}:
    _load("pools")  # with only a URL, a worker may import this package after the signal
