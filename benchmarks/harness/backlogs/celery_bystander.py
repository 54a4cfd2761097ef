"""A worker of Celery that runs one task until the file `end` exists: HOST:PORT DIRECTORY."""

import sys
import time
from pathlib import Path

from celery import Celery
from celery.signals import task_success

url, directory = f"redis://{sys.argv[1]}", Path(sys.argv[2])
app = Celery(broker=url, backend=url)


def note(event: str) -> None:
    with (directory / "Celery").open("a") as file:
        print(event, file=file)


@app.task(name="wait")
def wait() -> None:
    note("started")
    while not (directory / "end").exists():
        time.sleep(0.1)


task_success.connect(lambda **_: note("completed"), weak=False)
wait.delay()
app.worker_main(["worker", "--concurrency=1", "--without-mingle"])
