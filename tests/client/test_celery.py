"""`quorate.celery`, also with the oldest Celery. `test_job_queues.py` has workers under faults."""

import asyncio
import contextlib
import threading

import pytest
import redis
from tests.integration.job_workers import awaiting_results, celery_jobs, check_each_ran_once, worker
from tests.integration.lossy_proxy import losing_reply
from tests.support.cluster import SteadyCluster
from tests.support.eventually import HANG_S

import quorate

celery = pytest.importorskip("celery")
OperationalError = pytest.importorskip("kombu.exceptions").OperationalError
pytestmark = [pytest.mark.processes, pytest.mark.smoke, pytest.mark.lowest_versions]

TRANSPORT = "quorate.celery:Transport"


def test_task_with_a_lost_reply_is_received_once(one_node, key):
    with losing_reply(one_node.address(1), b"QUORATE.ATTEMPT") as port:
        app = celery.Celery(broker=f"redis://127.0.0.1:{port}/3", set_as_current=False)
        app.conf.broker_transport = TRANSPORT
        with app, app.connection_for_read() as broker, broker.SimpleQueue(key) as queue:
            queue.put("first")
            queue.put("second")
            assert queue.get(timeout=HANG_S).payload == "first"
            with redis.Redis(*one_node.address(1), db=3) as plain:
                assert plain.llen(key) == 1


def test_transport_stays_after_an_outage(one_node):
    """kombu went on to the next URL with its plain transport, which loses tasks."""
    app = celery.Celery(broker=[f"redis://{one_node.servers[0]}"] * 2, set_as_current=False)
    app.conf.broker_transport = TRANSPORT
    with app, app.connection_for_read() as broker:
        before = type(broker.transport)
        broker.maybe_switch_next()
        assert type(broker.transport) is before


@pytest.mark.long
def test_rediss_is_encrypted(tmp_path):
    """Without options for TLS, the password was sent in plain text."""
    with SteadyCluster.create(tmp_path, nodes=1, secure=True) as cluster:
        cluster.start()
        asyncio.run(cluster.wait_until_serving(HANG_S))
        app = celery.Celery(broker=f"rediss://{cluster.servers[0]}", set_as_current=False)
        app.conf.broker_transport = TRANSPORT
        with (
            app,
            app.connection_for_read() as broker,
            pytest.raises(redis.ConnectionError, match="CERTIFICATE_VERIFY_FAILED"),
        ):
            broker.transport.create_channel(broker.transport)


def new_app(url, **settings):
    app = celery.Celery(broker=url, set_as_current=False)
    app.conf.update(broker_transport=TRANSPORT, **settings)
    return app


def test_reports_have_no_password(one_node, key):
    """`inspect stats` showed the broker's URL, and `inspect conf` the backend's."""
    url = f"redis://{key.encode().hex()}:hidden%2Fwords@{one_node.servers[0]}/3"
    app = new_app(f"{url};{url}", result_backend=f"quorate.celery:Backend+{url};{url}")
    with app, app.connection() as broker, one_node.redis(1) as plain:
        stats = broker.info()
        assert stats.pop("password") == "hidden/words"  # as a worker does
        reports = [stats, broker, app.bugreport(), app.conf.table(), app.backend.as_uri()]
        assert "hidden" not in repr(reports)
        assert broker.as_uri(include_password=True) == url
        plain.execute_command("ACL SETUSER", key.encode().hex(), "on", ">hidden/words", "+@all")
        with broker.clone() as clone:
            assert clone.default_channel.client.acl_whoami() == key.encode().hex()
        plain.acl_deluser(key.encode().hex())


@pytest.mark.long
def test_prefork_worker(start_cluster, tmp_path, monkeypatch):
    cluster = start_cluster(nodes=1)
    jobs = celery_jobs(tmp_path, monkeypatch, "one_job", cluster.servers)
    options = ["--concurrency=1", "--without-mingle"]
    with (
        jobs.app,
        awaiting_results(jobs.app),
        jobs.store,
        worker(tmp_path, "celery", "-A", "one_job", "worker", *options),
    ):
        assert jobs.work.delay(0).get(HANG_S) == 0
        check_each_ran_once(jobs.store, 1)


