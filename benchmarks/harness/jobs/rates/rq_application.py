"""RQ with one queue. This module is also the worker's settings file."""

import rq
from benchmarks.harness.jobs.rates.application import CLIENT, LOGIN, SERVERS, produce, run
from rq.cli.helpers import get_redis_from_config

if CLIENT == "Sentinel":
    SENTINEL = {"INSTANCES": [server.split(":") for server in SERVERS], "MASTER_NAME": "mymaster"}
else:
    REDIS_URL = f"redis://{LOGIN}@{SERVERS[0]}/0"

if __name__ == "__main__":
    queue = rq.Queue(connection=get_redis_from_config(globals()))
    produce(lambda job: queue.enqueue(run, job, result_ttl=0))
