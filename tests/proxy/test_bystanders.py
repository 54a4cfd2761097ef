"""An application whose traffic looks like a job library's comes to no harm from its rules."""

import hashlib

import pytest
from tests.proxy.rig import Rig, crash_before_reply
from tests.proxy.test_libraries import (
    BACKEND,
    BROKER_ID,
    POLL,
    REDIS_PY,
    celery_task,
    dramatiq,
    store_result,
)
from tests.proxy.test_subscribers import forgetful_rig, publish_unseen
from tests.proxy.test_undelivered import JOB, miss_reply

from quorate.wire.resp_client import encode_command

NOW = "1798761600.5"
CHAT = '{{"jid":"ann@example.org","text":"{}"}}'.format


def load(client, source):
    client.write(encode_command("SCRIPT", "LOAD", source))
    return client.replies(1)[0].decode()


def connect(rig, library=REDIS_PY):
    """Returns a connection that keepalives can reach, although `redis.asyncio` ignores them."""
    client = rig.connect(library)
    client.call("HELLO 3")
    return client


def beside_a_celery_worker():
    rig = Rig()
    rig.connect(REDIS_PY).call(f"""{POLL}; HSET unacked t '{{"correlation_id": "running"}}'""")
    return rig


def fails_in_time(client, commands):
    """Whether the last command gets an outage's error before redis-py 8 would resend it."""
    reply = client.call(commands)[-1]
    return reply in {"NOTEXECUTED", "UNAVAILABLE", "UNKNOWN"} and client.waited_s < 5


# ---------------------------------------------------------------------- a drain


@pytest.mark.long
@pytest.mark.parametrize(
    "arguments",
    [
        f"order:7:retry {NOW}",
        f"nightly-schedule {NOW}",
        f"schedule {NOW}",
        f"dramatiq fetch 1798761600000 default {BROKER_ID} 60000 0 0 3999 8",
    ],
)
def test_draining_proxy_changes_no_argument_of_an_unknown_script(arguments):
    """The last argument became 0, so a lock whose token was the time could not be released."""
    rig = Rig()
    client = rig.connect()
    sha = load(client, "return ARGV[#ARGV]")
    rig.proxy.drain()
    assert client.call(f"EVALSHA {sha} 1 {arguments}") == [arguments.split()[-1].encode()]


def test_draining_proxy_shows_arqs_queue_to_a_dashboard():
    rig = Rig()
    client = rig.connect()
    client.call("ZADD arq:queue 1 job")
    rig.proxy.drain()
    assert client.call("ZRANGEBYSCORE arq:queue -inf 5 LIMIT 0 9") == [[b"job"]]


@pytest.mark.long
@pytest.mark.parametrize(
    "commands",
    [
        "MULTI; PSETEX arq:in-progress:1 9000 1; EXEC",
        "WATCH k; MULTI; PSETEX in-progress:1 9000 1; EXEC",
        "WATCH k; MULTI; PSETEX arq:in-progress:1 9000 1; SET k v; EXEC",
    ],
)
def test_draining_proxy_executes_transactions_that_claim_no_job(commands):
    rig = Rig()
    rig.proxy.drain()
    assert rig.connect().call(commands)[-1][0] == b"OK"


# ---------------------------------------------------------------------- waiting

WEB_REQUESTS = {
    "sets a result": """SET celery-task-meta-running '{"status": "SUCCESS"}'""",
    "publishes a result": store_result("running", "SUCCESS").partition("; ")[2],
    "marks a task as sent": store_result("running", "SENT"),
    "marks a task as revoked": store_result("other", "REVOKED"),
    "marks another task as failed": store_result("other", "FAILURE"),
    "revokes a task": "PUBLISH /0.celery.pidbox revoke",
    "inspects": (
        "SADD _kombu.binding.reply.celery.pidbox 1; "
        'BRPOP "1.reply.celery.pidbox\\x06\\x169" 0.01; '
        "SET unacked_mutex t NX; ZRANGE unacked_index 0 9; WATCH unacked; UNWATCH; "
        "SREM _kombu.binding.reply.celery.pidbox 1"
    ),
    "awaits an RPC result": f'BRPOP "{BROKER_ID}\\x06\\x169" 0.01',
    "reports a sent task": """PUBLISH /0.celeryev '{"routing_key": "task.sent"}'""",
    "requeues a task": celery_task("1", retries=1),
    "shows a chord": "ZRANGE celery-taskset-meta-1.j 0 -1",
    "buries an RQ worker": "MULTI; HSET rq:worker:w death now; EXPIRE rq:worker:w 60; EXEC",
    "annotates an RQ worker": "HSET rq:worker:w note state",
    "configures a scheduler": "SET rq:scheduler:paused 1; HSET rq:scheduler:options limit 5",
    "enqueues for Dramatiq": dramatiq("enqueue"),
    "fetches with a script": f"EVALSHA abc 1 cart fetch a b {BROKER_ID} c d e f g",
}


