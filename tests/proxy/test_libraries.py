"""Each client is answered before its library would resend a write, and workers wait instead."""

import pytest
from tests.proxy.rig import Rig, crash_before_reply

from quorate.wire.resp_client import encode_command

GO_REDIS, REDIS_PY = "go-redis(,go1.24.0) 9.7.3", "redis-py 8.1.0"
BACKEND = "redis-py(celery_v5.7.0) 8.1.0"
POLL = 'BRPOP q "q\\x06\\x163" 0.01'
SLOW_PIPELINE = "; ".join(["INCR n; KEYS x"] * 150)
BROKER_ID = "0f8fad5b-d9cb-469f-a165-70867728950e"
WAKE = 'LPUSH "q\\x06\\x16wake" 1; LTRIM "q\\x06\\x16wake" 0 0'
"""After 5.7, kombu sends these commands behind each task."""


def fetch(sha="abc", queue="q", prefix=""):
    """After 5.7, kombu takes and records a task with such a script."""
    lists = [queue, *(f"{queue}\\x06\\x16{step}" for step in (3, 6, 9, "wake"))]
    keys = " ".join(f'"{prefix}{key}"' for key in ("unacked", "unacked_index", *lists))
    return f"EVALSHA {sha} 7 {keys} 1798761600.5 1"


def dramatiq(call):
    return f"EVALSHA abc 1 dramatiq {call} 1798761600000 default {BROKER_ID} 60000 0 0 3999 8"


def celery_task(task, tag="t", retries=0, body=""):
    headers = f'"id": "{task}", "retries": {retries}, "correlation_id": "{task}"'
    return f"""LPUSH q '{{"body": "{body}", {headers}, "delivery_tag": "{tag}"}}'"""


def store_result(task, state):
    key, result = f"celery-task-meta-{task}", f"""'{{"status": "{state}"}}'"""
    return f"GET {key}; MULTI; SETEX {key} 60 {result}; PUBLISH {key} {result}; EXEC"


# ---------------------------------------------------------------------- pipelines


@pytest.mark.parametrize("handshake", ["CLIENT SETINFO LIB-NAME go-redis(,go1.24.0)", "hello 2"])
@pytest.mark.long
def test_go_redis_gets_all_replies_within_one_timeout(handshake):
    """It resent a long pipeline, because the proxy's timeout began anew with each reply."""
    rig = Rig(timeout_us=100_000)
    client = rig.connect()
    client.call(handshake)
    client.begin(SLOW_PIPELINE)
    rig.run(0.1)
    lines = client.take().splitlines()
    executed = sum(line.startswith(b":") for line in lines)
    assert (len(lines), 0 < executed < 150) == (300, True)
    assert lines[-2] == b"-NOTEXECUTED the pipeline has exceeded the proxy's --timeout"
    assert client.call("GET n") == [b"%d" % executed]
    assert "ReadTimeout" in rig.host.warnings[0]


@pytest.mark.parametrize(
    ("library", "timeout_us", "pipeline"),
    [
        (REDIS_PY, 100_000, SLOW_PIPELINE),
        (None, 100_000, SLOW_PIPELINE),
        (GO_REDIS, 0, SLOW_PIPELINE),
        (GO_REDIS, 10_000, "; ".join(["TIME; KEYS x"] * 150)),
    ],
    ids=["per read", "unnamed", "no limit", "only reads"],
)
@pytest.mark.long
def test_other_pipelines_may_take_any_time(library, timeout_us, pipeline):
    client = Rig(timeout_us=timeout_us).connect(library)
    assert not any(isinstance(reply, str) for reply in client.call(pipeline))
    assert client.waited_s > timeout_us / 1e6


@pytest.mark.long
def test_ioredis_without_a_name_is_not_taken_for_go_redis():
    client = Rig(timeout_us=100_000).connect()
    client.call("hello 2; info server")
    assert client.call(SLOW_PIPELINE)[-2] == 150


