"""A Celery or kombu whose internals have changed stops a process at startup."""

# These tests replace private methods, of which only the signatures matter.
# ruff: noqa: ARG005, SLF001

import functools
import py_compile
import re
import subprocess
import sys
from importlib.machinery import SourcelessFileLoader
from pathlib import Path

import celery
import kombu
import pytest
from celery.concurrency import prefork
from celery.exceptions import ImproperlyConfigured
from celery.worker import request
from kombu.transport import redis as kombu_redis
from kombu.transport.virtual import base as virtual
from tests.integration.celery_fleet import Fleet
from tests.support.eventually import HANG_S

from quorate.celery.compatibility import check

pytestmark = [pytest.mark.long, pytest.mark.lowest_versions]

RENAME = """
from kombu.transport.redis import Channel
Channel._start_pop = Channel._brpop_start
del Channel._brpop_start
"""


@pytest.fixture
def edit(monkeypatch, tmp_path):
    """Gives a module the bytecode of an edited source file, and no source."""

    def edit(module, old, new):
        source, bytecode = tmp_path / "module.py", tmp_path / "module.pyc"
        source.write_text(Path(module.__file__).read_text().replace(old, new))
        py_compile.compile(source, bytecode)
        source.unlink()
        loader = SourcelessFileLoader(module.__name__, str(bytecode))
        monkeypatch.setattr(module.__spec__, "loader", loader)

    return edit


def test_message_names_each_change_the_versions_and_the_remedy(monkeypatch):
    monkeypatch.delattr(kombu_redis.Channel, "_brpop_read")
    monkeypatch.setattr(kombu_redis.Channel, "_put", lambda self, queue, message, ttl: None)
    with pytest.raises(ImproperlyConfigured) as caught:
        check()
    first, *problems, last = str(caught.value).splitlines()
    assert f"Celery {celery.__version__} and kombu {kombu.__version__}" in first
    channel = "kombu.transport.redis.Channel"
    assert problems == [
        f"  - {channel}._brpop_read does not exist",
        f"  - {channel}._put(queue, message, ttl) cannot be called as _put(queue, message)",
    ]
    assert "pip install 'quorate[celery]'" in last


@pytest.mark.parametrize(
    ("owner", "name", "function", "reported"),
    [
        (kombu_redis.Channel, "_q_for_pri", lambda self, pri, queue: None, "_q_for_pri"),
        (kombu_redis.Channel, "_brpop_start", lambda self: None, "_brpop_start"),
        (kombu_redis.Channel, "_connparams", lambda self, new=0, asynchronous=0: 0, "_connparams"),
        (virtual.Message, "__init__", lambda self, payload, owner=None: None, "Message"),
    ],
)
def test_changed_signature_is_rejected(monkeypatch, owner, name, function, reported):
    monkeypatch.setattr(owner, name, function)
    with pytest.raises(ImproperlyConfigured, match=f"cannot be called as {reported}"):
        check()


@pytest.mark.parametrize(
    ("module", "old", "name"),
    [
        (kombu_redis, "._brpop_start(", "_brpop_start"),  # it is still defined, but not called
        (kombu_redis, "._in_poll", "_in_poll"),
        (request, "error_callback", "error_callback"),
        pytest.param(
            prefork,
            "prefork-timer-shutdown",
            "prefork-timer-shutdown",
            marks=pytest.mark.skipif(celery.VERSION[:3] < (5, 6, 1), reason="no such thread"),
        ),
    ],
)
def test_name_that_the_library_no_longer_uses_is_rejected(edit, module, old, name):
    edit(module, old, old.replace(name, "renamed"))
    with pytest.raises(ImproperlyConfigured, match=f"{module.__name__} no longer uses '{name}'"):
        check()


def test_harmless_changes_and_instrumentation_are_accepted(monkeypatch, edit):
    class Proxy:
        """Like the wrappers of OpenTelemetry and ddtrace, it is not a function."""

        def __init__(self, function):
            self.__wrapped__ = function

        def __call__(self, *arguments, **options): ...

    def opaque(*arguments, **options): ...

    channel = kombu_redis.Channel
    for name, function in {
        "_put": lambda self, queue, message, ttl=None, **options: None,
        "_q_for_pri": lambda self, name, priority: None,
        "_brpop_start": functools.wraps(channel._brpop_start)(lambda *arguments: None),
        "_basic_cancel": Proxy(channel._basic_cancel),
        "_brpop_read": opaque,
        "_get_pool": lambda self, *arguments, **options: None,
    }.items():
        monkeypatch.setattr(channel, name, function)
    monkeypatch.setattr(kombu_redis.MultiChannelPoller, "_register_BRPOP", opaque)
    monkeypatch.setattr(request.__spec__, "loader", object())  # as in a frozen application
    edit(kombu_redis, "_register_BRPOP", "_renamed")
    check()


@pytest.mark.processes
def test_producer_fails_before_it_sends(start_cluster):
    program = f"""{RENAME}
import celery
app = celery.Celery(broker="redis://{start_cluster(nodes=1).servers[0]}")
app.conf.broker_transport = "quorate.celery:Transport"
app.send_task("work")"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, check=False)
    assert re.search(rb"ImproperlyConfigured: .*\n.*_brpop_start does not exist", done.stderr)


@pytest.mark.processes
@pytest.mark.parametrize("pool", ["prefork", pytest.param("gevent", marks=pytest.mark.soak)])
def test_worker_exits_before_it_takes_a_task(start_cluster, tmp_path, capfd, pool):
    node = start_cluster(nodes=1)
    with Fleet(tmp_path, node.servers) as fleet, node.redis(1) as store:
        fleet.send("work", "waiting")
        worker = fleet.start_worker(f"--pool={pool}", prelude=RENAME, result_backend=None)
        assert worker.wait(HANG_S) == 1
        assert "Channel._brpop_start does not exist" in capfd.readouterr().err
        assert (store.llen("celery"), fleet.starts()) == (1, {})
