"""The benchmark of job queues: its relay delays packets, and its applications run their jobs."""

from functools import partial

import pytest
from benchmarks.figures import BLOCK, PAGE
from benchmarks.harness.delay import Relay, find_ping
from benchmarks.harness.jobs.programs import INSTALLED
from benchmarks.harness.jobs.rates.deployment import LONG_JOB_S, ROUND_TRIP_MS, Result, deployed
from benchmarks.harness.jobs.rates.systems import Postgres, Quorate
from benchmarks.harness.networks.hosts import why_impossible
from benchmarks.harness.systems.system import NotInstalledError
from benchmarks.harness.tables import read_cells
from benchmarks.speed.job_rates import (
    IN_ZONES,
    LIBRARIES,
    check_installed,
    choose_backends,
    format_tables,
)


def result_of(system, sample, load="batch"):
    result = Result(system)
    for samples in vars(result).values():
        if isinstance(samples, list):
            samples += [sample, sample]
    if load != "burst":
        result.bursts_s.clear()
    return result


def test_tables_have_the_cells_of_the_manual():
    results = {
        title: [
            result_of("Quorate", 1, library.load),
            *(result_of(other.name, 4, library.load) for other in library.others),
        ]
        for library in LIBRARIES.values()
        for name in (library.name, library.name + IN_ZONES)
        for title in (f"{name}, backlog", name)
    }
    results["Celery, backlog"][0].latencies_ms.clear()
    printed = read_cells(format_tables(results) + "\n")
    assert printed["RQ vs. Redis", "jobs per second"] == "1 / 4"
    assert printed["RQ vs. Redis", "ratio"] == "0.25 (0.25 - 0.25)"
    assert printed["Celery, backlog vs. Redis", "p50, ms"] == ""
    burst = "Celery with a burst of long tasks vs. Redis"
    assert printed[burst, "all finished, s"] == "1.00 / 4.00"
    assert (burst, "jobs per second") not in printed
    tables = [each[0] for each in BLOCK.finditer(PAGE.read_text()) if "job_rates" in each[0]]
    assert tables
    assert read_cells("\n".join(tables)).keys() <= printed.keys()


def test_only_versions_of_quorate_have_log_entries():
    redis = result_of("Redis", 4)
    redis.log_entries = [0, 0]
    results = {"Celery": [result_of("Quorate", 1), redis, result_of("old", 2)]}
    printed = read_cells(format_tables(results) + "\n")
    assert printed["Celery vs. Redis", "log entries per job"] == "1.00"
    assert printed["Celery vs. old", "log entries per job"] == "1.00 / 2.00"


@pytest.mark.parametrize(
    ("against", "beside", "others"),
    [
        (None, [], ["Redis", "PostgreSQL"]),
        (None, ["Redis"], ["Redis"]),
        ("old", [], ["old"]),
        ("old", ["Redis"], ["Redis", "old"]),
    ],
)
def test_options_choose_the_other_systems(against, beside, others):
    backends = choose_backends(LIBRARIES["bullmq-1"], against, beside, has_zones=False)
    assert [each.name for each in backends] == ["Quorate", *others]


@pytest.mark.parametrize(
    ("round_trip_ms", "cores", "is_limiting"), [(1.1, 0.1, False), (2, 0.1, True), (1.1, 0.9, True)]
)
def test_slow_or_busy_relay_is_reported(round_trip_ms, cores, is_limiting):
    result = Result("Quorate", loaded_round_trips_ms=[round_trip_ms], relay_cores=[cores])
    assert result.is_relay_limiting is is_limiting


@pytest.mark.machines
@pytest.mark.usefixtures("_needs_compiler")
def test_relay_delays_packets_unless_their_hosts_are_joined(new_network):
    try:
        find_ping()
    except NotInstalledError as error:
        pytest.skip(str(error))
    network, round_trips_ms = new_network(3), []
    _, near, last = network.hosts
    relay = Relay(network, round_trip_ms=10)
    network.join(last, near)
    with relay.pinging(round_trips_ms):
        pass
    assert min(round_trips_ms) >= 10
    network.switch.configure(f"ip link set {near.name} down")
    assert last.run(find_ping(), "-c1", near.address).returncode == 0


def deployed_or_skipped(name, system, directory):
    if not INSTALLED.exists():
        pytest.skip("`make bench-jobs` installs the programs")
    if reason := why_impossible():
        pytest.skip(reason)
    try:
        check_installed(LIBRARIES[name], [system()])
    except NotInstalledError as error:
        pytest.skip(str(error))
    return deployed(LIBRARIES[name], system(), directory / "network")


@pytest.mark.machines
@pytest.mark.soak
@pytest.mark.parametrize(
    ("name", "system"),
    [
        ("celery-events", Quorate),
        ("celery-proxy", Quorate),
        ("rq", Quorate),
        ("sidekiq", Quorate),
        ("sidekiq", partial(Quorate, has_zones=True)),
        ("bullmq-32", Quorate),
        ("bullmq-32", Postgres),
    ],
)
def test_library_runs_its_jobs_through_the_relay(name, system, tmp_path):
    """Redis is left out: with its settings, a stall of a second rejects writes."""
    with deployed_or_skipped(name, system, tmp_path) as deployment:
        deployment.measure_throughput(10)
        deployment.measure_backlog(10)
        deployment.measure_latency(10)
    assert min(deployment.result.latencies_ms) >= ROUND_TRIP_MS
    assert deployment.result.servers_us[0] > 0
    assert deployment.backlog_result.servers_us[0] > 0
    assert (deployment.backlog_result.log_entries[0] > 0) is (system is not Postgres)


@pytest.mark.machines
@pytest.mark.soak
def test_burst_lasts_until_the_long_tasks_have_finished(tmp_path):
    with deployed_or_skipped("celery-burst", Quorate, tmp_path) as deployment:
        deployment.measure_bursts(1)
    assert deployment.result.bursts_s[0] >= LONG_JOB_S


@pytest.mark.machines
@pytest.mark.soak
def test_new_worker_runs_the_scheduled_tasks(tmp_path):
    with deployed_or_skipped("celery-scheduled", Quorate, tmp_path) as deployment:
        deployment.measure_scheduled(10, countdown_s=1)
    assert deployment.result.jobs_per_s[0] > 0
    assert deployment.result.log_entries[0] > 0
