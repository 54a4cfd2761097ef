"""Real Sidekiq workers behind a proxy, with the fetcher settings from the guide."""

import contextlib
import json
import os
import re
import subprocess
from pathlib import Path

import pytest
from benchmarks.harness.jobs.programs import SIDEKIQ_MISSING, has_sidekiq
from tests.proxy.test_server import running_proxy
from tests.support.eventually import eventually

from quorate.runtime.net.local_ports import free_ports

pytestmark = [pytest.mark.processes, pytest.mark.long]

GUIDE = Path(__file__).parents[2] / "docs/develop/programs/sidekiq.md"
THREADS = 3
JOBS = [f"{number:024x}" for number in range(2 * THREADS)]
HEARTBEATS = "reliable-fetcher-heartbeat-*"
APPLICATION = """
Redis.silence_deprecations = true
Sidekiq.configure_server { |config| config.redis = { network_timeout: 600 } }

class Job
  include Sidekiq::Worker

  def perform
    File.write("started", "#{jid}\\n", mode: "a")
    sleep unless File.exist?("may-finish")
  end
end
"""


@contextlib.contextmanager
def worker_with_proxy(cluster, directory):
    """Runs both processes, and sends them SIGKILL when the context ends."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    command = ["sidekiq", "--require=./application.rb", f"--concurrency={THREADS}"]
    environment = os.environ | {"REDIS_URL": f"redis://{address}/0"}
    with (
        running_proxy(f"--servers={cluster.servers[0]}", f"--listen={address}", "--timeout=0"),
        subprocess.Popen(command, cwd=directory, env=environment) as worker,
    ):
        try:
            yield
        finally:
            worker.kill()


def test_jobs_of_a_killed_worker_run_again_even_in_a_full_cluster(start_cluster, tmp_path):
    if not has_sidekiq():
        pytest.skip(SIDEKIQ_MISSING)
    settings, heartbeat = re.findall(r"```ruby\n(require .*?)```", GUIDE.read_text(), re.DOTALL)
    (tmp_path / "application.rb").write_text(APPLICATION + heartbeat + settings)
    cluster, started = start_cluster(nodes=1), tmp_path / "started"
    started.touch()
    with cluster.redis(1) as store:
        for job in JOBS:
            store.lpush("queue:default", json.dumps({"class": "Job", "args": [], "jid": job}))
        with worker_with_proxy(cluster, tmp_path):
            eventually(lambda: len(started.read_text().split()) == THREADS, "all threads are busy")
            (dead_heartbeat,) = eventually(lambda: store.keys(HEARTBEATS), "the first heartbeat")

        store.set("ballast", bytes(2_000_000))
        store.config_set("maxmemory", 1_000_000)
        (tmp_path / "may-finish").touch()
        with worker_with_proxy(cluster, tmp_path):
            eventually(lambda: set(store.keys(HEARTBEATS)) - {dead_heartbeat}, "a new heartbeat")
            store.delete(dead_heartbeat)  # instead of waiting a minute for its expiry
            expected = sorted(JOBS + JOBS[:THREADS])
            eventually(lambda: len(started.read_text().split()) >= len(expected), "all jobs start")
            eventually(lambda: not store.keys("*queue:default*"), "all jobs are acknowledged")
    assert sorted(started.read_text().split()) == expected
