"""A full cluster lets a stock Celery worker finish its chains, and admits nothing else."""

import json

import pytest
from tests.proxy.rig import Rig, crash_before_reply
from tests.proxy.test_libraries import BACKEND, POLL, REDIS_PY, WAKE, WORKERS, celery_task

from quorate.wire.resp_client import encode_command

pytestmark = pytest.mark.long

NEXT_TASK = celery_task("next", retries=1)


@pytest.fixture
def rig():
    rig = Rig()
    rig.admin = rig.connect()
    rig.admin.write(encode_command("SET", "large", "x" * 2_000_000))
    rig.admin.replies(1)
    rig.admin.call("CONFIG SET maxmemory 1990000")
    rig.worker = rig.connect(REDIS_PY)
    rig.worker.call(f"HELLO 3; {POLL}")
    return rig


def store(result):
    state = json.dumps(
        {"status": "SUCCESS", "result": result, "traceback": "x" * 3_000, "task_id": "t"}
    )
    key = "celery-task-meta-t"
    return f"GET {key}; MULTI; SETEX {key} 60 '{state}'; PUBLISH {key} '{state}'; EXEC"


def test_next_task_of_a_chain_is_stored(rig):
    """Celery logged the `OOM`, and acknowledged the first task."""
    assert rig.worker.call(NEXT_TASK) == [1]
    assert sorted(rig.admin.call("KEYS *")[0]) == [b"large", b"q"]


def test_pool_process_is_recognized_by_its_first_task(rig):
    assert rig.connect(REDIS_PY).call(f"HELLO 3; PING; {NEXT_TASK}")[-1] == 1


@pytest.mark.parametrize("is_transaction", [False, True])
def test_next_kombu_also_wakes_a_worker(rig, is_transaction):
    commands = f"{NEXT_TASK}; {WAKE}; PEXPIRE q 9000"
    replies = rig.worker.call(f"MULTI; {commands}; EXEC" if is_transaction else commands)
    assert (replies[-1] if is_transaction else replies) == [1, 1, b"OK", 1]


@pytest.mark.parametrize(("size", "reply"), [(510, [b"OK", 0]), (511, "OOM")])
def test_only_small_results_are_stored(rig, size, reply):
    assert rig.connect(BACKEND).call(store("x" * size))[-1] == reply


def test_size_of_a_chord_is_stored_on_a_new_connection(rig):
    """The worker dropped `a | group(...) | b`, and one with the solo pool exited."""
    key = "celery-taskset-meta-1.s"
    assert rig.connect(BACKEND).call(f"MULTI; SETEX {key} 60 3; PUBLISH {key} 3; EXEC")[-1] != "OOM"


def test_worker_needs_no_right_to_scripts_or_to_other_keys(rig):
    rig.admin.call("ACL SETUSER u on >p ~q* +@all -@scripting")
    assert rig.worker.call(f"AUTH u p; {NEXT_TASK}") == [b"OK", 1]


def test_task_in_the_reserve_is_stored_once(rig):
    state = rig.leader.node.state
    applied = state.last_applied
    rig.worker.begin(NEXT_TASK)
    rig.until(lambda: state.last_applied > applied, 0.000_01)  # the first attempt
    crash_before_reply(rig, rig.connect(), "PING")
    rig.restart()
    assert rig.worker.replies(1) + rig.admin.call("LLEN q") == [1, 1]


@pytest.mark.parametrize("later", ["DEL q", "LLEN q", "SET k v"])
def test_no_write_is_moved_behind_a_later_command(rig, later):
    assert rig.worker.call(f"{NEXT_TASK}; {later}")[0] == "OOM"
    assert rig.admin.call("LLEN q") == [0]


@pytest.mark.parametrize("write", [celery_task("new"), "SET k v", "LPUSH q text"])
def test_other_writes_of_a_worker_are_rejected(rig, write):
    assert rig.worker.call(write) == ["OOM"]
    assert rig.worker.call(f"MULTI; {NEXT_TASK}; {write}; EXEC")[-1] == "OOM"


def test_producers_are_rejected(rig):
    producer = rig.connect(REDIS_PY)
    assert producer.call(f"PING; {celery_task('new')}")[-1] == "OOM"
    assert rig.connect(REDIS_PY).call(NEXT_TASK) == ["OOM"]
    assert rig.connect(REDIS_PY).call(store(1))[-1] == "OOM"


@pytest.mark.parametrize("sign", WORKERS[-3:])
def test_workers_of_other_libraries_are_rejected(rig, sign):
    worker = rig.connect(REDIS_PY)
    worker.call(f"HELLO 3; {sign}")
    assert worker.call("RPUSH rq:queue:default job") == ["OOM"]


def test_cluster_drains_although_a_task_sends_many_others(rig):
    replies = [rig.worker.call(celery_task(n, n, 1, "x" * 50_000))[0] for n in range(200)]
    assert replies[-1] == "OOM"
    stored = len(replies) - replies.count("OOM")
    assert stored > 0
    for tag in range(stored):
        ((_, task),) = rig.worker.call('BRPOP q "q\\x06\\x163" 1')
        record = f"ZADD unacked_index 1 {tag}; HSET unacked {tag} '{task.decode()}'"
        assert rig.worker.call(f"MULTI; {record}; EXEC")[-1] == [1, 1]
        rig.worker.call(f"MULTI; ZREM unacked_index {tag}; HDEL unacked {tag}; EXEC")
    assert rig.worker.call(NEXT_TASK) == [1]
