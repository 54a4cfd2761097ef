"""A full cluster takes back the jobs that it has handed out.

Sidekiq used to lose every job that fell due or failed there, and Celery a task with a countdown.
"""

import json

import pytest
from tests.kv.limits.test_full_cluster import MIB, OOM, record, size, takes_lock
from tests.kv.server import Server

from quorate.kv.data.reserve import TakenJobs, reserve_bytes

POP_DUE = """
local job = redis.call('ZRANGEBYSCORE', 'schedule', '-inf', 9, 'LIMIT', 0, 1)[1]
redis.call('ZREM', 'schedule', job)
return job"""


def job(number, length=0, **more):
    """All jobs share the id of a tenant."""
    return json.dumps({"args": ["f" * 32, "x" * length], "jid": f"{number:024x}", **more}).encode()


def filled_with(*jobs):
    server = Server()
    for each in jobs:
        server.write("RPUSH", "queue", each)
        server.write("ZADD", "schedule", 1, each)
    server.write("SET", "other", 1)
    server.configure("maxmemory", 1)
    return server


def send(server, calls):
    return server.write(*calls[0]) if len(calls) == 1 else server.transact(*calls)


@pytest.mark.long
@pytest.mark.parametrize(
    "take",
    [
        [("EVAL", POP_DUE, 0)],
        [("ZREM", "schedule", job(1))],
        [("ZPOPMIN", "schedule")],
        [("LMPOP", 1, "queue", "LEFT")],
        [("LRANGE", "queue", 0, -1), ("DEL", "queue")],
    ],
)
@pytest.mark.parametrize(
    "push",
    [
        lambda job: [("LPUSH", "queue", job)],
        lambda job: [("ZADD", "retry", 1, job)],
        lambda job: [("SADD", "queues", "queue"), ("LPUSH", "queue", job)],
    ],
)
def test_taken_job_can_return_once_and_no_other_in_its_place(take, push):
    server = filled_with(job(1))
    send(server, take)
    assert send(server, push(job(2))) == OOM
    assert "OOM" not in repr(send(server, push(job(1, error=f"request {'e' * 32} failed"))))
    assert send(server, push(job(1))) == OOM


def test_job_that_was_only_read_cannot_return():
    server = filled_with(job(1))
    assert server.transact(("LINDEX", "queue", 0), ("DEL", "missing")) == [job(1), 0]
    assert server.write("LPUSH", "queue", job(1)) == OOM


def test_job_without_an_id_returns_unless_a_producer_may_repeat_it():
    plain = b"send the daily report"
    server = filled_with(plain)
    assert server.write("LPUSH", "queue", server.write("LPOP", "queue")) == OOM
    server.write("ZREM", "schedule", plain)
    assert server.write("LPUSH", "queue", plain) == 1


def test_job_returns_after_a_producer_has_filled_its_room_and_after_a_restart():
    server = filled_with(job(1))
    server.configure("maxmemory", size(server))
    server.write("LPOP", "queue")
    assert server.write("LPUSH", "queue", job(2, 100)) == 1
    restarted = server.restart()
    for each in server, restarted:
        assert each.write("LPUSH", "queue", job(1), job(3, 9000)) == OOM
        assert each.write("LPUSH", "queue", job(1)) == 2
    assert restarted.machine.digest() == server.machine.digest()


@pytest.mark.long
def test_producer_that_looks_like_a_worker_gets_no_room_of_due_jobs():
    server = filled_with(*[job(number, 30_000) for number in range(400)])
    for number in range(400):
        due = server.write("EVAL", POP_DUE, 0)
        server.transact(("ZADD", "schedule", 99, job(1000 + number, 30_000)))
        assert server.write("LPUSH", "due", due) == number + 1


@pytest.mark.long
def test_all_jobs_can_be_recorded_with_a_third_more():
    server, jobs = Server(), 0
    server.configure("maxmemory", 40 * MIB)
    while server.write("LPUSH", "queue", job(jobs, 90_000)) != OOM:
        jobs += 1
    for tag in range(jobs):
        taken = server.write("RPOP", "queue")
        server.write("LPUSH", "queue", job(jobs + tag, 90_000))
        assert record(server, tag, taken + bytes(30_000)) == [1, 1]
    assert takes_lock(server, "report")


@pytest.mark.long
def test_jobs_that_grow_end_at_the_margin_and_the_reserve():
    server = filled_with(*map(job, range(100)))
    for number in range(100):
        server.write("LPOP", "queue")
        server.write("RPUSH", "queue", job(number, 200_000))
    assert reserve_bytes(1) < size(server) <= MIB + reserve_bytes(1)


@pytest.mark.long
def test_only_the_latest_jobs_are_remembered():
    taken, jobs = TakenJobs(), [b"%20d" % number for number in range(100_000)]
    for each in jobs:
        taken.add(each, needs_id=False)
    assert all(taken.has(taken.fingerprint(each)) for each in jobs[-50_000:])
    assert sum(map(len, taken.buckets.values())) <= MIB // 2


def test_search_for_ids_counts_as_work():
    """It takes up to 60 times as long as a copy, so an entry of such pops ran for seconds."""
    steps = []
    for quote in b"'", b'"':
        batch = b",".join(quote + b"%016x" % number + quote for number in range(1000))
        server = filled_with(batch)
        for call in ("LPOP", "queue"), ("LPUSH", "queue", batch):
            server.write(*call)
            steps.append(server.machine.entry_steps)
    assert min(steps[:2]) > 1000
    assert min(steps[2:]) > 8000


@pytest.mark.parametrize("name", ["LPUSH", "SADD", "HSET"])
def test_returned_job_brings_in_no_crowd_of_short_values(name):
    server = filled_with(job(1))
    assert server.write(name, "new", server.write("LPOP", "queue"), *range(999)) == OOM
