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
| `results`          | waits for results, on the `subscription` that a process shares |
| `urls`, `options`  | read the settings                                              |
| `compatibility`    | checks the internals of Celery on which all of these rely      |
"""

# The other modules use those internals while they are imported.
# ruff: noqa: E402

from quorate.celery import compatibility

compatibility.check()

from quorate.celery import pools  # noqa: F401 - it connects to Celery's signals
from quorate.celery.backend import Backend
from quorate.celery.transport import Transport

__all__ = ["Backend", "Transport"]
