"""The load generator against real servers. Systems that are not installed are skipped."""

import pytest
import redis
from benchmarks.harness.systems.load import (
    Load,
    LoadError,
    Sample,
    fill,
    find_compiler,
    percentiles_ms,
    run_load,
)
from benchmarks.harness.systems.other_systems import Etcd, SecureRedis, ZooKeeper
from benchmarks.harness.systems.quorate import Quorate, SecureQuorate
from benchmarks.harness.systems.system import NotInstalledError

pytestmark = pytest.mark.processes
SYSTEMS = [
    Quorate,
    *(
        pytest.param(kind, marks=pytest.mark.long)
        for kind in (SecureQuorate, SecureRedis, Etcd, ZooKeeper)
    ),
]


@pytest.fixture(scope="module", autouse=True)
def _needs_compiler():
    try:
        find_compiler()
    except NotInstalledError as error:
        pytest.skip(str(error))


@pytest.fixture(scope="module", params=SYSTEMS)
def system(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp("system")
    # One node has no elections, however busy the machine is.
    kind = request.param
    system = kind(directory, 1) if issubclass(kind, Quorate) else kind(directory)
    try:
        system.version()
    except NotInstalledError as error:
        pytest.skip(str(error))
    with system:
        fill(system, keys=1)
        yield system


@pytest.mark.parametrize("value_bytes", [1, 200, 1_000_000])
def test_values_are_written_and_read(system, value_bytes):
    for operation in ("SET", "GET"):
        load = Load(operation, 2, pipeline=2, is_spread=True, keys=1, value_bytes=value_bytes)
        sample = run_load(system, load, operations=7)
        assert sample.operations == sum(sample.latencies_us.values()) == 7


def test_read_of_missing_key_fails_the_load(system):
    with pytest.raises(LoadError, match=r"\$-1|lacks the value|error -101"):
        run_load(system, Load("GET", 1, keys=10**9), operations=10)


def test_only_successful_transactions_count(tmp_path):
    load = Load("MULTI", 3, pipeline=4, keys=20)
    with Quorate(tmp_path, 1) as system, redis.from_url(f"redis://{system.servers[0]}") as client:
        fill(system, keys=20)
        assert client.dbsize() == 20
        assert run_load(system, load, operations=101).operations == 101
        assert client.get("count") == b"101"
        client.set("count", "not a number")
        with pytest.raises(LoadError, match="unexpected reply: -"):
            run_load(system, load, operations=1)


def test_percentiles_are_those_of_all_samples_together():
    quick = Sample(980, 1, {1000: 980}, 0, 0)
    slow = Sample(20, 1, {9000: 2, 2000: 13, 1000: 5}, 0, 0)
    assert percentiles_ms([quick, slow]) == (1, 2, 9)
