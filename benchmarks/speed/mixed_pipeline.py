"""Measures a pipeline that alternates GET and SET, on three nodes with slow disks.

    python -m benchmarks.mixed_pipeline [PAIRS] [SYNC_MS]

The pipeline is sent over one connection, first to the leader and then to a follower.
"""

import asyncio
import os
import sys
import tempfile
import time
from pathlib import Path

import redis

from quorate.cli.main import main
from quorate.client.connection.ask import ask_statuses
from quorate.protocol.addresses import parse_address
from quorate.runtime.files.disk import DirectoryFile
from quorate.tools.local_cluster.cluster import LocalCluster

SYNC_MS = "MIXED_PIPELINE_SYNC_MS"
"""The environment variable with the duration of each sync."""


def serve() -> None:
    """Runs `quorate serve` with a slow disk."""
    pause_s = int(os.environ[SYNC_MS]) / 1000
    sync = DirectoryFile.sync

    def slow_sync(file: DirectoryFile) -> None:
        time.sleep(pause_s)
        sync(file)

    DirectoryFile.sync = slow_sync  # type: ignore[assignment, method-assign]
    main()


def measure(pairs: int) -> None:
    program = (sys.executable, "-P", str(Path(__file__).resolve()))
    with (
        tempfile.TemporaryDirectory() as directory,
        LocalCluster.create(Path(directory), program=program) as cluster,
    ):
        cluster.start()
        asyncio.run(cluster.wait_until_serving())
        for leads in (True, False):
            statuses = asyncio.run(ask_statuses(cluster.servers, timeout_s=5))
            node = next(s for s in statuses if s is not None and (s.leader == s.id) is leads)
            host, port = parse_address(node.client_address)
            with redis.Redis(host, port, socket_timeout=60) as client:
                pipeline = client.pipeline(transaction=False)
                for number in range(pairs):
                    pipeline.get("k").set("k", number)
                began = time.perf_counter()
                replies = pipeline.execute(raise_on_error=False)
                took = time.perf_counter() - began
            errors = sum(isinstance(reply, redis.RedisError) for reply in replies)
            print(f"{node.role}: {pairs} pairs in {took:.2f} s, {errors} errors")


if __name__ == "__main__":
    if sys.argv[1:2] == ["serve"]:
        serve()
    else:
        numbers = [int(argument) for argument in sys.argv[1:]]
        os.environ[SYNC_MS] = str(numbers[1] if len(numbers) > 1 else 20)
        measure(numbers[0] if numbers else 2000)
