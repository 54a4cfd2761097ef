"""Celery's broker and result backend on the connections of `quorate.Redis`.

    broker_transport = "quorate.celery:Transport"
    broker_url = "redis://db1:7001/0;redis://db2:7001/0"
    result_backend = "quorate.celery:Backend+redis://db1:7001/0;redis://db2:7001/0"

Celery imports this module by those names; Quorate itself does not need Celery.

`transport.py` and `backend.py` adapt Celery's own classes for Redis. `consuming.py` waits for
tasks, `deliveries.py` takes them in batches, and `acknowledgements.py` removes them in batches.
`unacked.py` stores the tasks that workers have taken, and `leases.py` decides when a task returns
to its queue. `pools.py` settles the tasks that Celery leaves unsettled, and `prefork.py` corrects
the shutdown of Celery's default pool. `compatibility.py` lists the internals that they all rely on.
"""

# The other modules use those internals while they are imported.
# ruff: noqa: E402

from quorate.celery import compatibility

compatibility.check()

from quorate.celery import pools  # noqa: F401 - it connects to Celery's signals
from quorate.celery.backend import Backend
from quorate.celery.transport import Transport

__all__ = ["Backend", "Transport"]
