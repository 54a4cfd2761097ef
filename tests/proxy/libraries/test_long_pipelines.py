"""Real clients send long pipelines: nothing is stored twice, and every reply is true."""

import os
import re
import shutil
import subprocess
import time
from collections import Counter
from pathlib import Path

import pytest
import redis
from benchmarks.harness.jobs.programs import SEARCH_PATHS
from tests.proxy.libraries.counting import CLIENTS, client_command
from tests.proxy.libraries.processes import MISSING, Processes, ProxyProcess, is_installed
from tests.support.eventually import HANG_S

from quorate.client.core.pipelines.runs import MAX_RUN_COMMANDS
from quorate.wire.resp_client import encode_command
from quorate.wire.resp_limits import MIB

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.fresh_processes]

LOADERS = Path(__file__).with_name("loaders")
SOAK = pytest.mark.soak
SLOWED_S = 10
"""This exceeds the time in which each client builds its pipeline and then times out."""


def stored_numbers(cluster):
    with redis.Redis(port=cluster.port(1), socket_timeout=HANG_S) as store:
        begins = range(0, store.llen("l"), 10_000)
        return [int(each) for begin in begins for each in store.lrange("l", begin, begin + 9999)]


def slow_down(cluster, loader):
    """Leaves the node a fiftieth of its time."""
    end = time.perf_counter() + SLOWED_S
    while loader.poll() is None and time.perf_counter() < end:
        with cluster.paused(1):
            time.sleep(0.5)
        time.sleep(0.01)


@pytest.mark.parametrize("is_slowed", [True, pytest.param(False, marks=SOAK)])
@pytest.mark.parametrize(
    ("count", "size", "limit_mib"),
    [
        (20_000, 1000, 8),
        pytest.param(50_000, 1000, 512, marks=SOAK),
        pytest.param(1_000_000, 1, 512, marks=SOAK),
        pytest.param(1_000_000, 1, 8, marks=SOAK),
    ],
)
@pytest.mark.parametrize("client", CLIENTS)
def test_pipeline(start_cluster, tmp_path, client, count, size, limit_mib, is_slowed):
    if not is_installed(client):
        pytest.skip(MISSING)
    cluster, output = start_cluster(nodes=1), tmp_path / "replies"
    with (
        ProxyProcess(tmp_path, cluster.servers) as proxy,
        Processes(tmp_path / client, os.environ | SEARCH_PATHS) as programs,
        output.open("w") as file,
    ):
        process = proxy.start(f"--max-buffer-bytes={limit_mib}MiB")
        command = (*client_command(client, LOADERS, tmp_path), proxy.address, str(count), str(size))
        loader = programs.spawn("loader", *command, stdout=file)
        if is_slowed:
            slow_down(cluster, loader)
        assert loader.wait(3 * HANG_S) == 0
        status = Path(f"/proc/{process.pid}/status").read_text()
        assert proxy.drain().wait(HANG_S) == 0

    replies, stored = output.read_text().splitlines(), stored_numbers(cluster)
    peak_mib = int(re.search(r"VmHWM:\s*(\d+)", status)[1]) // 1024
    outcomes = Counter("OK" if each.isdigit() else each for each in replies)
    print(f"{len(stored)} stored, {peak_mib} MiB used: {dict(outcomes)}")
    assert len(replies) == count
    assert len(set(stored)) == len(stored)
    positions = {number: str(position) for position, number in enumerate(stored, 1)}
    for number, reply in enumerate(replies):
        if not reply.startswith("UNKNOWN"):
            assert positions.get(number) == (reply if reply.isdigit() else None), reply
    assert peak_mib < 60 + 4 * min(limit_mib, count * (size + 40) // MIB)
    if stored or client != "go-redis":  # it may time out if nothing is executed
        assert all(each.startswith(("OK", "NOTEXECUTED", "UNKNOWN")) for each in outcomes)
        assert sum(each.startswith("UNKNOWN") for each in replies) <= MAX_RUN_COMMANDS
    if client == "ioredis" or (limit_mib == 512 and client != "go-redis"):
        assert outcomes == {"OK": count}


def test_redis_cli_pipes_more_than_the_limit(start_cluster, tmp_path):
    if shutil.which("redis-cli") is None:
        pytest.skip(MISSING)
    with ProxyProcess(tmp_path, start_cluster(nodes=1).servers) as proxy:
        proxy.start("--max-buffer-bytes=8MiB", f"--timeout={HANG_S}")
        data = encode_command("SET", "k", bytes(10_000)) * 4000
        command = ["redis-cli", "-u", f"redis://{proxy.address}", "--pipe"]
        piped = subprocess.run(command, input=data, capture_output=True, check=True)
    assert b"errors: 0, replies: 4000" in piped.stdout
