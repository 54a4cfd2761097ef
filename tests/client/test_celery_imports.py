"""A process loads only the parts of `quorate.celery` that it needs.

Airflow forks a process for each batch of tasks, and allows it one second to send them.
"""

import subprocess
import sys

import pytest

pytestmark = [pytest.mark.long, pytest.mark.lowest_versions]

OF_WORKERS = ("quorate.celery.pools", "quorate.celery.deliveries", "celery.worker.request")
OF_CLERKS = ("quorate.client.clerk", "quorate.client.core.clerk", "quorate.client.core.urls")
OF_NODES = ("quorate.node", "quorate.kv", "quorate.raft", "quorate.runtime.tls.loading")
APP = "import celery; url = 'quorate+redis://db1:7001/0'; app = celery.Celery(broker=url)\n"
WORKER = "app.WorkController(pool_cls='solo')\n"


def run(program):
    return subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=False
    )


def loaded_by(program, prefixes):
    ended = run(f"{program}\nimport gc, sys; assert gc.isenabled(); print(*sys.modules)")
    assert ended.returncode == 0, ended.stderr
    return [name for name in ended.stdout.split() if name.startswith(prefixes)]


def test_sender_loads_only_the_transport():
    unneeded = (*OF_WORKERS, *OF_CLERKS, *OF_NODES, "quorate.celery.results")
    unneeded += ("quorate.celery.unacked", "quorate.client.drivers.subscribers")
    assert loaded_by(APP + "app.connection().transport", unneeded) == []


def test_result_backend_loads_no_worker_and_no_clerk():
    program = APP + "app.conf.result_backend = url; app.backend.client"
    assert loaded_by(program, (*OF_WORKERS, *OF_CLERKS, *OF_NODES)) == []


def test_redis_client_loads_a_clerk_only_for_its_methods():
    program = "import quorate; client = quorate.Redis(); quorate.asyncio.Redis()\n"
    assert loaded_by(program, OF_CLERKS) == []
    assert loaded_by(program + "assert client.mirror.__name__ == 'mirror'", OF_CLERKS)


@pytest.mark.parametrize("order", ["import quorate.celery\n{}", "{}import quorate.celery"])
def test_worker_gets_its_corrections_whenever_the_package_is_imported(order):
    program = "import celery; app = celery.Celery(broker='memory://')\n" + order.format(WORKER)
    assert loaded_by(program, "quorate.celery.pools")


def test_worker_exits_if_an_internal_of_workers_has_changed():
    change = "import celery.worker.state; del celery.worker.state.maybe_shutdown\n"
    ended = run(APP + change + "import quorate.celery; print('a sender works')\n" + WORKER)
    assert (ended.returncode, ended.stdout) == (1, "a sender works\n")
    assert "celery.worker.state.maybe_shutdown does not exist" in ended.stderr
