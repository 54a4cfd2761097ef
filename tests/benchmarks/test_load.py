"""The load generator against real servers. Systems that are not installed are skipped."""

import pytest
import redis
from benchmarks.harness.systems.coordination_loads import lock_load, watch_load
from benchmarks.harness.systems.load import (
    Load,
    LoadError,
    Sample,
    fill,
    percentiles_ms,
    run_load,
)
from benchmarks.harness.systems.other_systems import Etcd, ReplicatedRedis, SecureRedis, ZooKeeper
from benchmarks.harness.systems.program_loads import PROGRAM_LOADS, prepare
from benchmarks.harness.systems.quorate import Quorate, SecureQuorate
from benchmarks.harness.systems.system import NotInstalledError

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("_needs_compiler")]
SYSTEMS = [
    Quorate,
    *(
        pytest.param(kind, marks=pytest.mark.long)
        for kind in (SecureQuorate, SecureRedis, Etcd, ZooKeeper)
    ),
]


def running(kind, directory):
    # One node has no elections, however busy the machine is.
    system = kind(directory, 1) if issubclass(kind, Quorate) else kind(directory)
    try:
        system.version()
    except NotInstalledError as error:
        pytest.skip(str(error))
    return system


@pytest.fixture(scope="module", params=SYSTEMS)
def system(request, tmp_path_factory):
    with running(request.param, tmp_path_factory.mktemp("system")) as system:
        fill(system, keys=1)
        yield system


@pytest.mark.long
@pytest.mark.parametrize("value_bytes", [1, 200, 1_000_000])
def test_values_are_written_and_read(system, value_bytes):
    for operation in ("SET", "GET"):
        load = Load(operation, 2, pipeline=2, is_spread=True, keys=1, value_bytes=value_bytes)
        sample = run_load(system, load, operations=7)
        assert sample.operations == sum(sample.latencies_us.values()) == 7


@pytest.mark.long
def test_writers_are_not_counted(system):
    sample = run_load(system, Load("GET", 2, keys=1, writers=2), operations=7)
    assert sample.operations == sum(sample.latencies_us.values()) == 7


@pytest.mark.long
def test_read_of_missing_key_fails_the_load(system):
    with pytest.raises(LoadError, match=r"\$-1|lacks the value|error -101"):
        run_load(system, Load("GET", 1, keys=10**9), operations=10)


with_coordination = pytest.mark.parametrize(
    "system", [Quorate, pytest.param(Etcd, marks=pytest.mark.long)], indirect=True
)


@pytest.mark.long
@with_coordination
def test_watchers_get_each_write(system):
    sample = run_load(system, watch_load(system, 4, 0), operations=3)
    assert sample.operations == sum(sample.latencies_us.values()) == 3


@pytest.mark.long
@with_coordination
def test_first_grant_of_a_lock_is_no_handover(system):
    assert run_load(system, lock_load(system, 3), operations=3).operations == 2


@pytest.mark.long
@pytest.mark.parametrize("system", [Quorate], indirect=True)
def test_second_holder_of_a_lock_fails_the_load(system):
    with redis.Redis.from_url(f"redis://{system.servers[0]}") as client:
        grants_always = client.script_load("return {'held', '1', 0}")
    load = lock_load(system, 2, hold_s=600)._replace(arguments=(grants_always,))
    with pytest.raises(LoadError, match="two connections hold the lock"):
        run_load(system, load, operations=2)


@pytest.fixture(
    scope="module", params=[Quorate, pytest.param(ReplicatedRedis, marks=pytest.mark.long)]
)
def resp_system(request, tmp_path_factory):
    with running(request.param, tmp_path_factory.mktemp("system")) as system:
        yield system


@pytest.fixture
def client(resp_system):
    with redis.from_url(f"redis://{resp_system.servers[0]}") as client:
        client.flushall()
        yield client


@pytest.mark.long
def test_only_successful_transactions_count(resp_system, client):
    load = Load("MULTI", 3, pipeline=4, keys=20)
    fill(resp_system, keys=20)
    assert client.dbsize() == 20
    assert run_load(resp_system, load, operations=101).operations == 101
    assert client.get("count") == b"101"
    client.set("count", "not a number")
    with pytest.raises(LoadError, match="unexpected reply: -"):
        run_load(resp_system, load, operations=1)


@pytest.mark.long
@pytest.mark.parametrize("name", PROGRAM_LOADS)
def test_prepared_load_adds_no_keys(resp_system, client, name):
    load = PROGRAM_LOADS[name]._replace(connections=3, keys=5)
    prepare(resp_system, load)
    keys = set(client.keys())
    assert run_load(resp_system, load, operations=11).operations == 11
    assert set(client.keys()) == keys


@pytest.mark.long
def test_jobs_count_when_they_are_acknowledged(resp_system, client):
    load = PROGRAM_LOADS["stream"]._replace(connections=3, keys=11)
    prepare(resp_system, load)
    (group,) = client.xinfo_groups("stream")
    assert (client.xlen("stream"), group["entries-read"], group["pending"]) == (11, 11, 0)


@pytest.mark.long
def test_redis_waits_for_a_replica_after_each_write(tmp_path):
    with (
        running(ReplicatedRedis, tmp_path) as system,
        redis.from_url(f"redis://{system.servers[0]}") as client,
    ):
        for name, writes in {"set": 1, "get": 0, "transaction": 1, "list": 2, "stream": 3}.items():
            load = PROGRAM_LOADS[name]._replace(connections=3, keys=5)
            prepare(system, load)
            client.config_resetstat()
            run_load(system, load, operations=7)
            statistics = client.info("commandstats").get("cmdstat_waitaof", {"calls": 0})
            assert statistics["calls"] == 7 * writes


@pytest.mark.long
def test_percentiles_are_those_of_all_samples_together():
    quick = Sample(980, 1, {1000: 980}, 0, 0)
    slow = Sample(20, 1, {9000: 2, 2000: 13, 1000: 5}, 0, 0)
    assert percentiles_ms([quick, slow]) == (1, 2, 9)
