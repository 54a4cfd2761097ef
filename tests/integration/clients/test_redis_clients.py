"""Unmodified Redis clients work with the leader and with followers."""

import asyncio
import os
import pty
import re
import shutil
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
import redis.asyncio
import redis.sentinel
from tests.proxy.test_server import proxy_for
from tests.support.eventually import HANG_S, eventually

import quorate

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.both_builds]

needs_redis_cli = pytest.mark.skipif(
    shutil.which("redis-cli") is None, reason="redis-cli is not installed (redis-tools)"
)
needs_redis_benchmark = pytest.mark.skipif(
    shutil.which("redis-benchmark") is None, reason="redis-benchmark is not installed (redis-tools)"
)


@pytest.fixture(params=["leader", "follower", "other follower"])
def node(request, shared_cluster):
    nodes = [shared_cluster.leader(), *shared_cluster.followers()]
    return nodes[["leader", "follower", "other follower"].index(request.param)]


# --------------------------------------------------------------------- redis-cli


def redis_cli(port, *arguments, typed=None):
    """Runs redis-cli with arguments or with piped input; returns what it prints."""
    done = subprocess.run(
        ["redis-cli", "-p", str(port), *arguments],
        input=typed,
        capture_output=True,
        text=True,
        timeout=HANG_S,
        check=False,
    )
    assert done.stderr == ""
    return done.stdout


@needs_redis_cli
def test_all_nodes_serve_the_same_data(shared_cluster):
    a, b, c = map(shared_cluster.port, shared_cluster.nodes)
    assert redis_cli(a, "SET", "cli", "a") == "OK\n"
    assert redis_cli(b, "APPEND", "cli", "b") == "2\n"
    assert redis_cli(c, "GET", "cli") == "ab\n"


@needs_redis_cli
def test_redis_cli_in_both_protocols(shared_cluster, node):
    port = shared_cluster.port(node)
    typed = "SET x 'two words'\nGET x\nEXISTS x nowhere\nMGET x nowhere\nDEL x\nPING\n"
    printed = "OK\ntwo words\n1\ntwo words\n\n1\nPONG\n"
    assert redis_cli(port, typed=typed) == printed
    assert redis_cli(port, "-3", typed=typed) == printed
    assert redis_cli(port, "-2", "NOSUCH", "x").startswith("ERR unknown command 'NOSUCH'")
    assert "summary" in redis_cli(port, "COMMAND", "DOCS", "get")


@needs_redis_cli
def test_redis_cli_with_a_database_number(shared_cluster, node):
    port = shared_cluster.port(node)
    assert redis_cli(port, "SET", "staging", "a") == "OK\n"
    assert redis_cli(port, "-n", "1", "SET", "staging", "b") == "OK\n"
    done = subprocess.run(
        ["redis-cli", "-p", str(port), "-n", "16", "SET", "staging", "c"],
        capture_output=True,
        text=True,
        timeout=HANG_S,
        check=False,
    )
    assert "DB index is out of range" in done.stderr
    assert "no database is selected" in done.stdout
    assert redis_cli(port, "GET", "staging") == "a\n"
    assert redis_cli(port, "-n", "1", "GET", "staging") == "b\n"


@needs_redis_cli
def test_redis_cli_looks_for_keys(shared_cluster, node):
    port = shared_cluster.port(node)
    database = str(5 + shared_cluster.nodes.index(node))
    redis_cli(port, "-n", database, "SET", "long", "x" * 1000)
    redis_cli(port, "-n", database, "HSET", "hash", "f", "v", "g", "w")
    for number in range(50):
        redis_cli(port, "-n", database, "SET", f"key:{number}", "v")
    assert len(redis_cli(port, "-n", database, "--scan").split()) == 52
    assert redis_cli(port, "-n", database, "--scan", "--pattern", "l*") == "long\n"
    largest = redis_cli(port, "-n", database, "--bigkeys")
    assert "Biggest string found '\"long\"' has 1000 bytes" in largest
    assert "Biggest   hash found '\"hash\"' has 2 fields" in largest
    assert '"long"' in redis_cli(port, "-n", database, "--memkeys")


