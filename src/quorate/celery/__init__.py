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
| `strategies`       | reports the lost tasks of add-ons such as celery-batches       |
| `prefork`          | corrects the shutdown of Celery's default pool                 |
| `events`           | sends a worker's events in batches                             |
| `backend`          | adapts Celery's result backend for Redis, and stores results   |
| `reserve`          | lets accepted work finish or fail in a full cluster            |
| `results`          | waits for results, on the `subscription` that a process shares |
| `shared`           | holds what a sender needs of the modules above                 |
| `urls`, `options`  | read the settings                                              |
| `compatibility`    | checks the internals of Celery on which all of these rely      |

A new process pays for every import with its first task, and Airflow starts one for each batch of
tasks. So only the transport is loaded at once. The backend and `pools` follow if they are needed.
"""

import gc
import sys
import threading
from importlib import import_module
from typing import TYPE_CHECKING

from celery import signals
from celery.exceptions import ImproperlyConfigured

from quorate.celery import compatibility

__all__ = ["Backend", "Transport"]

# So many new objects may start a full collection, which copies a forked heap and doubles the cost.
# With another thread, the pause could outlast this import: that thread might fork meanwhile.
_pauses_collector = gc.isenabled() and threading.active_count() == 1
try:
    if _pauses_collector:
        gc.disable()
    compatibility.check_owners("kombu", "celery.app.utils")
    from quorate.celery.transport import Transport
finally:
    if _pauses_collector:
        gc.enable()

if TYPE_CHECKING:
    from quorate.celery.backend import Backend
else:

    def __getattr__(name: str) -> object:
        if name != "Backend":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        compatibility.check_owners("celery.backends", "celery.app.base", "celery.canvas")
        return globals().setdefault(name, import_module(f"{__name__}.backend").Backend)


def _prepare_worker(**_: object) -> None:
    try:
        compatibility.check()
    except ImproperlyConfigured as error:
        sys.exit(str(error))  # a signal would only log the exception
    import_module(f"{__name__}.pools")  # it connects to Celery's signals


signals.worker_init.connect(_prepare_worker)
if sys.modules.keys() & {"celery.apps.worker", "celery.worker.components"}:
    compatibility.check()  # with only a URL, a worker may import this package after the signal
    import_module(f"{__name__}.pools")
