"""Real Celery workers whose tasks write to a file, so that they can also run during an outage."""

import contextlib
import json
import os
import signal
import subprocess
import sys
from collections import defaultdict

import celery
from tests.integration.job_workers import awaiting_results
from tests.support.eventually import eventually

_APPLICATION = """
import asyncio, ctypes, gc, json, os, time
import billiard, celery, celery.bootsteps, celery.worker.request, greenlet

app = celery.Celery()
app.conf.update(json.loads(os.environ["SETTINGS"]))
exec(app.conf.get("prelude", ""))
if app.conf.get("without_collector"):
    gc.disable()
if method := app.conf.get("start_method"):
    os.environ["FORKED_BY_MULTIPROCESSING"] = "1"
    billiard.set_start_method(method, force=True)

def record(event, name):
    with open("events", "a") as events:
        events.write(f"{event} {name} {os.getpid()} {os.getpgid(0)}\\n")

@celery.signals.worker_ready.connect
def on_ready(**_):
    record("ready", os.getpid())

class RecordClosing(celery.bootsteps.StartStopStep):
    "The worker has left its event loop."
    def close(self, _):
        record("closing", os.getpid())

class RecordDraining(celery.bootsteps.StartStopStep):
    "The worker is about to wait for its pool."
    def stop(self, _):
        record("draining", os.getpid())

app.steps["worker"].add(RecordClosing)
app.steps["consumer"].add(RecordDraining)

@app.task(name="work")
def work(name, seconds=0):
    record("start", name)
    time.sleep(seconds)
    record("end", name)
    return name

@app.task(name="block", bind=True)
def block(task, name, retries=0, fails=False):
    "Runs until a file with its name exists. Like a computation, it lets no other greenlet run."
    record("start", name)
    while not os.path.exists(name):
        ctypes.CDLL(None).usleep(20_000)
    if task.request.retries < retries:
        raise task.retry(countdown=0)
    record("end", name)
    assert not fails
    return name

@app.task(name="wait")
def wait(name):
    "Like `block`, but lets other greenlets run."
    record("start", name)
    while not os.path.exists(name):
        time.sleep(0.02)

@app.task(name="hold_gil")
def hold_gil(name, seconds):
    record("start", name)
    while seconds:
        seconds = ctypes.PyDLL(None).sleep(seconds)
    record("end", name)

@app.task(name="delegate")
def delegate(name, how):
    if how == "group":
        assert celery.group(work.s(name), work.s(name))().get() == [name, name]
    elif how == "get":
        assert work.delay(name).get() == name
    elif how == "then":
        result = work.delay(name)
        while not app.backend.get(app.backend.get_key_for_task(result.id)):
            time.sleep(0.02)
        result.then(lambda _: record("delegated", name))
        return
    else:
        work.delay(name)
    record("delegated", name)

class FaultyRequest(celery.worker.request.Request):
    "Raises an exception in the step that the task is named after, unless it is redelivered."
    def fail_in(self, step):
        if self.args[0] == step and not self.delivery_info["redelivered"]:
            raise RuntimeError(step)
    @property
    def content_encoding(self):
        self.fail_in("submit")
        return super().content_encoding
    def on_accepted(self, *arguments):
        super().on_accepted(*arguments)
        self.fail_in("accept")
    def on_failure(self, *arguments, **options):
        self.fail_in("lost")
        self.fail_in("failure")
        super().on_failure(*arguments, **options)

@app.task(name="end", bind=True, Request=FaultyRequest)
def end(task, how, always=False):
    "Ends in an unusual way, by default only in its first run."
    record("start", how)
    if always or not task.request.delivery_info["redelivered"]:
        if how == "lost":
            os._exit(1)
        if how == "timeout":
            time.sleep(1000)
        if error := {
            "failure": ValueError,
            "memory": MemoryError,
            "reject": celery.exceptions.Reject,
            "cancel": asyncio.CancelledError,
            "exit": greenlet.GreenletExit,
            "shutdown": celery.exceptions.WorkerShutdown,
        }.get(how):
            raise error
    record("end", how)

@app.task(name="grow", bind=True)
def grow(task, name, padding=""):
    "Its retry is larger than the reserve of a full cluster."
    if not task.request.delivery_info["redelivered"]:
        raise task.retry(args=[name, "x" * 9_000_000])
    record("end", name)

@app.task(name="join")
def join(names):
    record("end", "+".join(names))
"""


class Fleet(contextlib.ExitStack):
    """Workers with the settings of the guide, and an `app` that sends tasks to them."""

    def __init__(self, directory, servers, **transport_options):
        super().__init__()
        self._directory = directory
        (directory / "tasks.py").write_text(_APPLICATION)
        (directory / "events").touch()
        urls = ";".join(f"redis://{each}/0" for each in servers)
        self._settings = {
            "broker_transport": "quorate.celery:Transport",
            "broker_url": urls,
            "broker_transport_options": transport_options,
            "result_backend": f"quorate.celery:Backend+{urls}",
            "task_acks_late": True,
            "task_reject_on_worker_lost": True,
        }
        self.app = self.enter_context(celery.Celery(set_as_current=False))
        self.app.conf.update(self._settings)
        self.enter_context(awaiting_results(self.app))
        self._started = 0

    def send(self, task, *arguments, **options):
        self.app.send_task(task, arguments, ignore_result=True, **options)

    def start_worker(self, *options, python=(sys.executable,), **settings):
        """Returns the main process of a new worker, which has a process group of its own."""
        self._started += 1
        command = [*python, "-m", "celery", "--app=tasks", "--quiet", "worker"]
        command += [f"--hostname=w{self._started}", "--concurrency=2", "--without-mingle", *options]
        environment = os.environ | {"SETTINGS": json.dumps(self._settings | settings)}
        worker = subprocess.Popen(
            command, cwd=self._directory, env=environment, start_new_session=True
        )
        self.callback(self.kill, worker)
        return worker

    def ready_worker(self, *options, **settings):
        worker = self.start_worker(*options, **settings)
        self.wait_for("ready", worker.pid)
        return worker

    def kill(self, worker):
        if worker.returncode is None:
            os.killpg(worker.pid, signal.SIGKILL)
            worker.wait()

    def unblock(self, name):
        (self._directory / name).touch()

    def events(self, event):
        """Returns, by task name, the process id and the worker's id for each such event."""
        found = defaultdict(list)
        for line in (self._directory / "events").read_text().split("\n")[:-1]:
            kind, name, process, worker = line.split()
            if kind == event:
                found[name].append((int(process), int(worker)))
        return found

    def starts(self):
        return {name: len(each) for name, each in self.events("start").items()}

    def wait_for(self, event, *names):
        wanted = set(map(str, names))
        eventually(lambda: wanted <= self.events(event).keys(), f"{event} of {names[:5]}")
