"""Real workers of job queues. Each job appends its number to the list `done`."""

import contextlib
import importlib
import os
import signal
import subprocess
import sys
from collections import Counter

from tests.support.eventually import HANG_S, eventually

_CELERY_JOBS = """
import celery, quorate

app = celery.Celery()
app.conf.broker_transport = "quorate.celery:Transport"
app.conf.broker_url = {urls!r}
app.conf.result_backend = "quorate.celery:Backend+" + {urls!r}
app.conf.update({settings!r})
store = quorate.Redis(host={hosts!r})

@app.task
def work(number):
    store.rpush("done", number)
    return number
"""


@contextlib.contextmanager
def worker(directory, *arguments):
    command = [sys.executable, "-m", *arguments]
    with subprocess.Popen(command, cwd=directory, start_new_session=True) as process:
        try:
            yield
            assert process.poll() is None
            process.terminate()
            assert process.wait(HANG_S) == 0
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)  # its children too


def jobs_module(directory, monkeypatch, name, source):
    (directory / f"{name}.py").write_text(source)
    monkeypatch.syspath_prepend(os.fspath(directory))
    return importlib.import_module(name)


def celery_jobs(directory, monkeypatch, name, servers, **settings):
    """Returns a module with Celery's `app`, its task `work`, and the `store` that has the list."""
    urls = ";".join(f"redis://{each}/1" for each in servers)
    source = _CELERY_JOBS.format(urls=urls, hosts=",".join(servers), settings=settings)
    return jobs_module(directory, monkeypatch, name, source)


@contextlib.contextmanager
def awaiting_results(app):
    """On exit, stops listening for a Celery app's results, which `app.close` does not do."""
    try:
        yield
    finally:
        app.backend.result_consumer.stop()


def check_each_ran_once(store, jobs):
    for count in range(jobs):
        eventually(lambda count=count: store.llen("done") > count, f"more than {count} jobs ran")
    assert Counter(map(int, store.lrange("done", 0, -1))) == Counter(range(jobs))
