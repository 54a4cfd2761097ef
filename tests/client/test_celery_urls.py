"""The URLs that select `quorate.celery`, and the reports that must not show their passwords."""

import copy
import os
import pickle
import subprocess
import sys
from urllib.parse import urlsplit

import pytest
import redis
from tests.client.test_celery_workers import EVENTLET, POOLS, soak
from tests.integration.job_workers import awaiting_results, jobs_module, worker
from tests.support.eventually import HANG_S, eventually

pytestmark = [pytest.mark.lowest_versions, pytest.mark.long]

celery = pytest.importorskip("celery")
Transport = pytest.importorskip("quorate.celery").Transport

LOGIN = "shop:open%2F%3Bsesame"
HOSTS = "127.0.0.1:1,127.0.0.1:2,[::1]:3"
URL = f"quorate+rediss://{LOGIN}@{HOSTS}/3?visibility_timeout=30&ssl_ca_certs=ca.crt"
FIRST = URL.replace(HOSTS, "127.0.0.1:1")
PLAIN = [f"redis://{LOGIN}@127.0.0.1:{port}/3" for port in (1, 2)]
RECOMMENDED = f"{FIRST};rediss://127.0.0.1:2/3;rediss://[::1]:3/3"
FORMS = {
    "recommended": RECOMMENDED,
    "commas": URL,
    "one prefix": f"{FIRST};rediss://127.0.0.1:2;rediss://[::1]:3",
    "each prefix": ";".join(URL.replace(HOSTS, host) for host in HOSTS.split(",")),
    "list": [FIRST, "quorate+rediss://127.0.0.1:2/3", f"rediss://{LOGIN}@[::1]:3"],
    "later TLS": FIRST.replace("rediss", "redis") + ";rediss://127.0.0.1:2;redis://[::1]:3;",
}


def new_app(**settings):
    app = celery.Celery(set_as_current=False)
    app.conf.update(settings)
    return app


