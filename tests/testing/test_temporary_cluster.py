"""`TemporaryCluster`. The examples of the manual, in `test_pytest_plugin.py`, kill and cut off."""

import asyncio
import os
import signal
import subprocess
import sys

import psutil
import pytest
import redis
from redis.sentinel import Sentinel
from tests.support.eventually import HANG_S, eventually

import quorate.asyncio
from quorate.testing import LocalClusterError, TemporaryCluster

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def single():
    with TemporaryCluster(1, serve_options=["--max-connections", 77]) as cluster:
        yield cluster


@pytest.fixture
def node(single):
    with single.fresh():
        yield single.nodes[0]


@pytest.fixture(scope="module")
def three():
    with TemporaryCluster() as cluster:
        yield cluster


@pytest.fixture
def cluster(three):
    with three.fresh():
        yield three


# ---------------------------------------------------------------------- one node


def test_options_reach_the_node(node):
    assert node.redis().config_get("maxclients") == {"maxclients": "77"}


@pytest.mark.usefixtures("node")
def test_sentinels_name_a_node(single):
    with Sentinel(single.sentinels).master_for("mymaster") as store:
        assert store.incr("visits") == 1


def test_fresh_cluster_has_nothing_of_the_last_test(single):
    (node,) = single.nodes

    def state():
        with node.redis() as store:
            return (
                store.info("keyspace"),
                store.function_list(),
                store.config_get(),
                store.acl_list(),
                store.acl_log(),
                store.pubsub_channels(),
                len(store.client_list()),
            )

    with single.fresh(), redis.Redis.from_url(node.url, db=5) as store:
        new = state()
        store.mset({"key": "value", "quorate:lock:survives:a-flush": 1})
        script = store.script_load("return 1")
        store.function_load("#!lua name=lib\nredis.register_function('f', function() end)")
        store.config_set("maxmemory", "1mb", "slowlog-max-len", 3, "notify-keyspace-events", "KEA")
        store.execute_command("ACL SETUSER app on >secret +get")
        store.execute_command("ACL SETUSER default -flushall")
        with pytest.raises(redis.AuthenticationError):
            node.redis(username="app", password="wrong", retry=None).ping()
        subscriber = store.pubsub()
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=HANG_S)
        with single.fresh():
            assert state() == new
            assert node.redis().script_exists(script) == [False]


def test_fresh_closes_only_the_clients_made_inside(single):
    earlier = single.clerk()
    earlier.put("key", "value")
    with single.fresh():
        inside = single.clerk()
    assert earlier.get_or_none("key") is None
    with pytest.raises(quorate.NotExecutedError, match="closed"):
        inside.get("key")


async def test_works_inside_an_event_loop(single, node):
    node.pause()
    async with quorate.asyncio.Redis.from_url(single.url) as store:
        write = asyncio.create_task(store.incr("visits"))
        await asyncio.to_thread(node.resume)
        assert single.leader() is node
        assert await write == 1


def test_wrong_use_of_a_node_names_its_state(single, node):
    with pytest.raises(RuntimeError, match="cannot start node 1: it is running"):
        node.start()
    with pytest.raises(RuntimeError, match="cannot resume node 1: it is running"):
        node.resume()
    with pytest.raises(ValueError, match="1 is not a node of this cluster"):
        single.cut_off(1)
    with pytest.raises(ValueError, match="at least one node on each side"):
        single.cut_off(node)
    with pytest.raises(RuntimeError, match="is already running"), single:
        pass
    node.pause()
    with pytest.raises(RuntimeError, match="cannot stop node 1: it is paused"):
        node.stop()
    with pytest.raises(LocalClusterError, match="without a majority: node 1 is paused"):
        single.leader()


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ({"nodes": 0}, "nodes must be a number from 1 to"),
        ({"nodes": "3"}, "nodes must be a number from 1 to"),
        ({"serve_options": {"maxmemory": 1}}, "is a list or a string"),
        ({"serve_options": "--data-dir=/data"}, "chooses --data-dir itself"),
        ({"serve_options": ["--tls-dir", "tls"]}, "has no TLS"),
    ],
)
def test_wrong_arguments_are_refused(arguments, error):
    with pytest.raises((TypeError, ValueError), match=error):
        TemporaryCluster(**arguments)


def test_cluster_needs_its_context():
    with pytest.raises(RuntimeError, match="use it inside `with TemporaryCluster"):
        TemporaryCluster().leader()


def test_node_that_does_not_start_says_why(tmp_path):
    with (
        pytest.raises(LocalClusterError, match=r"node 1 did not start.*--maxmemroy") as caught,
        TemporaryCluster(1, serve_options="--maxmemroy 1", parent_dir=tmp_path),
    ):
        pass
    assert "its log ends with" in caught.value.__notes__[0]
    assert not list(tmp_path.iterdir())


@pytest.mark.soak
def test_locked_cluster_is_replaced_at_its_address(single, node):
    store = node.redis()
    store.set("key", "value")
    store.execute_command("ACL SETUSER default resetpass >secret")
    with pytest.raises(LocalClusterError, match="test logins with other users"):
        single.leader()
    with single.fresh():
        assert single.redis().dbsize() == 0


@pytest.mark.long
def test_paused_node_ends_with_a_killed_test(tmp_path):
    program = (
        "import sys; from quorate.testing import TemporaryCluster\n"
        "with TemporaryCluster(1, parent_dir=sys.argv[1]) as cluster:\n"
        "    cluster.nodes[0].pause(); print(flush=True); input()"
    )
    command = [sys.executable, "-c", program, tmp_path]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as test:
        test.stdout.readline()
        (process,) = psutil.Process(test.pid).children()
        test.kill()

    def has_ended():
        try:
            return process.status() == psutil.STATUS_ZOMBIE
        except psutil.NoSuchProcess:
            return True

    eventually(has_ended, "the node has ended")


# ---------------------------------------------------------------------- three nodes


@pytest.mark.soak
def test_leader_is_never_a_paused_node(cluster):
    old = cluster.leader()
    old.pause()
    assert cluster.leader() is not old


@pytest.mark.soak
def test_cuts_add_up(cluster):
    one, two, _ = cluster.nodes
    cluster.cut_off(one, two)
    assert cluster.leader() in {one, two}
    cluster.cut_off(one)
    with pytest.raises(LocalClusterError, match="node 2 is running and cut off from 1, 3"):
        cluster.leader()


@pytest.mark.soak
def test_stopped_leader_starts_again(cluster):
    old = cluster.leader()
    old.stop()
    assert not old.is_running
    assert len(cluster.followers()) == 1
    cluster.clerk().put("key", "value")
    old.start()
    assert old.redis().get("key") == b"value"


@pytest.mark.soak
def test_node_that_ends_by_itself_is_reported(cluster):
    node = cluster.followers()[0]
    os.kill(node.redis().info("server")["process_id"], signal.SIGKILL)
    eventually(lambda: not node.is_running, "the node has ended")
    assert "is down (killed by SIGKILL)" in node.report()


@pytest.mark.soak
def test_removed_member_is_back_in_a_fresh_cluster(cluster):
    cluster.leader().redis().execute_command("QUORATE.MEMBER REMOVE", cluster.followers()[0].id)
    with cluster.fresh():
        assert [node.redis().incr("visits") for node in cluster.nodes] == [1, 2, 3]