@pytest.mark.long
@pytest.mark.parametrize("earlier", WEB_REQUESTS.values(), ids=WEB_REQUESTS)
def test_web_application_does_not_become_a_worker(earlier):
    """It waited in every later outage, so `redis.asyncio` resent an `INCR` that was in doubt."""
    client = connect(rig := beside_a_celery_worker())
    client.call(earlier)
    crash_before_reply(rig, client, "INCR n")
    assert (client.replies(1), client.waited_s < 5) == (["UNKNOWN"], True)


@pytest.mark.long
@pytest.mark.parametrize("earlier", WEB_REQUESTS.values(), ids=WEB_REQUESTS)
def test_web_application_makes_no_other_client_wait(earlier):
    rig = Rig()
    connect(rig, REDIS_PY if "FAILURE" in earlier else BACKEND).call(earlier)
    clients = [connect(rig, library) for library in (REDIS_PY, REDIS_PY, BACKEND)]
    rig.crash()
    commands = ["PING; GET k", "SADD _kombu.binding.celery q", "GET celery-task-meta-1"]
    assert all(map(fails_in_time, clients, commands, strict=False))
    assert fails_in_time(rig.connect(), "PING")


@pytest.mark.long
@pytest.mark.parametrize(
    "commands",
    [
        'MULTI; LLEN q; LLEN "q\\x06\\x163"; EXEC',
        "SMEMBERS _kombu.binding.celery",
        "ZRANGE unacked_index 0 -1",
        "GET celery-task-meta-elsewhere",
        "SET celery-task-meta-running done",
        "PUBLISH /0.celery.pidbox revoke",
        "SADD _kombu.binding.celery q; INCR n",
        "GET k; SADD _kombu.binding.celery q; INCR n",
        "MULTI; SADD _kombu.binding.celery q; INCR n; EXEC",
        "MULTI; INCR n; SADD _kombu.binding.celery q; EXEC",
        "EVALSHA abc 1 recipe:dashi_kombu.views",
        "ping; GET k",
    ],
)
def test_look_alike_fails_in_time_beside_a_celery_worker(commands):
    client = connect(rig := beside_a_celery_worker())
    rig.crash()
    assert fails_in_time(client, commands)


def test_reader_of_a_result_is_no_worker_if_celerys_own_backend_has_a_name():
    rig = beside_a_celery_worker()
    rig.connect(BACKEND).call("GET celery-task-meta-running")
    client = connect(rig)
    rig.crash()
    assert fails_in_time(client, "GET celery-task-meta-running")


@pytest.mark.long
@pytest.mark.parametrize(
    ("library", "command"),
    [
        ("SE.Redis 2.13", "ZREM unacked_index t"),
        ("go-redis 9.7.3", "GET celery-task-meta-running"),
        ("redis-rb 6.0", "SADD _kombu.binding.celery q"),
        (None, "hset rq:worker:w last_heartbeat now"),
    ],
)
def test_client_that_is_not_redis_py_never_waits_as_a_worker(library, command):
    rig = beside_a_celery_worker()
    client = rig.connect(library)
    rig.crash()
    assert fails_in_time(client, command)


def test_pop_that_looks_like_sidekiqs_outlasts_an_outage():
    rig = Rig()
    client = rig.connect(REDIS_PY)
    rig.crash()
    client.begin("BRPOP queue:mail 2")
    rig.run(8)
    rig.restart()
    assert client.replies(1) == [None]


@pytest.mark.long
@pytest.mark.parametrize(
    ("has_worker", "channel"),
    [(False, "orders.pidbox"), (True, "app-celeryev"), (False, "/0.celeryev/*")],
)
def test_subscriber_that_is_no_worker_is_told_of_a_gap(has_worker, channel):
    rig = forgetful_rig()
    if has_worker:
        rig.connect().call('BRPOP q "q\\x06\\x163" 0.01')
    client = rig.connect()
    client.call(f"PSUBSCRIBE {channel}")
    publish_unseen(rig, channel, 10)
    rig.until(lambda: client.is_closed)
    assert client.take() == b""


# ---------------------------------------------------------------------- resends