def run(directory, *arguments, **variables):
    command, variables = [sys.executable, *arguments], os.environ | variables
    done = subprocess.run(
        command, cwd=directory, env=variables, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout + done.stderr


@pytest.mark.parametrize("form", FORMS)
def test_url_selects_the_transport_for_good(form):
    """kombu would go on to the next URL with its own transport, which loses tasks."""
    options = {"visibility_timeout": 3600, "global_keyprefix": "shop:"}
    app = new_app(
        broker_url=FORMS[form], broker_transport="redis", broker_transport_options=options
    )
    broker = app.connection()
    clone, unpickled = app.connection().clone(), pickle.loads(pickle.dumps(app.connection()))
    for each in (broker, clone, copy.copy(clone), unpickled):
        for _ in HOSTS.split(","):
            assert type(each.transport) is Transport
            assert each.as_uri() == RECOMMENDED.replace(LOGIN, "shop:**")
            assert each.as_uri(include_password=True) == FIRST.removeprefix("quorate+")  # Flower
            assert each.transport_options == options | {"visibility_timeout": 30}
            each.collect()  # as after a connection error
            each.maybe_switch_next()
    assert app.conf.broker_transport_options["visibility_timeout"] == 3600


def test_urllib_parses_the_displayed_url():
    shown = new_app(broker_url="quorate+redis://127.0.0.1:1,127.0.0.1:2").connection().as_uri()
    assert urlsplit(shown).port == 1


def test_read_and_write_urls_select_their_own_transports():
    app = new_app(broker_read_url=URL, broker_write_url=PLAIN[0])
    assert type(app.connection_for_read().transport) is Transport
    assert type(app.connection_for_write().transport) is not Transport


@pytest.mark.parametrize(
    ("url", "advice"),
    [
        *((f"quorate+redis://shop:open{c}sesame@127.0.0.1:1", "percent-encode") for c in "/?#;"),
        *((f"quorate+redis://shop:1{c}sesame@127.0.0.1:1", "percent-encode") for c in "/?#;"),
        ("quorate+redis://127.0.0.1:port", "HOST:PORT"),
        ("quorate+redis://127.0.0.1:1/jobs", "NUMBER"),
        ("quorate+redsis://shop:sesame@127.0.0.1:1", "start it with"),
        ("quorate://shop:sesame@127.0.0.1:1", "start it with"),
        ("quorate+redis://127.0.0.1:1?visibility_timout=30", "can set only visibility_timeout"),
        ("quorate+redis://127.0.0.1:1?password=sesame", "can set only"),
        *((f"{FIRST}&retry_timeout={each}", "above 0") for each in ("", "0", "5s", "nan", "inf")),
        ("quorate+redis://127.0.0.1:1;redis://127.0.0.1:2?ssl_ca_certs=ca.crt", "set the query"),
        ("quorate+redis://127.0.0.1:1;redis://127.0.0.1:2/3", "set the database"),
        ("quorate+redis://127.0.0.1:1;redis://shop:sesame@127.0.0.1:2", "set the login"),
        (f"{FIRST}&ssl_cert_reqs=yes", "required, optional or none"),
    ],
)
def test_bad_url_is_explained_without_its_password(url, advice):
    app = new_app(broker_url=url)
    with pytest.raises(ValueError, match=advice) as raised:
        app.connection().connect()
    assert "sesame" not in str(raised.value)
    if "redis://" in url:
        assert "sesame" not in app.bugreport()


def test_backend_checks_its_url_like_the_broker():
    with pytest.raises(ValueError, match="can set only"):
        _ = new_app(result_backend="quorate+redis://127.0.0.1:1?retry_timout=3").backend


@pytest.mark.parametrize(
    "url",
    [
        *(f"{scheme}://127.0.0.1:1" for scheme in ("sentinel", "valkey", "quorate")),
        *(f"redis://127.0.0.1:1/0{end}" for end in ("#x", "?socket_timeout=0")),
        f"{PLAIN[0]}?a=b;redis://127.0.0.1:2/4",
    ],
)
def test_broker_transport_still_accepts_what_it_ignored(url):
    app = new_app(broker_url=url, broker_transport="quorate.celery:Transport")
    assert app.connection().as_uri().startswith("redis://")  # which Flower can use


@pytest.mark.parametrize("url", [*FORMS.values(), PLAIN, ";".join(PLAIN), PLAIN[0]])
@pytest.mark.parametrize(
    ("namespace", "name"),
    [
        (None, "broker_url"),
        (None, "broker_read_url"),
        (None, "broker_write_url"),
        (None, "BROKER_URL"),
        ("CELERY", "CELERY_BROKER_URL"),
        ("CELERY", "CELERY_REDBEAT_REDIS_URL"),
    ],
)
def test_settings_show_no_password(namespace, name, url):
    app = celery.Celery(set_as_current=False)
    app.config_from_object({name: url}, namespace=namespace)
    shown = repr(app.conf.table())
    assert "sesame" not in shown
    assert "shop:********@127.0.0.1:1" in shown


@pytest.mark.parametrize("form", FORMS)
def test_connection_shows_no_password(form):
    broker = new_app(broker_url=FORMS[form]).connection()
    stats = broker.info()
    assert stats.pop("password") == "open/;sesame"  # as a worker does
    assert "sesame" not in repr([stats, broker, broker.as_uri()])


@pytest.mark.parametrize("prefix", ["quorate+", "quorate.celery:Backend+"])
@pytest.mark.parametrize(
    "url", [";".join(PLAIN), *(each.removeprefix("quorate+") for each in (URL, RECOMMENDED))]
)
def test_backend_shows_no_password(prefix, url):
    app = new_app(broker_url=URL, result_backend=prefix + url)
    assert "sesame" not in app.bugreport() + app.backend.as_uri()


def test_other_settings_are_left_to_celery():
    table = new_app(
        broker_url="amqp://shop:sesame@127.0.0.1:1//",
        result_backend="db+postgresql://shop:sesame@127.0.0.1:1/shop",
        secret_url="redis://127.0.0.1:1/sesame",
        layers={"hosts": [{"address": PLAIN[0], "password": "sesame"}]},
        cache="redis://127.0.0.1:1?password=sesame",
        imports=("shop", "http://127.0.0.1:1/@shop"),
    ).conf.table()
    assert "sesame" not in repr(table)
    assert table["imports"] == ("shop", "http://127.0.0.1:1/@shop")


def test_report_of_an_application_that_never_imports_quorate(tmp_path):
    settings = f"CELERY_BROKER_URL = CELERY_RESULT_BACKEND = {URL!r}"
    (tmp_path / "settings.py").write_text(settings)
    (tmp_path / "shop.py").write_text(
        "import celery\napp = celery.Celery()\n"
        "app.config_from_object('settings', namespace='CELERY')"
    )
    report = run(tmp_path, "-m", "celery", "--app=shop", "report")
    assert "transport:quorate" in report
    assert "sesame" not in report


def test_other_users_of_kombu_load_only_the_alias(tmp_path):
    modules = run(tmp_path, "-c", "import sys, kombu.serialization; print(*sys.modules)").split()
    assert [name for name in modules if name.startswith("quorate")] == ["quorate_kombu"]


@pytest.mark.fresh_processes
@pytest.mark.processes
@pytest.mark.parametrize("pool", ["gevent", *soak("prefork", "solo", "threads"), EVENTLET])
def test_worker_with_only_the_url_can_fail_at_startup(tmp_path, pool):
    """Celery loads a green pool's transport after `worker_init`, and the worker waited silently."""
    source = """
import celery
app = celery.Celery(broker="quorate+redis://127.0.0.1:1/0?retry_timeout=0.2")
app.conf.broker_connection_retry_on_startup = False
"""
    (tmp_path / "shop.py").write_text(source)
    command = [sys.executable, "-m", "celery", "--app=shop", "worker", "-c1", f"--pool={pool}"]
    done = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, check=False, timeout=HANG_S
    )
    assert done.returncode == 1, done.stderr
    assert "broker_connection_retry_on_startup" in done.stderr, done.stderr


