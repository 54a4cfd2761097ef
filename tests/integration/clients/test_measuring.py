"""Real nodes measure with their own clock and disk, and redis-py understands the replies."""

import pytest
import redis
from tests.monitoring.promtool import samples

pytestmark = [pytest.mark.processes, pytest.mark.long]
SERVE_OPTIONS = ("--enable-debug-command",)


@pytest.fixture(params=[2, 3])
def store(request, shared_cluster):
    with redis.Redis(*shared_cluster.address(1), protocol=request.param) as store:
        yield store


def metrics_of(store):
    return samples(store.execute_command("QUORATE.METRICS").decode())


def test_writes_to_the_log_and_the_process_are_measured(shared_cluster, store):
    before = metrics_of(store)
    store.set("k", "v" * 10_000)
    shared_cluster.wait_until_caught_up()
    after = metrics_of(store)
    written = "quorate_log_written_bytes_total"
    assert after[written] > before[written] + 10_000
    assert after["quorate_log_sync_duration_seconds_sum"] > 0
    assert after['quorate_command_duration_seconds_sum{command="set"}'] > 0
    for name in (
        "process_resident_memory_bytes",
        "process_cpu_seconds_total",
        "quorate_disk_free_bytes",
    ):
        assert after[name] > 0


def test_time_of_the_execution_counts(store):
    store.config_set("latency-monitor-threshold", 10)
    store.slowlog_reset()
    store.execute_command("DEBUG", "SLEEP", "0.02")
    (entry,) = [each for each in store.slowlog_get() if each["command"] == b"DEBUG SLEEP 0.02"]
    assert entry["duration"] >= 20_000
    assert {event[0]: event[3] for event in store.latency_latest()}[b"command"] >= 20
    assert store.latency_history("command")
    assert store.latency_reset("command") == 1


def test_monitor_shows_commands(store, shared_cluster):
    with store.monitor() as monitor, shared_cluster.connect(1) as client:
        client.call("SET", "k", 'a "b"')
        seen = next(each for each in monitor.listen() if each["command"].startswith("SET"))
    assert (seen["command"], seen["db"], seen["client_type"]) == ('SET k a "b"', 0, "tcp")