@pytest.mark.long
def test_pipeline_that_is_too_long_to_be_answered_in_time_executes_nothing():
    rig = Rig(timeout_us=100_000)
    client, data = rig.connect(GO_REDIS), encode_command("INCR", "n") * 20_000
    for begin in range(0, len(data), 32 * 1024):
        client.write(data[begin : begin + 32 * 1024])
        rig.run(0.001)
    assert set(client.replies(20_000)) == {"NOTEXECUTED"}


def test_rest_of_a_pipeline_fails_at_once_although_it_is_read_later():
    """Each megabyte waited for another timeout, and the client's sending timed out."""
    rig = Rig()
    client, write = rig.connect(REDIS_PY), encode_command("SET", "k", bytes(300_000))
    rig.crash()
    began = rig.scheduler.now
    for _ in range(20):
        rig.until(lambda: client.is_read)
        client.write(write)
    assert client.replies(20) == ["NOTEXECUTED"] * 20
    assert rig.scheduler.now - began < 4_600_000


# ---------------------------------------------------------------------- health checks


@pytest.mark.long
@pytest.mark.parametrize(
    ("earlier", "check", "reply"),
    [
        ("GET k", "ping", b"PONG"),
        ("GET k", "PING token", b"token"),
        ("HELLO 3", "ROLE", [b"master", 0, []]),
        ("HELLO 3; PING; COMMAND COUNT", "PING", "UNAVAILABLE"),
        ("PING", "ROLE", "UNAVAILABLE"),
    ],
)
def test_without_a_node_a_pools_check_passes_and_a_load_balancers_fails(earlier, check, reply):
    """After an error for its `PING`, Sidekiq never sent the write that saves a failed job."""
    rig = Rig()
    client = rig.connect()
    client.call(earlier)
    rig.crash()
    assert client.call(check) == [reply]
    assert client.waited_s < (3 if reply == "UNAVAILABLE" else 0.6)
    assert client.call("GET k") == ["UNAVAILABLE"]


# ---------------------------------------------------------------------- workers

WORKERS = [
    "MULTI; ZADD app:unacked_index 1 t; HSET app:unacked t m; EXEC",
    fetch(),
    fetch(prefix="app:"),
    "SADD _kombu.binding.celery.pidbox w",
    """PUBLISH /0.celeryev/worker.heartbeat '{"routing_key": "worker.heartbeat"}'""",
    """PUBLISH /0.celery.pidbox '{"body": "eyJtZXRob2QiOiAiaGVsbG8iLCAi"}'""",
    "LPUSH 1.reply.celery.pidbox pong",
    "RPUSH celery-taskset-meta-1.j result",
    "MULTI; HSET rq:worker:w last_heartbeat now; EXPIRE rq:worker:w 60; EXEC",
    "SET rq:scheduler-lock:default 1",
    dramatiq("ack"),
]
OTHERS = [
    "INCR unacked_count",
    "HSET unacked t m",
    fetch(queue="1.reply.celery.pidbox"),
    fetch(queue=BROKER_ID),
    "EVALSHA abc 3 orders unacked_index q",
    "HGETALL rq:worker:w",
    "GET celery-task-meta-1",
    "SMEMBERS _kombu.binding.celery",
    """LPUSH celery '{"retries": 0, "parent_id": null, "delivery_tag": "t"}'""",
    dramatiq("enqueue"),
]
KEEPALIVE = b">2\r\n+quorate-waiting\r\n+...."


def new_connection_in_an_outage(**settings):
    rig = Rig(**settings)
    rig.connect(REDIS_PY).call("HELLO 3")
    rig.crash()
    client = rig.connect(REDIS_PY)
    client.call("HELLO 3")
    return rig, client


@pytest.mark.parametrize("commands", WORKERS)
@pytest.mark.long
def test_worker_waits_for_the_end_of_an_outage_and_does_not_time_out(commands):
    """Celery's and RQ's workers exited at the error, and Celery's lost the task that it held."""
    rig, client = new_connection_in_an_outage()
    client.begin(commands)
    rig.run(8)
    sent = client.take()
    assert KEEPALIVE in sent
    rig.restart()
    rig.run(1)
    push_end, _, reply = client.take().partition(b"\r\n")
    assert not push_end.strip(b".")
    assert reply.startswith((b"*", b"+OK", b":", b"~", b"-NOSCRIPT"))