@needs_redis_cli
def test_redis_cli_help_at_a_terminal(shared_cluster, node):
    # At a terminal redis-cli begins with COMMAND DOCS; HELP answers from what that returned.
    terminal, side_of_cli = pty.openpty()
    process = subprocess.Popen(
        ["redis-cli", "-p", str(shared_cluster.port(node))],
        stdin=side_of_cli,
        stdout=side_of_cli,
        stderr=side_of_cli,
        env={**os.environ, "TERM": "dumb", "REDISCLI_HISTFILE": "/dev/null"},
    )
    try:
        os.close(side_of_cli)
        os.write(terminal, b"HELP QUORATE.SESSION\nGET nothing\nQUIT\n")
        shown = b""
        try:
            while data := os.read(terminal, 4096):
                shown += data
        except OSError:
            pass  # Linux reports this when no process has the terminal open
        assert process.wait(HANG_S) == 0
    finally:
        process.kill()
        process.wait()
        os.close(terminal)
    assert b"Opens a session." in shown
    assert b"(nil)" in shown


def test_inline_commands(shared_cluster, node):
    with shared_cluster.connect(node) as client:
        client.send(b"SET inline 'a b'\r\nget inline\nPING\r\n\r\nEXISTS inline\r\n")
        assert client.replies(4) == [b"OK", b"a b", b"PONG", 1]


# --------------------------------------------------------------------- redis-py


def test_redis_py_finds_a_living_node_by_sentinel(shared_cluster):
    closed = socket.socket()  # bound, but it does not listen
    closed.bind(("127.0.0.1", 0))
    nodes = [closed.getsockname(), *(("127.0.0.1", shared_cluster.port(n)) for n in (2, 3))]
    with closed:
        sentinel = redis.sentinel.Sentinel(nodes, socket_timeout=HANG_S)
        eventually(
            lambda: (
                sentinel.discover_master("mymaster")
                == ("127.0.0.1", shared_cluster.port(shared_cluster.leader()))
            ),
            "the leader is the master",
        )
        for found in (sentinel.master_for("mymaster"), sentinel.slave_for("mymaster")):
            with found:
                assert found.set("by sentinel", "x")
                assert found.get("by sentinel") == b"x"


def test_redis_py_lists_and_ends_clients(shared_cluster, node):
    with shared_cluster.redis(node) as client, shared_cluster.redis(node) as other:
        other.client_setname("other")
        (found,) = [each for each in client.client_list() if each["name"] == "other"]
        host, _, port = found["addr"].rpartition(":")
        assert (host, port.isdigit()) == ("127.0.0.1", True)
        assert found["laddr"] == f"127.0.0.1:{shared_cluster.port(node)}"
        assert client.client_kill(found["addr"]) is True
        assert "other" not in [each["name"] for each in client.client_list()]
        assert client.info()["used_memory"] > 1_000_000


def test_redis_py_with_default_settings(shared_cluster, node):
    with shared_cluster.redis(node) as client:
        assert client.ping() is True
        assert client.echo("hello") == b"hello"
        assert client.client_id() > 0
        assert client.get("py") is None
        assert client.set("py", "a") is True
        assert client.append("py", "b") == 2
        assert client.get("py") == b"ab"
        assert client.strlen("py") == 2
        assert client.exists("py", "py", "nowhere") == 2
        assert client.mset({"py1": "1", "py2": b"\x00\xff"}) is True
        assert client.mget("py1", "nowhere", "py2") == [b"1", None, b"\x00\xff"]
        keys = client.dbsize()
        assert client.delete("py", "py1", "py2", "nowhere") == 3
        assert client.dbsize() == keys - 3
        assert client.info("replication")["role"] == "master"
        # This client uses RESP3 by default.
        assert client.execute_command("HELLO")[b"proto"] == 3
        with pytest.raises(redis.ResponseError, match="unknown command"):
            client.execute_command("LOLWUT")
        assert client.set("py", "x", ex=10, nx=True) is True
        assert client.set("py", "y", nx=True) is None
        assert 0 < client.ttl("py") <= 10
        assert client.delete("py") == 1