@pytest.mark.long
@pytest.mark.parametrize(
    ("first", "second", "replies"),
    [
        (*(f"""LPUSH q '{{"id": 7, "delivery_tag": {tag}}}'""" for tag in (1, 2)), [2]),
        (celery_task("1", body="a"), celery_task("1", body="b"), [2]),
        (celery_task("1"), f"{celery_task('1')}; INCR n", [2, 1]),
        (f"ZADD retry 1 '{CHAT('a')}'", f"ZADD retry 2 '{CHAT('b')}'", [1]),
        (f"ZADD retry 1 '{JOB.decode()}'", f"ZADD retry 2 '{JOB.decode()}'; INCR n", [0, 1]),
    ],
    ids=["same id", "same task id", "behind a task", "same jid", "behind a job"],
)
def test_new_write_is_not_dropped_as_a_resend(first, second, replies):
    rig = Rig()
    client = rig.connect(REDIS_PY)
    client.call("SET n 0")
    crash_before_reply(rig, client, first)
    assert client.replies(1) == ["UNKNOWN"]
    rig.restart()
    assert client.call(second) == replies


# ---------------------------------------------------------------------- returned jobs


@pytest.mark.long
@pytest.mark.parametrize(
    "write",
    [
        f"ZADD retry 1 '{CHAT('a')}'",
        f"ZADD undead 1 '{JOB.decode()}'",
        f"RPUSH queue:chat '{CHAT('a')}'",
        f"LREM working:queue:chat 1 '{CHAT('a')}'",
        """LPUSH queue:chat '{"jid":"ann","interrupted_count":1}'""",
        f"MULTI; ZADD dead 1 '{JOB.decode()}'; ZREMRANGEBYRANK scores 0 -9; EXEC",
    ],
)
def test_write_that_returns_no_job_is_not_executed_after_an_outage(write):
    rig = Rig()
    client = rig.connect()
    client.call("DEL k")
    rig.crash()
    rig.run(0.1)
    assert client.call(write)[-1] == "NOTEXECUTED"
    rig.restart()
    assert client.call("DBSIZE") == [0]


FIRST = "local job = redis.call('ZRANGE', KEYS[1], 0, 0)[1] "
POP = f"{FIRST} redis.call('ZREM', KEYS[1], job) "


@pytest.mark.long
@pytest.mark.parametrize("is_source_known", [False, True])
@pytest.mark.parametrize(
    ("source", "member", "is_left"),
    [(f"{FIRST} return job", JOB.decode(), True), (f"{POP} return job", CHAT("a"), False)],
    ids=["reads a job", "pops something else"],
)
def test_reply_of_a_look_alike_script_is_not_put_back(source, member, is_left, is_source_known):
    rig = Rig()
    client = rig.connect()
    client.call(f"ZADD schedule 1 '{member}'")
    if is_source_known:
        load(client, source)
    else:
        client.write(encode_command("EVAL", source, 1, "schedule"))
        client.replies(1)
        client.call(f"ZADD schedule 1 '{member}'")
    miss_reply(rig, client, f"EVALSHA {hashlib.sha1(source.encode()).hexdigest()} 1 schedule {NOW}")
    rig.until(lambda: rig.proxy.is_idle)
    assert rig.connect().call(f"ZSCORE schedule '{member}'") == [b"1" if is_left else None]


def test_job_that_a_script_has_moved_to_its_queue_is_not_scheduled_again():
    rig = Rig()
    client = rig.connect()
    client.call(f"ZADD schedule 1 '{JOB.decode()}'")
    sha = load(client, f"{POP} redis.call('LPUSH', 'queue:q', job) return job")
    miss_reply(rig, client, f"EVALSHA {sha} 1 schedule {NOW}")
    rig.until(lambda: rig.proxy.is_idle)
    assert rig.connect().call("ZCARD schedule; LLEN queue:q") == [0, 1]


# ---------------------------------------------------------------------- the workers themselves


def waits_in_outage(rig, client, commands):
    rig.crash()
    rig.run(0.1)
    client.begin(commands)
    rig.run(7)
    return not client.is_closed and b"\n-" not in b"\n" + client.take()


@pytest.mark.parametrize(("library", "is_broker"), [(BACKEND, False), (REDIS_PY, True)])
def test_task_that_reports_progress_waits(library, is_broker):
    """Only Celery's own states made a worker, so an outage failed a child's first task."""
    client = connect(rig := beside_a_celery_worker() if is_broker else Rig(), library)
    client.call(store_result("running", "PROGRESS"))
    assert waits_in_outage(rig, client, store_result("running", "PROGRESS"))


@pytest.mark.parametrize("channel", ["/0.my.app.pidbox", "app:celery.pidbox", "myapp.pidbox"])
def test_worker_with_its_own_names_for_broadcasts_stays_subscribed(channel):
    rig = Rig()
    rig.connect(REDIS_PY).call("ZADD unacked_index 1 t")  # as with another separator in `BRPOP`
    client = rig.connect()
    client.call(f"PSUBSCRIBE {channel}")
    rig.crash()
    rig.run(1)
    assert not client.is_closed


@pytest.mark.both_builds
@pytest.mark.long
@pytest.mark.processor(2)
def test_long_script_is_examined_quickly():
    assert len(load(Rig().connect(), "return '" + "set" * 100_000 + " '")) == 40
