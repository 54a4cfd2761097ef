"""The production setups in the Celery and RQ guides work as printed, with TLS and a user.

The tests replace only the nodes' addresses, the path of the CA file, and the password.
"""

import re
import sys
from datetime import timedelta
from pathlib import Path

import celery
import pytest
import redis
from kombu.exceptions import OperationalError
from tests.integration.job_workers import awaiting_results, jobs_module, worker
from tests.support.cluster import ProcessCluster
from tests.support.eventually import HANG_S, eventually

import quorate
from quorate.runtime.net.local_ports import LOOPBACK
from quorate.runtime.tls.certificate_authority import CertificateAuthority

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.filterwarnings("ignore")]

GUIDES = Path(__file__).parents[3] / "docs/develop/programs"
PASSWORD = "needs/quoting@;,%41#"
CELERY_TASKS = """
@app.task(bind=True)
def total(task, numbers):
    if not task.request.retries:
        raise task.retry(countdown=0.01)
    return sum(numbers)
"""


def section(guide, title="In production"):
    return (GUIDES / guide).read_text().split(f"## {title}\n")[1].split("\n## ")[0]


def blocks(guide, language, title="In production"):
    return re.findall(rf"```{language}\n(.*?)```", section(guide, title), re.DOTALL)


def settings(guide, cluster, *, ca=None, host=LOOPBACK):
    source = blocks(guide, "python")[0]
    source = re.sub(r"db(\d):7001", lambda node: f"{host}:{cluster.port(int(node[1]))}", source)
    return source.replace("/etc/shop", str(ca or cluster.local.tls_dir))


def names_in(source):
    names = {}
    exec(source, names)
    return names


def connect(cluster, node, **login):
    login = login or {"password": cluster.local.access.password}
    ca = str(cluster.local.tls_dir / "ca.crt")
    return redis.Redis(*cluster.address(node), ssl=True, ssl_ca_certs=ca, **login)


def ask(cluster, node, *command):
    with connect(cluster, node) as administrator:
        return administrator.execute_command(*command)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with ProcessCluster(tmp_path_factory.mktemp("guides"), secure=True) as cluster:
        cluster.start()
        for guide in ("celery.md", "rq.md"):
            ask(cluster, 1, *blocks(guide, "text")[0].replace("PASSWORD", PASSWORD).split())
        yield cluster


@pytest.fixture(autouse=True)
def _password(monkeypatch):
    monkeypatch.setenv("JOBS_PASSWORD", PASSWORD)


@pytest.fixture
def _nothing_is_rejected(cluster):
    """Finds the missing permissions whose errors a library ignores."""
    for node in cluster.nodes:
        ask(cluster, node, "ACL", "LOG", "RESET")
    yield
    entries = [entry for node in cluster.nodes for entry in ask(cluster, node, "ACL LOG")]
    assert {entry["object"] for entry in entries} == set()


@pytest.mark.usefixtures("_nothing_is_rejected")
def test_celery_runs_tasks_and_obeys_remote_control(cluster, tmp_path, monkeypatch):
    source = settings("celery.md", cluster) + CELERY_TASKS
    shop = jobs_module(tmp_path, monkeypatch, "secure_shop", source)
    app, total = shop.app, shop.total
    command = ("celery", "--app=secure_shop", "worker", "--concurrency=1", "--task-events")
    with app, awaiting_results(app), worker(tmp_path, *command):
        total.apply_async(([],), countdown=3600)
        assert total.apply_async(([1, 2],), priority=9).get(HANG_S) == 3
        assert celery.chord([total.s([1]), total.s([2, 3])])(total.s()).get(HANG_S) == 6
        assert eventually(app.control.inspect(limit=1).scheduled, "the worker replies")
        with app.connection_for_read() as connection:  # as Flower does
            app.events.Receiver(connection).capture(limit=1, timeout=HANG_S)
    assert ask(cluster, 1, "LLEN", "celery") == 1  # the shutdown has returned the scheduled task


