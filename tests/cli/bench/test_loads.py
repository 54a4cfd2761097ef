"""How `quorate bench` plans loads from its options, and reports its measurements."""

import click
import msgspec
import pytest

from quorate.admin.errors import CommandFailure
from quorate.cli.bench.bench import bench, meaning_of
from quorate.cli.bench.disk import SyncSpeed
from quorate.cli.bench.latencies import Percentiles
from quorate.cli.bench.loads import (
    MAX_ERROR_KINDS,
    LoadResult,
    LoadShape,
    LoadTally,
    format_row,
    make_plan,
    notes_on,
)

SERVERS = "--servers 127.0.0.1:7499"
RESULT = LoadResult(
    load=LoadShape("SET", 1, 1, 100),
    servers=[],
    seconds=1,
    succeeded=100,
    per_second=100,
    latency_ms=Percentiles(0.5, 12, 1500, 20_000),
    errors={},
    lost_connections=0,
    generator_busy=0.1,
    generator_was_limit=False,
)


@pytest.mark.parametrize(
    ("typed", "error"),
    [
        (f"--disk . {SERVERS}", "--servers is for a cluster"),
        ("--disk . --rate 5", "--rate is for a cluster"),
        ("--disk no/such/place", "give an existing directory"),
        (f"{SERVERS} --rate 5 --pipeline 2", "leave out --pipeline"),
        (f"{SERVERS} --keys 1000000", "442.5 MiB of memory on each node.*--allow-large"),
        (f"{SERVERS} --pipeline 16 --value-bytes 1048576", "800.0 MiB of values in flight"),
        (f"{SERVERS} --connections 0", "not in the range"),
        (f"{SERVERS} --seconds nan", "not a number of seconds"),
    ],
)
def test_bad_options_say_what_to_do(typed, error):
    with pytest.raises((click.UsageError, CommandFailure), match=error):
        bench.main(typed.split(), standalone_mode=False)


def test_large_values_get_fewer_keys_and_loads():
    unset = dict.fromkeys(("only", "connections", "pipeline", "rate", "keys"))
    plan = make_plan(
        **unset, seconds=3600, value_bytes=2**20, allow_large=False, spread=False, timeout_s=10
    )
    assert (plan.keys, {load.pipeline for load in plan.loads}) == (15, {1})
    assert plan.time_to_live_s > 3600 * len(plan.loads)


def test_a_good_result_needs_no_note():
    assert format_row(RESULT, 0).split()[-6:] == ["100", "0.50", "12.0", "1500", "20000", "0"]
    assert notes_on([RESULT]) == []


def test_errors_and_limits_are_noted():
    result = msgspec.structs.replace(
        RESULT, errors={"ERR \x1b[2J": 60}, per_second=40, latency_ms=None, generator_was_limit=True
    )
    assert format_row(result, 0).endswith("-       60 *")
    _, error, rate, limit, *_ = notes_on([result])
    assert error == r"  60 failed: ERR \x1b[2J"
    assert "the rate was not reached" in rate
    assert limit.startswith("* This client was the bottleneck")


def test_many_kinds_of_errors_are_all_counted():
    tally = LoadTally()
    for number in range(100):
        tally.failed(f"ERR {number}", 2)
    assert (len(tally.errors), tally.errors.total()) == (MAX_ERROR_KINDS + 1, 200)


@pytest.mark.parametrize(
    ("latency_ms", "last_note"),
    [
        ((0.002, 0.01, 0.1, 1), "too fast to have reached a disk"),
        ((0.5, 2, 5, 9), "below 100 MB/s"),
        ((8, 30, 50, 60), "This disk is slow"),
        ((0.5, 2, 5, 410), "--election-timeout-ms 2000."),
    ],
)
def test_what_a_disk_means(latency_ms, last_note):
    speed = SyncSpeed(256, 1000, 200_000_000, Percentiles(*latency_ms))
    assert last_note in meaning_of(speed, speed)[-1]
