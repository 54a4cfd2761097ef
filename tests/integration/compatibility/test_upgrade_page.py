"""A cluster of an earlier release is upgraded by the steps of the manual, while programs write."""

import re
import subprocess
from functools import partial

import pytest
import redis
from tests.integration.compatibility.page_operator import Operator, install_old_release
from tests.integration.compatibility.record import Session, call
from tests.integration.compatibility.released import COMMIT, NEXT_RELEASE, RELEASES
from tests.integration.compatibility.rolling import (
    SHORT_LOG,
    ReleasedClerk,
    RollingChange,
    waiting_clients,
)
from tests.integration.job_workers import awaiting_results, celery_jobs, check_each_ran_once, worker
from tests.support.eventually import HANG_S, eventually
from tests.support.machines import Machines
from tests.support.steady import steady

from quorate.wire.announcement import LEVELS

pytestmark = [pytest.mark.processes, pytest.mark.long]

JOBS = 40
FIRST, *BETWEEN, LAST = RELEASES.items()
"""The steps are the same for all releases. `test_upgrade.py` covers what differs between them."""


@pytest.mark.parametrize(
    ("commit", "level"),
    [FIRST, *(pytest.param(*each, marks=pytest.mark.soak) for each in BETWEEN), LAST],
)
def test_upgraded_cluster_runs_a_queue(tmp_path, monkeypatch, python_of, commit, level):
    pytest.importorskip("celery")
    python = python_of(commit)
    with Machines(tmp_path / "machines") as cluster:
        members = cluster.found(
            3,
            options=[SHORT_LOG],
            prepare=lambda machine: install_old_release(machine, steady(python=python)),
        )
        load = upgrade_under_load(cluster, python, level)
        load.check(members)

        name = f"jobs_of_{commit}"
        jobs = celery_jobs(tmp_path, monkeypatch, name, cluster.servers)
        celery = ("celery", "-A", name, "worker", "--concurrency=2", "--without-mingle")
        with jobs.store, jobs.app, awaiting_results(jobs.app):
            with worker(tmp_path, *celery):
                results = [jobs.work.delay(number) for number in range(JOBS)]
                assert [result.get(HANG_S) for result in results] == [*range(JOBS)]
            check_each_ran_once(jobs.store, JOBS)

            # These jobs wait in the queue while all nodes crash.
            results = [jobs.work.delay(number) for number in range(JOBS, 2 * JOBS)]
            for machine in members:
                machine.kill()
            for machine in members:
                machine.start(SHORT_LOG)
            cluster.wait_until_serving(members)
            with worker(tmp_path, *celery):
                assert [result.get(HANG_S) for result in results] == [*range(JOBS, 2 * JOBS)]
            check_each_ran_once(jobs.store, 2 * JOBS)
        load.check(members)


def upgrade_under_load(cluster, old_python, old_level):
    """Takes the five steps while old and new clients write; returns their load."""
    members = cluster.all
    operator = Operator(members)
    with (
        RollingChange(cluster, "up") as load,
        ReleasedClerk(old_python, cluster.servers, load) as old_clerk,
    ):
        let_all_write = partial(wait_for_appends, load, old_clerk)
        eventually(
            lambda: all(status.snapshot_index > 0 for status in cluster.statuses(members)),
            "each node has a snapshot",
        )
        let_all_write()
        programs = waiting_clients(members, old_level)
        operator.install()
        if old_level < LEVELS.highest:
            assert set(restart_named_nodes(operator, let_all_write)) == set(members)
        else:
            for machine in members:
                operator.check_node(machine)
                operator.restart(machine, SHORT_LOG)
                cluster.wait_until_following(machine)
                let_all_write()
        operator.back_up()
        assert [status.level for status in cluster.statuses(members)] == [old_level] * 3
        with programs:
            assert "Nothing is left to do" in operator.raise_level()
        let_all_write()
    assert [cluster.wait_until_following(each).level for each in members] == [LEVELS.highest] * 3
    succeeds("compare", f"--servers={members[0].client}")
    return load


def wait_for_appends(load, old_clerk):
    load.wait_for_appends(50)
    old_clerk.wait_for_appends(5)