@pytest.mark.usefixtures("_nothing_is_rejected")
def test_django_settings_take_the_production_url(cluster, monkeypatch):
    monkeypatch.setenv("JOBS_URL", names_in(settings("celery.md", cluster))["url"])
    with celery.Celery(set_as_current=False) as app:
        app.config_from_object(
            names_in(blocks("celery.md", "python", "Django")[0]), namespace="CELERY"
        )
        with app.connection_for_write() as broker:
            assert broker.default_channel.client.exists("celery-missing") == 0
        assert app.backend.get_state("some-task") == "PENDING"
        assert "quoting" not in app.bugreport()


@pytest.mark.usefixtures("_nothing_is_rejected")
@pytest.mark.parametrize("kind", ["Worker", pytest.param("SpawnWorker", marks=pytest.mark.soak)])
def test_rq_runs_jobs_and_obeys_remote_control(cluster, tmp_path, monkeypatch, kind):
    commands = pytest.importorskip("rq.command")
    jobs_module(tmp_path, monkeypatch, "settings", settings("rq.md", cluster))
    queue = names_in(blocks("rq.md", "python")[1])["queue"]
    del sys.modules["settings"]
    _, *arguments = blocks("rq.md", "sh")[0].split()
    with queue.connection, worker(tmp_path, "rq.cli", *arguments, f"--worker-class=rq.{kind}"):
        scheduled = queue.enqueue_in(timedelta(0), "math.sqrt", 4, result_ttl=-1)
        dependent = queue.enqueue("math.sqrt", 9, depends_on=scheduled)
        assert eventually(dependent.return_value, "both jobs have run") == 3
        endless = queue.enqueue("signal.pause")
        eventually(lambda: endless.is_started, "the job has started")
        commands.send_stop_job_command(queue.connection, endless.id)
        eventually(lambda: endless.is_stopped, "the job has stopped")
        queue.delete()


def test_add_ons_may_take_their_locks(cluster):
    """Sends the commands of RedBeat and celery-singleton, which are not installed."""
    ask(cluster, 1, *blocks("celery.md", "text", "Flower and other add-ons")[0].split())
    with connect(cluster, 1, username="celery", password=PASSWORD) as client:
        with client.lock("redbeat::lock", timeout=HANG_S) as lock:
            assert lock.extend(HANG_S)
        assert client.set("SINGLETONLOCK_digest", "some-task", nx=True)


@pytest.mark.parametrize("user", ["celery", "rq"])
def test_user_cannot_reach_other_data(cluster, user):
    with connect(cluster, 1, username=user, password=PASSWORD) as client:
        for command in ("GET other", "PUBLISH other x", "SCAN 0", "FLUSHDB", "SCRIPT FLUSH"):
            with pytest.raises(redis.exceptions.NoPermissionError):
                client.execute_command(*command.split())


@pytest.mark.parametrize(
    ("mistake", "error"),
    [
        ("ca", "certificate verify failed"),
        ("host", "certificate verify failed"),
        ("password", "invalid username-password pair"),
    ],
)
def test_mistake_fails_without_waiting(cluster, tmp_path, monkeypatch, mistake, error):
    """A client that took the mistake for an outage would retry for an hour."""
    assert error in section("celery.md")
    assert error in section("rq.md")
    CertificateAuthority.create(tmp_path / "other")
    changes = {"ca": {"ca": tmp_path / "other"}, "host": {"host": "localhost"}}.get(mistake, {})
    if mistake == "password":
        monkeypatch.setenv("JOBS_PASSWORD", "wrong")

    with names_in(settings("celery.md", cluster, **changes))["app"] as app:
        # Each of kombu's retries has only a second, in which a busy machine may not even connect.
        app.conf.broker_transport_options |= {"retry_timeout": 3600, "max_retries": 0}
        app.conf.result_backend = app.conf.result_backend.replace("?", "?retry_timeout=3600&")
        # kombu's shared pool ignores the TLS options, and may hold another test's connection.
        with app.connection_for_write() as broker, pytest.raises(OperationalError, match=error):
            app.send_task("total", connection=broker, ignore_result=True, retry=False)
        with pytest.raises(redis.ConnectionError, match=error):
            app.backend.get_state("some-task")

    url = names_in(settings("rq.md", cluster, **changes))["REDIS_URL"]
    client = quorate.Redis.from_url(url, retry_timeout=3600)
    with client, pytest.raises(redis.ConnectionError, match=error):
        client.exists("rq:queues")