@pytest.mark.parametrize("command", OTHERS)
@pytest.mark.long
def test_web_request_on_a_new_connection_fails_within_seconds(command):
    rig, client = new_connection_in_an_outage()
    assert client.call(command)[0] in {"NOTEXECUTED", "UNAVAILABLE"}
    assert rig.scheduler.now < 7_000_000


@pytest.mark.parametrize("library", [REDIS_PY, "go-redis 9.7.3"])
def test_worker_that_would_time_out_and_resend_gets_an_error(library):
    """The keepalive needs redis-py and RESP3."""
    rig = Rig()
    client = rig.connect(library)
    client.call("ZREM unacked_index t")
    crash_before_reply(rig, client, "INCR n")
    assert client.replies(1) == ["UNKNOWN"]


def test_celerys_remote_control_makes_no_other_client_wait():
    rig = Rig()
    rig.connect(REDIS_PY).call('BRPOP "1.reply.celery.pidbox\\x06\\x169" 0.01')
    rig.crash()
    assert rig.connect(REDIS_PY).call("PING") == [b"PONG"]


def test_explicit_timeout_applies_to_workers_too():
    _, client = new_connection_in_an_outage(timeout_us=500_000)
    assert client.call(WORKERS[1]) == ["NOTEXECUTED"]


@pytest.mark.parametrize(
    ("sign", "is_same_connection", "command"),
    [
        (WORKERS[1], True, "PING"),
        ('BRPOP q "q\\x06\\x163" 0.01', True, "PING"),
        (store_result("1", "SUCCESS"), True, "INCR n"),
        (dramatiq("fetch"), False, dramatiq("enqueue")),
    ],
)
def test_worker_is_remembered(sign, is_same_connection, command):
    rig = Rig()
    first, second = rig.connect(), rig.connect()
    first.call(sign)
    rig.crash()
    client = first if is_same_connection else second
    client.begin(command)
    rig.run(8)
    assert (client.take(), client.is_closed) == (b"", False)


@pytest.mark.parametrize(
    "commands",
    [
        "PING",
        'MULTI; LLEN q; LLEN "q\\x06\\x163"; EXEC',
        "SMEMBERS _kombu.binding.q",
        "MULTI; SADD _kombu.binding.q q; SADD _kombu.binding_permanent.q q; EXEC",
        "SET unacked_mutex t NX",
    ],
)
@pytest.mark.long
def test_new_celery_connection_waits_beside_a_worker_until_it_sends_a_task(commands):
    """A task that retries opens one, and was dropped after an error."""
    rig = Rig()
    rig.connect(REDIS_PY).call('BRPOP q "q\\x06\\x163" 0.01')
    client = rig.connect(None if commands == "PING" else REDIS_PY)
    client.call("PING")
    rig.crash()
    client.begin(commands)
    rig.run(8)
    rig.restart()
    assert not any(isinstance(each, str) for each in client.replies(commands.count(";") + 1))
    rig.crash()
    rig.run(0.1)
    assert client.call("LPUSH q task") + client.call("LLEN q") == ["NOTEXECUTED", "UNAVAILABLE"]


def test_task_that_sends_a_task_waits_beside_its_worker():
    rig = Rig()
    rig.connect(REDIS_PY).call(POLL)
    client = rig.connect()
    client.call("PING")
    rig.crash()
    client.begin(celery_task("1", retries=1))
    rig.run(8)
    rig.restart()
    assert client.replies(1) == [1]


