"""`quorate import --check` against real servers."""

import re
from pathlib import Path

import pytest
from tests.migration.live.test_shards import redis_cluster
from tests.migration.sources import KINDS, Client, Import, before_each, relay, running_source
from tests.support.cluster import ProcessCluster
from tests.support.eventually import eventually
from tests.support.in_process import quorate_text

from quorate.migration.check.nodes import node_memory_for
from quorate.migration.check.peak import size_at_peak
from quorate.node.memory_plan import MemoryPlan
from quorate.wire.announcement import LEVELS
from quorate.wire.resp_limits import MIB

pytestmark = [pytest.mark.processes, pytest.mark.long]
SERVE_OPTIONS = ("--max-value-bytes", "2097152", "--max-key-bytes", "1000")


def check(url, *options, status=0, target=None):
    servers = ["--servers", ",".join(target.servers)] if target else []
    ended = quorate_text("import", url, "--check", *servers, *options)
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
        # The peak varies with Redis's buffers.
        first, second = (re.sub(r"\d+ MiB at the", "", o) for o in (output, check(source.url)))
        assert first == second, "the check's own commands do not count as in use"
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
        source.must("SET", b"\xff" * (2 * MIB + 1), "v")
        fill(source, 20_000, "'HSET', 'wide', i, i")
        source.must("HSET", "wide", "needle", b"v" * (64 * MIB + 1))
        source.must("XGROUP", "CREATE", "jobs", "g", 0, "MKSTREAM")
        source.must("XGROUP", "CREATECONSUMER", "jobs", "g", "c" * 4097)
        code = "local t = {[{}] = 1} redis.register_function('f', function() end)"
        source.must("FUNCTION", "LOAD", f"#!lua name=odd\n{code}")
        source.must("SELECT", 17)
        source.must("MSET", "a", 1, "b", 2)
        output = check(source.url, status=1)
        for pattern in ("'huge'", "'wide'.*64 MiB", r"\\xff.*-key-", "=odd", "17 and 1 other"):
            assert re.search(f"problem: .*{pattern}", output), output
        assert re.search(r"problem: .*'jobs'.*consumer name", output), output
        assert "--max-value-bytes 18MiB`" in output
        assert check(source.url, "--skip-unsupported").count("would be skipped") == 6


@pytest.mark.parametrize(("version", "status"), [(b"8.12.2", 0), (b"8.14.0", 4)])
def test_hash_templates_pass_and_only_a_later_release_is_a_gap(source, version, status):
    def disguised(reply):  # keeps the length of the reply to `INFO`
        reply = reply.replace(b"total_net_input_bytes:", b"hash_template_keys:100")
        return re.sub(
            rb"redis_version:.*\r\nredis_git_sha1:\w+",
            lambda found: (b"redis_version:%b\r\nredis_git_sha1:" % version).ljust(len(found[0])),
            reply,
        )

    with relay(source.port, on_reply=disguised) as port:
        output = check(f"redis://127.0.0.1:{port}", status=status)
    assert ("the snapshot format" in output) == bool(status)


def test_missing_commands_are_problems_unless_they_are_administrative():
    with running_source(kind="valkey") as source:
        source.must("SAVE")
        source.must("SCRIPT", "SHOW", source.must("SCRIPT", "LOAD", "return 1"))
        output = check(source.url, status=1)
    assert "problem: clients use SCRIPT SHOW (1 call):" in output
    assert "note: Quorate lacks the administrative commands SAVE" in output


def test_limits_of_a_given_cluster_apply(source, target):
    source.must("RPUSH", "list", b"v" * 3 * MIB)
    source.must("SET", "string", b"v" * 3 * MIB)
    source.must("SET", "k" * 1001, "v")
    fill(source, 3000, "'SET', i, string.rep('v', 1000)")
    target.must("SET", "old", 1)
    target.must("CONFIG", "SET", "maxmemory", "2mb")
    before = target.contents(), target.must("CONFIG", "GET", "*"), target.must("ACL", "LIST")
    source.must("ACL", "SETUSER", "shop")
    output = check(source.url, "--copy-settings", target=target, status=1)
    for text in ("2,097,152 bytes", "--max-key-bytes", "maxmemory of 2 MiB", "has 1 key"):
        assert re.search(f"problem: .*{text}", output), output
    assert "problem: the key 'string' can be imported, but not written again" in output
    after = target.contents(), target.must("CONFIG", "GET", "*"), target.must("ACL", "LIST")
    assert after == before
    target.must(*re.search(r"`(CONFIG SET maxmemory \w+)`", output)[1].split())


def recommended(output):
    """Returns the options for a node that has just the minimum memory."""
    memory = re.search(r"each node needs ([\d,]+) MiB", output)[1].replace(",", "")
    options = "".join(re.findall(r"start each node with `(.*)`", output))
    return ["--memory", f"{memory}MiB", *options.split()]


