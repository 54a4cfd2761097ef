"""`quorate import --check` against real servers."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from tests.migration.sources import KINDS, Import, before_each, running_source
from tests.support.eventually import HANG_S

from quorate.migration.check.migration import node_memory_for
from quorate.node.memory_plan import MemoryPlan
from quorate.wire.announcement import LEVELS
from quorate.wire.resp_limits import MIB

pytestmark = [pytest.mark.processes, pytest.mark.long]
SERVE_OPTIONS = ("--max-value-bytes", "2097152", "--max-key-bytes", "1000")


def check(url, *options, status=0, target=None):
    servers = ["--servers", ",".join(target.servers)] if target else []
    command = [sys.executable, "-m", "quorate", "import", url, "--check", *servers, *options]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=HANG_S, check=False)
    output = ended.stdout + ended.stderr
    assert ended.returncode == status, output
    assert "Traceback" not in output, output
    return output


def fill(source, count, arguments):
    source.must("EVAL", f"for i = 1, {count} do redis.call({arguments}) end", 0)


@pytest.mark.parametrize("kind", [*KINDS, "debian"])
def test_check_needs_no_cluster_and_leaves_the_source_alone(kind):
    counting = ("--maxmemory-policy", "allkeys-lfu", "--lfu-log-factor", 0, "--lfu-decay-time", 0)
    with running_source(*counting, kind=kind) as source:
        source.must("SET", "small", "v")
        source.must("SETRANGE", "long", 2 * MIB, "v")
        source.must("HSET", "large", "f", b"v" * 2 * MIB)

        def traces():
            names = ("total_forks", "sync_full", "rdb_changes_since_last_save", "master_replid")
            uses = [source.must("OBJECT", "FREQ", key) for key in ("small", "long", "large")]
            return uses, [source.info(name) for name in names]

        before, output = traces(), check(source.url)
        assert "warning" not in output
        assert "CONFIG SET maxmemory-policy allkeys-lfu" in output
        has_no_touch = b"client|no-touch" in source.must("COMMAND", "LIST")
        assert ("too high or too low" not in output) == has_no_touch
        assert check(source.url) == output, "the check's own commands do not count as in use"
        assert traces() == before


def test_values_stay_untouched_after_a_lost_connection(source):
    source.must("CONFIG", "SET", "maxmemory-policy", "allkeys-lfu", "lfu-decay-time", 0)
    source.must("SET", "k", "v")
    kills = [("CLIENT", "KILL", "TYPE", "normal")]
    with before_each(
        b"DUMP\r\n$1\r\nk", source.port, lambda: kills and source.must(*kills.pop())
    ) as port:
        check(f"redis://127.0.0.1:{port}")
    assert not kills
    assert source.must("OBJECT", "FREQ", "k") == 5


def test_unsupported_data_is_named():
    with running_source("--databases", 20) as source:
        source.must("SETRANGE", "huge", 64 * MIB, "v")
        source.must("SETRANGE", "long", 17 * MIB, "v")
        source.must("SET", b"\xff" * 70_000, "v")
        fill(source, 20_000, "'HSET', 'wide', i, i")
        source.must("HSET", "wide", "needle", b"v" * 17 * MIB)
        code = "local t = {[{}] = 1} redis.register_function('f', function() end)"
        source.must("FUNCTION", "LOAD", f"#!lua name=odd\n{code}")
        source.must("SELECT", 17)
        source.must("MSET", "a", 1, "b", 2)
        output = check(source.url, status=1)
        for pattern in ("'huge'", "'wide'.*-value-", r"\\xff.*-key-", "=odd", "17 and 1 other"):
            assert re.search(f"problem: .*{pattern}", output), output
        assert "note: the key 'long' can be imported" in output
        assert check(source.url, "--skip-unsupported").count("would be skipped") == 5


def test_missing_commands_are_problems_unless_they_are_administrative():
    with running_source(kind="valkey") as source:
        source.must("SAVE")
        source.must("SCRIPT", "SHOW", source.must("SCRIPT", "LOAD", "return 1"))
        output = check(source.url, status=1)
    assert "problem: clients use SCRIPT SHOW (1 call):" in output
    assert "note: Quorate lacks the administrative commands SAVE" in output


def test_limits_of_a_given_cluster_apply(source, target):
    source.must("RPUSH", "list", b"v" * 3 * MIB)
    source.must("SET", "k" * 1001, "v")
    fill(source, 3000, "'SET', i, string.rep('v', 1000)")
    target.must("SET", "old", 1)
    target.must("CONFIG", "SET", "maxmemory", "2mb")
    before = target.contents(), target.must("CONFIG", "GET", "*"), target.must("ACL", "LIST")
    source.must("ACL", "SETUSER", "shop")
    output = check(source.url, "--copy-settings", target=target, status=1)
    for text in ("2,097,152 bytes", "--max-key-bytes", "maxmemory of 2 MiB", "has 1 key"):
        assert re.search(f"problem: .*{text}", output), output
    after = target.contents(), target.must("CONFIG", "GET", "*"), target.must("ACL", "LIST")
    assert after == before
    target.must(*re.search(r"`(CONFIG SET maxmemory \w+)`", output)[1].split())


def test_managed_service_is_checked_as_far_as_it_allows():
    hidden = [
        w for name in ("CONFIG", "ACL", "PSYNC", "MEMORY") for w in ("--rename-command", name, "")
    ]
    with running_source("--maxmemory-policy", "volatile-lru", *hidden) as source:
        source.must("SET", "k", "v")
        output = check(source.url, status=1)
    assert "problem: the source does not offer PSYNC" in output
    assert "CONFIG SET maxmemory-policy volatile-lru" in output
    for text in ("source's settings", "source's users", "sizes of values", "node size"):
        assert f"not checked: the {text}" in output


def test_missing_permissions_never_pass_silently(source):
    source.must("SET", "k", "v")
    source.must("ACL", "SETUSER", "few", "on", "nopass", "+info", "+select", "+scan")
    output = check(source.url, "--source-user", "few", status=4)
    assert "ok: all keys" not in output
    assert "+config|get" in output
    source.must("ACL", "SETUSER", "few", "~*", "+@all", "-psync")
    assert "needs +psync" in check(source.url, "--source-user", "few", status=1)


def test_permissions_in_the_manual_are_enough(source):
    page = (Path(__file__).parents[2] / "docs/operate/import.md").read_text()
    section = page.split("## From a running")[1].split("\n1. ")[0]
    source.must(
        "ACL", "SETUSER", "mover", "on", "nopass", "~*", *re.findall(r"\+[\w@|-]+", section)
    )
    source.must("SET", "k", "v")
    assert "too high or too low" not in check(source.url, "--source-user", "mover")


def test_file_cannot_be_checked():
    assert "--check is for a running source" in check("dump.rdb", status=2)


SHAPES = {
    "sessions": (100_000, "'SET', 's:' .. i, string.rep('v', i % 300), 'EX', 9000"),
    "small hashes": (600_000, "'HSET', 'h:' .. i % 60000, 'field' .. i, 'value' .. i"),
    "integer sets": (2_000_000, "'SADD', 's:' .. i % 5000, i"),
    "medium sets": (200_000, "'SADD', 's:' .. i % 100, 'member' .. i"),
    "large hash": (200_000, "'HSET', 'h', 'field' .. i, i"),
    "large set": (200_000, "'SADD', 's', 'member' .. i"),
    "large sorted set": (150_000, "'ZADD', 'z', i, 'member' .. i"),
    "queue": (100_000, "'RPUSH', 'q', string.rep('v', i / 250)"),
    "stream": (60_000, "'XADD', 'x', '*', 'payload', string.rep('v', 300)"),
}


@pytest.mark.parametrize(
    ("shapes", "divisor"),
    [
        pytest.param(list(SHAPES), 8, id="mixed"),
        *(pytest.param([name], 1, id=name, marks=pytest.mark.soak) for name in SHAPES),
    ],
)
def test_estimate_is_close_to_a_real_import(source, target, shapes, divisor):
    for database, name in enumerate(shapes):
        count, arguments = SHAPES[name]
        source.must("SELECT", database)
        fill(source, count // divisor, arguments)
    estimate = int(re.search(r"takes about (\d+) MiB", check(source.url, target=target))[1])
    with Import(source.url, target.servers, "--switch") as running:
        running.succeeds()
    real = int(target.info("used_memory_dataset")) / MIB
    assert 0.9 * real <= estimate <= 1.1 * real + 1


@pytest.mark.parametrize("data_mib", [100, 400, 3000, 50_000])
def test_recommended_node_is_the_smallest_that_fits(data_mib):
    memory = node_memory_for(data_bytes=data_mib * MIB, value_bytes=0, level=LEVELS.highest)
    assert (
        MemoryPlan(memory - 64 * MIB).max_memory < data_mib * MIB <= MemoryPlan(memory).max_memory
    )