# ---------------------------------------------------------------------- long outages

IMPATIENT = {"broker_transport_options": {"retry_timeout": 0.2}}


@contextlib.contextmanager
def outage_at(node, marker):
    """Yields a URL and an event. An outage lasts from the reply after `marker` to the event."""
    restored = threading.Event()
    with losing_reply(node.address(1), marker, restored=restored) as port:
        yield f"redis://127.0.0.1:{port}/3", restored


@pytest.mark.long
def test_task_with_an_unknown_outcome_is_not_sent_again(one_node, key):
    """kombu's retry sent it a second time."""
    with outage_at(one_node, b"LPUSH") as (url, restored), new_app(url, **IMPATIENT) as app:
        policy = {"errback": lambda *_: restored.set()}
        with pytest.raises(OperationalError, match="may have been sent") as raised:
            app.send_task("work", queue=key, retry_policy=policy)
    assert isinstance(raised.value.__cause__, quorate.OutcomeUnknownError)
    with redis.Redis(*one_node.address(1), db=3) as plain:
        assert plain.llen(key) == 1


@pytest.mark.long
def test_reconnecting_has_its_own_timeout(one_node, key):
    """Each of kombu's retries waited for `retry_timeout`."""
    errors = []

    def end_outage_at_second(error, _interval):
        errors.append(str(error))
        if len(errors) == 2:
            restored.set()

    with outage_at(one_node, b"SADD") as (url, restored), new_app(url, **IMPATIENT) as app:
        app.send_task("work", queue=key, retry_policy={"errback": end_outage_at_second})
    assert "for 0.2 s" in errors[0]
    assert "for 1 s" in errors[1]
    with redis.Redis(*one_node.address(1), db=3) as plain:
        assert plain.llen(key) == 1


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:Call to deprecated setex")
def test_sending_does_not_retry_the_backend(one_node, key):
    """`delay` waited for `retry_timeout` 22 times."""
    with outage_at(one_node, b"SUBSCRIBE") as (url, restored):
        app = new_app(
            f"redis://{one_node.servers[0]}/3",
            result_backend=f"quorate.celery:Backend+{url}?retry_timeout=0.2",
            result_backend_transport_options={"retry_policy": {"max_retries": None}},
        )
        with app, awaiting_results(app):
            with pytest.raises(OperationalError, match="not subscribed"):
                app.send_task("work", queue=key, task_id=key)
            restored.set()
            app.backend.mark_as_done(key, 7)
            assert app.send_task("work", queue=key, task_id=key).get(HANG_S) == 7
            assert app.backend.client.llen(key) == 1


@pytest.mark.parametrize(("settings", "timeout_s"), [({}, None), ({"redis_socket_timeout": 9}, 9)])
def test_backend_takes_only_a_chosen_socket_timeout(one_node, settings, timeout_s):
    """With Celery's default, `delay` waited two minutes for frozen nodes."""
    url = f"redis://{one_node.servers[0]}"
    with new_app(url, result_backend=f"quorate.celery:Backend+{url}", **settings) as app:
        assert app.backend.client.get_connection_kwargs().get("socket_timeout") == timeout_s


@pytest.mark.long
def test_taken_task_is_kept_until_it_is_recorded(one_node, key):
    """The worker dropped its only copy at the connection error."""
    with (
        outage_at(one_node, b"ZADD") as (url, restored),
        new_app(url, **IMPATIENT) as app,
        app.connection() as broker,
        broker.SimpleQueue(key) as queue,
    ):
        queue.put("task")
        threading.Timer(1.5, restored.set).start()  # several times `retry_timeout`
        message = queue.get(timeout=HANG_S)
        message.ack()
        assert message.payload == "task"
