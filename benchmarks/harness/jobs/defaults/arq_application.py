"""An arq application with default settings.

The producer does not count its pushes. arq adds a job's id to a sorted set, so sending the same
request twice cannot create a second job.
"""

import asyncio
import os
import threading
from collections.abc import Coroutine
from typing import Any

import arq
from arq.connections import RedisSettings
from arq.constants import in_progress_key_prefix, result_key_prefix
from benchmarks.harness.jobs.defaults import application
from benchmarks.harness.jobs.defaults.application import RETRY_DELAY_S, URL, Job, PlannedError

_SETTINGS = RedisSettings.from_dsn(URL)


async def run(_context: object, job: Job) -> None:
    try:
        for seconds in application.pauses(job):
            await asyncio.sleep(seconds)
    except PlannedError as error:
        raise arq.Retry(defer=RETRY_DELAY_S) from error


class WorkerSettings:
    functions = (run,)
    redis_settings = _SETTINGS
    max_jobs = int(os.environ.get("JOBS_CONCURRENCY", "1"))


async def _send(pool: arq.ArqRedis, job: Job) -> None:
    # arq also returns None if the connection fails during its WATCH transaction.
    if await pool.enqueue_job("run", job, _defer_by=job["delay_s"] or None) is None:
        raise RuntimeError("enqueue_job returned None")


async def _stored(pool: arq.ArqRedis) -> list[tuple[Job, str]]:
    stored = []
    for job_id in await pool.zrange(pool.default_queue_name, 0, -1):
        is_taken = await pool.exists(in_progress_key_prefix + job_id.decode())
        if queued := await arq.jobs.Job(job_id.decode(), pool).info():
            stored.append((queued.args[0], "in-progress" if is_taken else "queued"))
    # `all_job_results` would open more connections than redis-py's pool allows.
    for key in await pool.keys(f"{result_key_prefix}*"):
        result = await arq.jobs.Job(key.decode().removeprefix(result_key_prefix), pool).info()
        if result.args and not result.success:
            stored.append((result.args[0], "failed"))
    return stored


def _main() -> None:
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()

    def wait[T](coroutine: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(coroutine, loop).result()

    pool = wait(arq.create_pool(_SETTINGS))
    application.main(lambda job: wait(_send(pool, job)), lambda: wait(_stored(pool)))


if __name__ == "__main__":
    _main()
