"""Measures the CPU time of a new process's first call, which is mostly spent on imports.

    python -m benchmarks.speed.first_call

Each call runs in a child that was forked after Celery and redis-py were imported, as in Airflow's
scheduler. The table has the best of several runs. The goal for Celery is a ratio of at most 3.
"""

import asyncio
import subprocess
import sys
import tempfile
from pathlib import Path

from quorate.cli.up.cluster import LocalCluster

ROUNDS = 7
PROGRAM = """
import os, time, celery, celery.app.amqp, celery.app.task, celery.result, redis
if not os.fork():
    start = time.process_time()
    {call}
    print(time.process_time() - start, flush=True)
    os._exit(0)
os.wait()
"""
SEND = "celery.Celery(broker='{0}', backend={1}).send_task('work')"
GET = "import {0}; {0}.Redis.from_url('URL').get('n')"
CALLS = {
    "Celery's `send_task`": (SEND.format("URL", None), SEND.format("quorate+URL", None)),
    "the same with a result backend": (
        SEND.format("URL", "'URL'"),
        SEND.format("quorate+URL", "'quorate+URL'"),
    ),
    "`quorate.Redis`, `GET`": (GET.format("redis"), GET.format("quorate")),
    "Clerk, `get`": (GET.format("redis"), "import quorate; quorate.Clerk('URL').get('n')"),
}
"""Each call with plain redis-py, and with Quorate's client."""


def cpu_time_ms(call: str, url: str) -> float:
    command = [sys.executable, "-c", PROGRAM.format(call=call.replace("URL", url))]
    return 1000 * min(float(subprocess.check_output(command)) for _ in range(ROUNDS))


def main() -> None:
    with tempfile.TemporaryDirectory() as folder, LocalCluster.create(Path(folder)) as cluster:
        cluster.start()
        url = f"redis://{asyncio.run(cluster.wait_until_serving()).client_address}"
        print("| first call | with redis-py | with Quorate's client | ratio |\n|---|---|---|---|")
        for name, calls in CALLS.items():
            plain, ours = (cpu_time_ms(call, url) for call in calls)
            print(f"| {name} | {plain:.0f} ms | {ours:.0f} ms | {ours / plain:.1f} |")


if __name__ == "__main__":
    main()