def queue_jobs(server, mib, queue="jobs"):
    loop = f"for i = 1, {mib * 100} do redis.call('RPUSH', KEYS[1], string.rep('j', 10000)) end"
    server.must("EVAL", loop, 1, queue)


def drain_backlog(server, mib, queue="jobs"):
    queue_jobs(server, mib, queue)
    server.must("DEL", queue)


def peak_mib(output):
    return int(re.search(r"(\d+) MiB at the source's peak", output)[1])


def test_recommended_node_has_room_for_a_backlog_that_is_gone(source, tmp_path):
    """The check sized the empty queue, and advised a --memory that capped any machine."""
    drain_backlog(source, 60)
    output = check(source.url)
    assert "--memory" not in output
    assert "options:" not in output
    assert "started less than a day ago" in output
    with ProcessCluster(tmp_path / "c", nodes=1, serve_options=recommended(output)) as cluster:
        cluster.start()
        assert re.search(r"ok: .* 0% of .* [67]\d% at the", check(source.url, target=cluster))
        with Client(cluster.address(1)) as client:
            for _ in range(60):
                queue_jobs(client, 1)


def test_cluster_that_is_too_small_for_the_peak_is_a_problem(source, tmp_path):
    drain_backlog(source, 40)
    with ProcessCluster(tmp_path / "c", nodes=1, serve_options=("--memory", "160MiB")) as cluster:
        cluster.start()
        output = check(source.url, target=cluster, status=1)
    assert "problem: the data fits the cluster's maxmemory of 22 MiB now, but not at" in output
    assert "problem: node 1 can safely hold only 22 MiB" in output
    assert int(re.search(r"CONFIG SET maxmemory (\d+)mb", output)[1]) > peak_mib(output) >= 40


def test_peak_counts_only_up_to_the_maxmemory_of_a_master(source):
    drain_backlog(source, 40)
    source.must("CONFIG", "SET", "maxmemory", "100mb")
    assert 50 <= peak_mib(check(source.url)) <= 56
    source.must("CONFIG", "SET", "maxmemory", "10mb")
    output = check(source.url)
    assert 10 <= peak_mib(output) <= 13
    assert "counts only up to its maxmemory of 10 MiB" in output


def test_peak_of_a_replica_ignores_its_maxmemory(source):
    with running_source("--maxmemory", "10mb", "--replicaof", "127.0.0.1", source.port) as replica:
        eventually(lambda: replica.info("master_link_status") == "up", "the replica follows")
        drain_backlog(source, 40)
        source.must("WAIT", 1, 0)
        assert peak_mib(check(replica.url, status=4)) >= 40


def test_peaks_of_shards_add_up():
    with redis_cluster(2) as nodes:
        for node, queue in zip(nodes, ("b", "a"), strict=True):
            drain_backlog(node, 20, queue)
        assert 50 <= peak_mib(check(nodes[0].url)) <= 58


def test_source_at_its_peak_is_sized_for_its_data(source):
    queue_jobs(source, 40)
    assert 38 <= peak_mib(check(source.url)) <= 42


def test_queue_that_drains_before_the_scan_still_counts(source):
    queue_jobs(source, 40)
    with before_each(b"SCAN", source.port, lambda: source.must("DEL", "jobs")) as port:
        assert peak_mib(check(f"redis://127.0.0.1:{port}")) >= 40


def test_hidden_peak_is_reported(source):
    with relay(source.port, on_reply=lambda data: data.replace(b"_peak:", b"_hide:")) as port:
        output = check(f"redis://127.0.0.1:{port}", status=4)
    assert "not checked: the source's peak" in output
    assert "each node needs 256 MiB" in output
    assert "at the source's peak" not in output


@pytest.mark.parametrize(
    ("size", "usage", "expected"),
    [(0, 0, 130), (1, 0.1, 131), (50, 100, 180), (300, 100, 600)],
    ids=["no keys", "too few to judge by", "smaller in Quorate", "larger in Quorate"],
)
def test_freed_memory_grows_like_the_remaining_data(size, usage, expected):
    assert size_at_peak(size=size * MIB, usage=int(usage * MIB), freed=100 * MIB) == expected * MIB


LARGE_WRITES = {
    "string": [("SET", "s", 20_000_000), ("SET", 70_000, "v"), ("GETDEL", "s")],
    "largest string": [("SET", "s", 64 * MIB), ("GET", "s")],
    "longest key": [("SET", 2 * MIB, 7 * MIB), ("GET", 2 * MIB)],
    "job": [("RPUSH", "q", "first", 20_000_000), ("RPOP", "q")],
    "field": [("HSET", "h", 6 * MIB, 6 * MIB), ("HGETALL", "h")],
    "scored member": [("ZADD", "z", "1", 20_000_000), ("ZPOPMIN", "z")],
    "entry": [("XADD", "x", "*", *["f", 6 * MIB] * 4), ("XRANGE", "x", "-", "+")],
}
"""Writes, followed by a command that returns the data. A number is a string of that length."""


