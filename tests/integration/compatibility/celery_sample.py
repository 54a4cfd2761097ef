"""A Celery application whose unfinished work is part of the recorded clusters.

    python -m tests.integration.compatibility.celery_sample send-early|send-late|work|hang SERVER...

It runs with the code of any release since 0.3.0. Do not change the names or arguments of its tasks.
"""

import contextlib
import os
import signal
import subprocess
import sys

import celery

RESULTS = {"finished": 1, "half": 2, "abandoned": 3, "chord": 5, "queued": 4, "with-priority": 5}
"""The result of each task, by id."""


def new_app(servers, *, hangs=False):
    app = celery.Celery(set_as_current=False)
    urls = ";".join(f"redis://{each}/1" for each in servers)
    app.conf.broker_transport = "quorate.celery:Transport"
    app.conf.update(broker_url=urls, result_backend=f"quorate.celery:Backend+{urls}")
    app.conf.update(task_acks_late=True, result_expires=None)
    if not hangs:
        app.conf.broker_transport_options = {"visibility_timeout": 2}

    @app.task(name="echo", shared=False, bind=True)
    def echo(task, number):
        if hangs and task.request.id == "abandoned":
            signal.pause()
        return number

    @app.task(name="total", shared=False)
    def total(numbers):
        return sum(numbers)

    return app


def command(python, action, servers):
    return [*python, "-m", __name__, action, *servers]


@contextlib.contextmanager
def worker(python, action, servers):
    """Runs a worker, and kills it at the end."""
    with subprocess.Popen(command(python, action, servers), start_new_session=True) as process:
        try:
            yield
        finally:
            os.killpg(process.pid, signal.SIGKILL)


def main(action, *servers):
    app = new_app(servers, hangs=action == "hang")
    app.set_default()

    def echo(name):
        return app.signature("echo", [RESULTS[name]], task_id=name)

    if action == "send-early":
        echo("finished").delay()
        celery.chord([echo("half"), echo("abandoned")])(app.signature("total", task_id="chord"))
    elif action == "send-late":
        echo("queued").delay()
        echo("with-priority").apply_async(priority=6)
    else:
        app.worker_main(["--quiet", "worker", "--concurrency=1", "--without-mingle"])


if __name__ == "__main__":
    main(*sys.argv[1:])