def test_second_ping_of_a_new_celery_connection_waits_too():
    """redis-py checks the connection's health, and then Celery sends its own `PING`."""
    rig = Rig()
    rig.connect(REDIS_PY).call('BRPOP q "q\\x06\\x163" 0.01')
    client = rig.connect(REDIS_PY)
    assert client.call("PING") == [b"PONG"]
    rig.crash()
    client.begin("PING")
    rig.run(8)
    rig.restart()
    assert client.replies(1) == [b"PONG"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("library", "pop", "gives_up_s"),
    [(None, "BRPOP queue:a 2", 5), ("redis-rb 6.0", "BRPOP l 2", 3)],
)
def test_pop_fails_before_a_client_gives_up_without_disconnecting(library, pop, gives_up_s):
    rig = Rig()
    client = rig.connect(library)
    rig.crash()
    assert client.call(pop) == ["NOTEXECUTED"]
    assert client.waited_s < gives_up_s


@pytest.mark.long
@pytest.mark.parametrize("backend", [BACKEND, REDIS_PY])
def test_read_of_a_result_waits_only_while_its_task_runs_here(backend):
    """A worker reads before it stores a result, and recorded a success as a failure."""
    rig = Rig()
    worker = rig.connect(REDIS_PY)
    worker.call('BRPOP q "q\\x06\\x163" 0.01')
    for task in ("running", "finished"):
        worker.call(f"""MULTI; HSET unacked t '{{"correlation_id": "{task}"}}'; EXEC""")
    rig.connect(backend).call(store_result("finished", "SUCCESS"))
    rig.crash()
    clients = {task: rig.connect(backend) for task in ("running", "finished", "elsewhere")}
    for task, client in clients.items():
        client.begin(f"GET celery-task-meta-{task}")
    rig.run(5)
    assert [client.is_closed for client in clients.values()] == [False, True, True]
    write = "MULTI; INCR n; GET celery-task-meta-running; EXEC"
    assert rig.connect(REDIS_PY).call(write)[3] == "NOTEXECUTED"
    rig.restart()
    assert clients["running"].replies(1) == [None]


@pytest.mark.long
def test_running_task_is_learnt_from_the_reply_to_the_next_kombus_script():
    rig = Rig()
    worker = rig.connect(REDIS_PY)
    clients = {task: rig.connect(BACKEND) for task in ("running", "queued")}
    (sha,) = worker.call("""SCRIPT LOAD "return {1, redis.call('RPOP', KEYS[3]), 't'}\"""")
    worker.call(f"{celery_task('running')}; {celery_task('queued')}")
    worker.call(fetch(sha.decode()))
    rig.crash()
    for task, client in clients.items():
        client.begin(f"GET celery-task-meta-{task}")
    rig.run(5)
    assert [client.is_closed for client in clients.values()] == [False, True]


def test_task_that_the_next_kombu_resends_is_not_stored_twice():
    rig = Rig()
    client = rig.connect(REDIS_PY)
    client.call("SET n 0")
    crash_before_reply(rig, client, f"{celery_task('a', 0)}; {WAKE}")
    assert client.replies(3) == ["UNKNOWN"] * 3
    rig.restart()
    assert client.call(f"{celery_task('a', 1)}; {WAKE}") == ["UNKNOWN"] * 3
    assert client.call(f"{celery_task('b', 1)}; {WAKE}") == [2, 2, b"OK"]


def test_task_that_celery_resends_after_an_error_is_not_stored_twice():
    """Celery retries a publish three times, whatever the error."""
    rig = Rig()
    client = rig.connect(REDIS_PY)
    push = celery_task
    client.call("SET n 0")
    crash_before_reply(rig, client, push("a", 0))
    assert client.replies(1) + client.call(push("b", 0)) == ["UNKNOWN", "NOTEXECUTED"]
    rig.restart()
    assert [client.call(push("a", tag)) for tag in (1, 2, 3)] == [["UNKNOWN"]] * 3
    assert client.call(push("b", 1)) + client.call(push("a", 4)) == [2, 3]


@pytest.mark.long
def test_transaction_is_answered_in_time_although_its_last_part_needs_a_node():
    rig = Rig()
    client = rig.connect(REDIS_PY)
    client.begin("MULTI; INCR n; CLIENT ID; EXEC")
    rig.until(lambda: client.client.execution.written_on is not None, 0.000_01)
    rig.crash()
    assert client.replies(4)[3] == [1, "UNKNOWN"]
    assert client.waited_s < 5