@pytest.mark.parametrize(
    "case", [pytest.param(c, marks=[pytest.mark.soak] * (c != "string")) for c in LARGE_WRITES]
)
def test_recommended_node_accepts_what_the_source_contains(source, tmp_path, case):
    commands = [[b"v" * w if isinstance(w, int) else w for w in c] for c in LARGE_WRITES[case]]
    for command in commands[:-1]:
        source.must(*command)
    with ProcessCluster(
        tmp_path / "c", nodes=1, serve_options=recommended(check(source.url))
    ) as cluster:
        cluster.start()
        check(source.url, target=cluster)
        with Import(source.url, cluster.servers, "--switch") as running:
            running.succeeds()
        with Client(cluster.address(1)) as client:
            for command in commands:
                client.must(*command)


def test_compressed_element_is_found_outside_the_sample(source):
    source.must("CONFIG", "SET", "list-compress-depth", 1)
    for number in range(100):
        source.must("RPUSH", number, b"v" * 230_000)
    source.must("RPUSH", "needle", "first", b"v" * 20_000_000, "last")
    assert source.must("MEMORY", "USAGE", "needle") < MIB
    assert "--max-value-bytes 20MiB" in check(source.url)


@pytest.mark.soak
@pytest.mark.fresh_processes
def test_every_node_is_checked_for_the_limits_of_its_memory(source, tmp_path):
    options = ("--memory", "160MiB", "--max-value-bytes", "8MiB")
    source.must("XADD", "x", "*", *["f", b"v" * 6 * MIB] * 4)
    with ProcessCluster(tmp_path / "c", serve_options=options) as cluster:
        cluster.start()
        leader, (follower, stopped) = cluster.leader(), cluster.followers()
        cluster.kill(stopped)
        output = check(source.url, "--servers", f"127.0.0.1:{cluster.port(leader)}", status=1)
    for text in ("rejects a request of 25 MiB", "can safely hold only 22 MiB"):
        assert f"problem: node {follower} {text}" in output
    assert "problem: clients could not pop" in output
    assert f"not checked: the limits of node {stopped}" in output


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
    section = page.split("## From a running")[1].split("\n## ")[0]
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


REWRITES = {
    "list": (500, "'RPUSH', k, 1000000 + i", "'LPOP', k"),
    "set": (500, "'SADD', k, i", "'SREM', k, i"),
    "sorted set": (500, "'ZADD', k, i, i", "'ZREM', k, i"),
    "hash": (500, "'HSET', k, i, i", "'HDEL', k, i"),
    "shrunk hash": (400, "'HSET', k, i, i", "'HDEL', k, i"),
}


def test_estimate_holds_while_the_same_contents_are_rewritten(source, target):
    """The check counted the packed form, which a collection near its limits soon loses."""

    def for_each(server, prefix, first, last, arguments):
        loop = f"local k = KEYS[1] for i = {first}, {last} do redis.call({arguments}) end"
        for number in range(20):
            server.must("EVAL", loop, 1, f"{prefix}:{number}")

    expire = "'HEXPIRE', k, 9000, 'FIELDS', 1, i"
    for name, (size, add, _) in REWRITES.items():
        for_each(source, name, 1, size, add)
    for name, expiring in (("token", 1), ("tokens", 300)):
        for_each(source, name, 1, 300, "'HSET', k, i, i")
        for_each(source, name, 1, expiring, expire)
    for_each(source, "token", 1, 1, "'HSET', k, i, i")  # the check sees no deadline
    estimate = int(re.search(r"takes about (\d+) MiB", check(source.url, target=target))[1])
    with Import(source.url, target.servers, "--switch") as running:
        running.succeeds()
    for name, (size, *commands) in REWRITES.items():
        for command in commands:
            for_each(target, name, size + 1, 520, command)
    for_each(target, "token", 1, 1, expire)
    assert estimate - 1.1 <= int(target.info("used_memory_dataset")) / MIB <= estimate


@pytest.mark.parametrize("data_mib", [100, 400, 3000, 50_000])
def test_recommended_node_is_the_smallest_that_fits(data_mib):
    memory = node_memory_for(data_bytes=data_mib * MIB, value_bytes=0, level=LEVELS.highest)
    assert (
        MemoryPlan(memory - 64 * MIB).max_memory < data_mib * MIB <= MemoryPlan(memory).max_memory
    )