@pytest.mark.fresh_processes
@pytest.mark.processes
@pytest.mark.parametrize("pool", ["spawn", *soak(*POOLS), EVENTLET])
def test_worker_needs_only_the_url(one_node, tmp_path, monkeypatch, capfd, pool):
    with one_node.redis(1) as plain:
        plain.execute_command("ACL SETUSER shop on >open/;sesame ~* &* +@all")
    url = f"quorate+redis://{LOGIN}@{one_node.servers[0]}/3?visibility_timeout=30&retry_timeout=600"
    source = """
import asyncio, celery
app = celery.Celery()
app.conf.task_reject_on_worker_lost = True
app.conf.worker_proc_alive_timeout = 1000  # a spawned child imports everything again

@app.task
def describe():
    with app.connection_for_write() as broker:
        channel = broker.default_channel
        return [type(channel).__module__, channel.visibility_timeout, channel.client.acl_whoami()]

@app.task(acks_late=True)
def cancel_once():
    if app.backend.client.incr(cancel_once.request.id) == 1:
        raise asyncio.CancelledError  # Celery alone would never settle the task
"""
    shop = jobs_module(tmp_path, monkeypatch, f"url_{pool}", source)
    shop.app.conf.update(broker_url=url, result_backend=url)
    spawn = "import billiard, celery.__main__ as m; billiard.set_start_method('spawn'); m.main()"
    (tmp_path / "spawning.py").write_text(f"if __name__ == '__main__': {spawn}")
    program, pool_option = "celery", f"--pool={pool}"
    if pool == "spawn":
        program, pool_option = "spawning", "--pool=prefork"
        monkeypatch.setenv("FORKED_BY_MULTIPROCESSING", "1")  # Celery 5.6 needs it to spawn
    options = [f"--app=url_{pool}", f"--broker={url}", f"--result-backend={url}"]
    command = [program, *options, "worker", pool_option, "-c1", "--without-mingle", "-lINFO"]
    with shop.app as app, awaiting_results(app), worker(tmp_path, *command):
        assert shop.describe.delay().get(HANG_S) == ["quorate.celery.transport", 30, "shop"]
        if pool not in ("spawn", "prefork"):  # their children report any exception as a failure
            assert shop.cancel_once.delay().get(HANG_S) is None
        inspect = app.control.inspect(limit=1)
        replies = [eventually(ask, "the worker replies") for ask in (inspect.stats, inspect.conf)]
    output = "".join(capfd.readouterr())
    assert "quorate+redis://shop:**@" in output
    assert "sesame" not in output + repr(replies)
    with redis.Redis(*one_node.address(1), db=3) as plain:
        assert plain.exists("_kombu.binding.celery")
