"""A Celery worker is upgraded with its application, so it may be older or newer than the nodes."""

import sys

import pytest
from tests.client.test_celery_large_tasks import pad_newest
from tests.integration.celery_fleet import Fleet
from tests.support.eventually import HANG_S, eventually
from tests.support.machines import Machines
from tests.support.steady import steady

import quorate

pytestmark = [
    pytest.mark.processes,
    pytest.mark.long,
    pytest.mark.soak,
    pytest.mark.filterwarnings("ignore"),
]


@pytest.mark.parametrize(
    ("nodes", "first", "second"),
    [
        pytest.param("new", "old", "old", id="older workers"),
        pytest.param("old", "new", "new", id="older nodes"),
        pytest.param("old", "old", "new", id="a new worker takes over"),
        pytest.param("new", "new", "old", id="an old worker takes over"),
    ],
)
def test_tasks_survive_a_failover_and_a_worker_crash(
    tmp_path, previous_python, nodes, first, second
):
    python = {"old": previous_python, "new": (sys.executable,)}
    names, limit = [str(number) for number in range(100)], 2**20
    program, options = steady(python=python[nodes]), [f"--max-value-bytes={limit}"]
    with Machines(tmp_path / "machines", program, serve_options=options) as cluster:
        members = cluster.found(3)
        with (
            Fleet(tmp_path, cluster.servers, visibility_timeout=10) as fleet,
            quorate.Redis(host=cluster.servers) as store,
        ):
            abandoned = fleet.app.send_task("block", ["abandoned", 1])
            if second == "new":
                pad_newest(store, "celery", limit)
            victim = fleet.ready_worker(python=python[first])
            fleet.wait_for("start", "abandoned")
            heir = fleet.ready_worker(python=python[second])
            for number, name in enumerate(names):
                fleet.send("work", name, 0.02, countdown=None if number % 10 else 1)
                if number == 50:
                    cluster.leader(members).kill()
            fleet.wait_for("end", *names)
            eventually(lambda: store.hlen("unacked") == 1, "the acknowledgements")

            fleet.kill(victim)
            fleet.unblock("abandoned")
            assert abandoned.get(HANG_S) == "abandoned"
            heir.terminate()
            assert heir.wait(HANG_S) == 0
            assert not store.exists("celery", "unacked")
            # Besides its first run, that task has had one redelivery and one retry.
            assert fleet.starts() == dict.fromkeys(names, 1) | {"abandoned": 3}
