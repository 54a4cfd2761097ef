"""Imports from a real Redis Cluster."""

import contextlib
import threading

import pytest
from tests.migration.random_writes import RandomWrites
from tests.migration.sources import KINDS, Import, running_source
from tests.support.eventually import eventually

from quorate.migration.source import shards_in
from quorate.protocol.slots import SLOTS, slot_of
from quorate.runtime.net.local_ports import free_ports

pytestmark = pytest.mark.processes

LIBRARY = "#!lua name=mine\nredis.register_function('one', function() return {} end)"
TAGS = ["{b}", "{c}", "{a}"]
"""One for each of three shards of equal size."""


@contextlib.contextmanager
def redis_cluster(shards, *, spares=0, kind="redis"):
    """Yields masters with equal shares of the slots, and then nodes without slots."""
    buses = free_ports(shards + spares)
    with contextlib.ExitStack() as stack:
        options = ("--cluster-enabled", "yes", "--repl-backlog-size", "16mb", "--cluster-port")
        nodes = [stack.enter_context(running_source(*options, bus, kind=kind)) for bus in buses]
        for number, node in enumerate(nodes):
            node.must("CLUSTER", "SET-CONFIG-EPOCH", number + 1)
            if number < shards:
                first, end = (SLOTS * n // shards for n in (number, number + 1))
                node.must("CLUSTER", "ADDSLOTSRANGE", first, end - 1)
        for number, node in enumerate(nodes):
            for other, bus in zip(nodes[:number], buses, strict=False):
                node.must("CLUSTER", "MEET", "127.0.0.1", other.port, bus)
        eventually(lambda: all(has_joined(node, nodes) for node in nodes), "the cluster serves")
        yield nodes


def has_joined(node, nodes):
    known = node.must("CLUSTER", "NODES")
    is_complete = all(id_of(each) in known for each in nodes)
    return is_complete and b"cluster_state:ok" in node.must("CLUSTER", "INFO")


def id_of(node):
    return node.must("CLUSTER", "MYID")


def contents_of(nodes):
    return {name: key for node in nodes for name, key in node.contents(databases=[0]).items()}


def begin_move(key, giver, taker):
    slot = giver.must("CLUSTER", "KEYSLOT", key)
    taker.must("CLUSTER", "SETSLOT", slot, "IMPORTING", id_of(giver))
    giver.must("CLUSTER", "SETSLOT", slot, "MIGRATING", id_of(taker))
    giver.must("MIGRATE", "127.0.0.1", taker.port, key, 0, 60_000)
    return slot


def move(key, giver, taker):
    slot = begin_move(key, giver, taker)
    for node in (taker, giver):
        node.must("CLUSTER", "SETSLOT", slot, "NODE", id_of(taker))


def test_slots_are_those_of_redis():
    names = [b"", b"a", b"{a}b", b"x{a}{b}", b"{}{a}", b"{{a}}", b"}a{", b"{a", b"\xff{\0}"]
    with running_source("--cluster-enabled", "yes", "--cluster-port", *free_ports(1)) as node:
        assert [slot_of(n) for n in names] == [node.must("CLUSTER", "KEYSLOT", n) for n in names]


def test_master_without_a_host_is_on_the_host_that_was_asked():
    reply = [[5, 6, [None, 1, b"b"]], [0, 0, [b"::1", 2, b"a", []]], [9, 9, [None, 1, b"b"]]]
    assert shards_in(reply, "cache") == [("a", "[::1]:2", {0}), ("b", "cache:1", {5, 6, 9})]


@pytest.mark.long
@pytest.mark.parametrize("kind", KINDS)
def test_all_shards_are_equal_at_the_switch(target, kind):
    with redis_cluster(3, kind=kind) as nodes:
        writers = [
            RandomWrites(node, seed, prefix=tag)
            for seed, (node, tag) in enumerate(zip(nodes, TAGS, strict=True))
        ]

        def write():
            for writer in writers:
                writer.send(400)

        write()
        for node in nodes:
            node.must("FUNCTION", "LOAD", LIBRARY.format(1))
        with Import(nodes[1].url, target.servers, "--compare", "--pause-source", 600) as running:
            running.lines.wait_for("received a snapshot")
            write()
            running.await_caught_up()
            with running.suspended():
                write()
                for node in nodes:
                    node.must("FUNCTION", "LOAD", "REPLACE", LIBRARY.format(2))
                    node.must("CLIENT", "KILL", "TYPE", "replica")
                    for number in range(20):  # fetched again, from many slots
                        node.call("PFADD", number, "x")
            running.switch()
        assert target.contents() == contents_of(nodes)
        assert target.must("EXISTS", *range(20)) == 20
        assert target.must("FCALL", "one", 0) == 2


@pytest.mark.soak
def test_writer_of_one_shard_prevents_the_switch_until_it_is_paused(target):
    with redis_cluster(3) as nodes, contextlib.ExitStack() as stack:
        stop = threading.Event()

        def count():
            with nodes[2].another() as client:
                while not stop.is_set():
                    client.call("INCR", "{a}count")

        writer = threading.Thread(target=count)
        writer.start()
        stack.callback(writer.join)
        stack.callback(nodes[2].must, "CLIENT", "UNPAUSE")
        stack.callback(stop.set)
        with Import(nodes[0].url, target.servers, "--switch") as running:
            assert "writes still arrive" in running.lines.wait_for("no switch")
        options = ("--switch", "--pause-source", 600, "--replace")
        with Import(nodes[0].url, target.servers, *options) as running:
            running.succeeds()
        assert target.must("GET", "{a}count") == nodes[2].must("GET", "{a}count")


@pytest.mark.soak
@pytest.mark.parametrize("kind", ["redis", "valkey"])
@pytest.mark.parametrize("given", ["master", "replica", "spare"])
def test_one_shard_is_found_from_any_node(target, kind, given):
    """Keys of several slots were fetched in one transaction, which ended with CROSSSLOT."""
    with redis_cluster(1, spares=2, kind=kind) as (master, replica, spare):
        master.must("CONFIG", "SET", "repl-ping-replica-period", 1)
        replica.must("CLUSTER", "REPLICATE", id_of(master))
        eventually(lambda: replica.info("master_link_status") == "up", "the replica follows")
        url = {"master": master, "replica": replica, "spare": spare}[given].url
        with Import(url, target.servers, "--compare") as running:
            running.await_caught_up()
            master.must("FLUSHALL")
            for name in ("monday", "tuesday"):
                master.must("PFADD", name, name)
            master.must("WAIT", 2 if given != "replica" else 1, 0)
            running.switch()
        assert target.must("PFCOUNT", "monday", "tuesday") == 2


@pytest.mark.soak
@pytest.mark.parametrize("shards", [1, 2])
@pytest.mark.parametrize("how", ["begun", "moved"])
def test_import_stops_when_a_slot_moves(target, shards, how):
    with redis_cluster(shards, spares=2 - shards) as (one, other):
        one.must("SET", "b", 1)
        with Import(one.url, target.servers) as running:
            running.await_caught_up()
            with running.suspended():
                (begin_move if how == "begun" else move)("b", one, other)
                running.press_enter()
            assert "are moving or have moved" in running.error()
        if how == "begun":
            with Import(one.url, target.servers, "--replace") as running:
                assert running.error().rstrip().endswith("Nothing was written")


@pytest.mark.soak
def test_import_stops_when_a_slot_has_moved_away_and_back(target):
    with redis_cluster(2) as (one, other), Import(one.url, target.servers) as running:
        running.await_caught_up()
        with running.suspended():
            one.must("SET", "b", 1)
            move("b", one, other)
            move("b", other, one)
        assert "'b' of another shard" in running.error()


@pytest.mark.soak
def test_import_stops_when_one_shard_is_flushed_or_fails_over(target):
    with redis_cluster(2, spares=1) as (one, other, heir):
        heir.must("CLUSTER", "REPLICATE", id_of(other))
        eventually(lambda: heir.info("master_link_status") == "up", "the replica follows")
        one.must("SET", "b", 1)
        with Import(heir.url, target.servers) as running:
            running.await_caught_up()
            other.must("FLUSHALL")
            assert "has executed FLUSHALL" in running.error()
        assert target.must("GET", "b") == b"1"
        with Import(one.url, target.servers, "--replace") as running:
            running.await_caught_up()
            heir.must("CLUSTER", "FAILOVER")
            assert "failover" in running.error()
        one.must("CLUSTER", "SAVECONFIG")
        with Import(one.save(), target.servers, "--replace") as running:
            running.lines.wait_for("one shard of a Redis Cluster")