def test_redis_py_in_resp2(shared_cluster, node):
    host, port = shared_cluster.address(node)
    with redis.Redis(host, port, protocol=2, decode_responses=True) as client:
        assert client.set("resp2", "é") is True
        assert client.mget("resp2", "nowhere") == ["é", None]
        assert client.delete("resp2") == 1


def test_redis_py_pipeline(shared_cluster, node):
    with shared_cluster.redis(node) as client:
        pipeline = client.pipeline(transaction=False)
        pipeline.delete("pipe").append("pipe", "a").append("pipe", "b").get("pipe")
        pipeline.set("pipe", "c").get("pipe").strlen("pipe").delete("pipe").get("pipe")
        assert pipeline.execute()[1:] == [1, 2, b"ab", True, b"c", 1, 1, None]
        for number in range(1000):
            pipeline.append("pipe", f"{number};")
        pipeline.get("pipe").delete("pipe")
        value = pipeline.execute()[-2]
        assert value == "".join(f"{number};" for number in range(1000)).encode()


def test_redis_py_transactions(shared_cluster, node):
    """Several clients add to a number, each by a transaction that watches it."""
    with shared_cluster.redis(node) as client:
        client.set("stock", 100)
        assert client.pipeline().get("stock").append("log", "one;").execute() == [b"100", 4]

        def take_one(pipeline):
            left = int(pipeline.get("stock"))
            pipeline.multi()
            pipeline.set("stock", left - 1).delete("log")

        with ThreadPoolExecutor(4) as threads:
            done = [threads.submit(client.transaction, take_one, "stock") for _ in range(20)]
            assert all(each.result()[0] for each in done)
        assert client.get("stock") == b"80"


async def test_redis_py_for_asyncio(shared_cluster, node):
    host, port = shared_cluster.address(node)
    async with redis.asyncio.Redis(host=host, port=port) as client:
        assert await client.set("aio", "") is True
        lengths = await asyncio.gather(*(client.append("aio", "x") for _ in range(100)))
        assert sorted(lengths) == list(range(1, 101))
        assert await client.get("aio") == b"x" * 100
        async with client.pipeline(transaction=False) as pipeline:
            pipeline.strlen("aio")
            pipeline.delete("aio")
            pipeline.exists("aio")
            assert await pipeline.execute() == [100, 1, 0]


# --------------------------------------------------------------------- redis-benchmark


@needs_redis_benchmark
def test_redis_benchmark(shared_cluster, node):
    port = str(shared_cluster.port(node))
    tests = "ping_mbulk,set,get,mset"
    done = subprocess.run(
        ["redis-benchmark", "-p", port, "-t", tests, "-n", "2000", "-q"],
        capture_output=True,
        text=True,
        timeout=HANG_S,
        check=False,
    )
    lines = [line.strip() for line in re.split(r"[\r\n]", done.stdout)]
    results = [line for line in lines if "requests per second" in line]
    assert done.returncode == 0
    assert done.stderr == ""
    names = [line.split(":")[0] for line in results]
    assert names == ["PING_MBULK", "SET", "GET", "MSET (10 keys)"]
    assert not any("error" in line.lower() or "warning" in line.lower() for line in lines)
    print(*results, sep="\n")


def test_cluster_client_and_plain_clients_share_a_cluster(start_cluster):
    cluster = start_cluster(serve_options=["--cluster-enabled"])
    with redis.RedisCluster.from_url(f"redis://{cluster.servers[0]}") as client:
        assert client.incr("n") == 1
        assert client.xgroup_create("stream", "group", mkstream=True)
        assert client.xreadgroup("group", "reader", {"stream": ">"}) == []
        eventually(lambda: "fail" not in str(client.cluster_nodes()), "all nodes are online")
    with quorate.Redis(cluster.servers) as plain:
        assert plain.mget("n", "other") == [b"1", None]
    with proxy_for(cluster, "--timeout=0") as (_, connect):
        proxied = connect()
        assert {b"redis_mode:standalone", b"cluster_enabled:0"} <= {*proxied.call("INFO").split()}
        assert b"standalone" in proxied.call("HELLO")
        assert proxied.call("CONFIG", "GET", "cluster-enabled")[1] == b"no"
        assert "cluster support disabled" in str(proxied.call("CLUSTER", "SLOTS"))