@pytest.mark.soak
def test_upgrade_and_restore(tmp_path, cluster, released, python_of):
    members = cluster.found(
        3, options=[SHORT_LOG], prepare=lambda machine: install_old_release(machine, released)
    )
    with redis.Redis(port=members[0].port) as client:
        session = Session(client)
        session.write("SET", "of a session", "before the upgrade")
    operator = Operator(members)
    with (
        RollingChange(cluster, "up") as load,
        ReleasedClerk(python_of(COMMIT), cluster.servers, load) as old_clerk,
    ):
        let_all_write = partial(wait_for_appends, load, old_clerk)
        let_all_write()
        operator.install()
        assert set(restart_named_nodes(operator, let_all_write)) == set(members)

        # The level is held back under a leader of the new release, so a node can still go back.
        returner = cluster.leader(members)
        operator.go_back(returner, SHORT_LOG)
        assert cluster.wait_until_following(returner).latest_level == 1
        let_all_write()
        assert f"member {returner.node} does not know" in cluster.member_fails("raise-level")
        operator.link_new_release(returner)
        assert restart_named_nodes(operator, let_all_write) == [returner]

        before_backup = load.ledger.acknowledged
        early_backup = operator.back_up()
        assert [status.level for status in cluster.statuses(members)] == [1, 1, 1]
        raised = operator.raise_level()
        assert f"the cluster has level {LEVELS.highest}\n" in raised
        assert "Nothing is left to do" in raised
        let_all_write()
    load.check(members)

    with redis.Redis(port=members[0].port) as client:
        assert client.hset("of the new level", "field", "value") == 1
        assert call(client, *session.calls[0]["call"]) == session.calls[0]["reply"]
    backup = tmp_path / "after.tar"
    succeeds("backup", backup, f"--servers={members[1].client}")
    data = data_of(members[0])
    for machine in members:
        machine.kill()

    with Machines(tmp_path / "restored", NEXT_RELEASE) as restored:
        check_restored_cluster(restored, backup, data, session)
    with Machines(tmp_path / "back", released) as back:
        values = values_on_the_way_back(back, early_backup, load.keys)
    assert all(data[key.encode()].startswith(value) for key, value in values.items())
    assert before_backup <= set(re.findall(rb"[^;]+;", b"".join(values.values())))


def check_restored_cluster(machines, backup, data, old_session):
    restore(machines, backup)
    for node in (2, 3):
        machines.join(machines.new(node))
    assert machines.members(machines.all) == {1: True, 2: True, 3: True}
    for machine in machines.all:
        status = machines.wait_until_following(machine)
        assert (status.cluster_id, status.level) == ("restored", LEVELS.highest)
        assert data_of(machine) == data
        with redis.Redis(port=machine.port) as client:
            assert "SESSIONEXPIRED" in call(client, *old_session.calls[0]["call"])


def values_on_the_way_back(machines, backup, keys):
    """Starts the first release on the backup from before the level was raised."""
    with redis.Redis(port=restore(machines, backup).port) as client:
        assert client.append("of a session", "!") == len("before the upgrade!")
        return {key: client.get(key) for key in keys}


def restart_named_nodes(operator, let_all_write):
    """Repeats steps 2 and 3 until the level is next; returns the machines that were named."""
    order = []
    while True:
        output, machine = operator.ask()
        if machine is None:
            assert "`quorate member raise-level`" in output
            assert "no way back" in output
            return order
        assert machine not in order, output
        is_last = output.count(" earlier ") == 1
        assert is_last or f"Node {machine.node} leads" not in output, output
        order.append(machine)
        operator.restart(machine, SHORT_LOG)
        let_all_write()


def succeeds(*arguments):
    ended = subprocess.run([*NEXT_RELEASE, *map(str, arguments)], capture_output=True, check=False)
    assert ended.returncode == 0, ended


def restore(machines, backup):
    """Restores a backup, and starts the only node of the new cluster; returns its machine."""
    first = machines.new(1)
    addresses = (f"--client={first.client}", f"--peer={first.peer}")
    succeeds("restore", backup, f"--data-dir={first.data_dir}", "--cluster-id=restored", *addresses)
    first.start()
    machines.wait_until_serving([first])
    return first


def data_of(machine):
    with redis.Redis(port=machine.port) as client:
        return {
            key: client.hgetall(key) if client.type(key) == b"hash" else client.get(key)
            for key in client.scan_iter()
        }
