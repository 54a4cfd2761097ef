"""Celery with nothing but Quorate's URL, and with `task_acks_late` if `JOBS_ACKS_LATE` is set."""

import os
from pathlib import Path

import celery
from benchmarks.harness.jobs import application
from benchmarks.harness.jobs.ledger import PATH_VARIABLE, Ledger, record

_URL = "quorate+" + ";".join(f"redis://{server}/0" for server in application.SERVERS)

app = celery.Celery("jobs", broker=_URL, backend=_URL)
if "JOBS_ACKS_LATE" in os.environ:
    app.conf.task_acks_late = True


@app.task(name="run")
def run(job: int) -> None:
    application.work_on(job)
    record("ran", job)


def _send(job: int) -> None:
    run.apply_async((job,), task_id=str(job))


def _inspect() -> None:
    ledger = Ledger(Path(os.environ[PATH_VARIABLE]))
    ledger.read()
    for job in ledger.jobs_with("accepted"):
        record("state", job, app.backend.get_state(str(job)))


if __name__ == "__main__":
    application.main(lambda: _send, _inspect)
