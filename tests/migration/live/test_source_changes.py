"""A source that fails over, shuts down or loses its master during an import."""

import os
import signal

import pytest
from tests.migration.sources import KINDS, Client, Import, before_each, running_source
from tests.support.eventually import eventually

pytestmark = [pytest.mark.processes, pytest.mark.long]

NO_PINGS = ("--repl-ping-replica-period", 3600, "--repl-timeout", 7200)


def replica_of(source, kind="redis"):
    return running_source("--replicaof", "127.0.0.1", source.port, kind=kind)


def await_link(replica):
    eventually(lambda: replica.info("master_link_status") == "up", "the replica follows")


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("writes", [0, 1])
def test_failover_goes_to_the_real_replica(target, kind, writes):
    """The import had acknowledged everything first, and the source became a replica of port 0."""
    with (
        running_source(*NO_PINGS, kind=kind) as source,
        Import(source.url, target.servers) as running,
    ):
        running.await_caught_up()
        with replica_of(source, kind) as heir:
            await_link(heir)
            for _ in range(writes):
                source.must("SET", "k", 1)
                source.must("WAIT", 2, 0)
            source.must("FAILOVER")
            assert "has become a replica" in running.error()
            eventually(lambda: heir.info("role") == "master", "the replica takes over")


def test_no_switch_while_a_failover_holds_the_writers_back(source, target):
    with replica_of(source) as heir, Import(source.url, target.servers) as running:
        await_link(heir)
        running.await_caught_up()
        os.kill(int(heir.info("process_id")), signal.SIGSTOP)
        source.must("SET", "k", 1)
        source.must("FAILOVER")
        running.press_enter()
        assert "paused its writers for a FAILOVER" in running.lines.wait_for("no switch")
        assert source.info("master_failover_state") == "waiting-for-sync"


@pytest.mark.parametrize("kind", KINDS)
def test_import_as_the_only_replica_holds_up_neither_failover_nor_shutdown(target, kind):
    with (
        running_source("--shutdown-timeout", 3600, kind=kind) as source,
        Import(source.url, target.servers) as running,
    ):
        running.await_caught_up()
        source.must("FAILOVER")
        source.must("SET", "k", 1)
        running.lines.wait_for("aborted a FAILOVER")
        assert source.must("WAIT", 1, 0) == 1
        assert source.must("WAITAOF", 0, 1, 100) == [0, 0]
        source.send(b"SHUTDOWN\r\n")
        assert source.replies(1) == []


def test_replica_that_has_left_is_named(source, target):
    with replica_of(source) as heir:
        await_link(heir)
        with Import(source.url, target.servers) as running:
            running.await_caught_up()
            heir.must("REPLICAOF", "NO", "ONE")
            running.switch()
    assert any(f"127.0.0.1:{heir.port}. If the writers" in line for line in running.lines.seen)


def test_no_switch_while_sentinel_may_have_promoted_a_replica(source, target):
    with replica_of(source) as heir, Client(("127.0.0.1", source.port)) as sentinel:
        await_link(heir)
        sentinel.must("SUBSCRIBE", "__sentinel__:hello")
        with Import(source.url, target.servers) as running:
            running.await_caught_up()
            heir.must("REPLICAOF", "NO", "ONE")
            running.press_enter()
            assert "Sentinel may have made it the master" in running.lines.wait_for("no switch")


def test_replica_has_to_hear_from_its_master(source, target):
    """A replica behind a silent link passed for current, until its own timeout of a minute."""
    with replica_of(source) as replica:
        await_link(replica)
        with Import(replica.url, target.servers) as running:
            running.await_caught_up()
            os.kill(int(source.info("process_id")), signal.SIGSTOP)
            replica.must("CONFIG", "SET", "repl-timeout", 2)
            running.press_enter()
            assert "lost contact with its master" in running.lines.wait_for("no switch")
            replica.must("REPLICAOF", "NO", "ONE")
            assert "has left its master" in running.error()


@pytest.mark.parametrize("kind", KINDS)
def test_zeros_of_a_failed_bitfield_arrive(target, kind):
    """Redis makes or lengthens the key, and sends nothing to its replicas."""
    with running_source(kind=kind) as source, Import(source.url, target.servers) as running:
        running.await_caught_up()
        source.must("SET", "longer", "a", "EX", 100)
        for key in ("new", "longer"):
            source.must("BITFIELD", key, *["OVERFLOW", "FAIL", "INCRBY", "u2", "100", "7"])
        running.lines.wait_for("the switch may have to compare the lengths")
        running.switch()
        assert target.must("STRLEN", "new") == 13
        assert target.contents() == source.contents()


@pytest.mark.soak
def test_flushall_right_after_the_snapshot(target):
    """It kills Redis's child, and Redis sent a newline before it closed the link: no command."""
    with running_source("--hz", 1, "--dynamic-hz", "no") as source, source.another() as other:

        def flush_once_the_snapshot_is_sent():
            if other.info("sync_full") == "1" and other.info("sync_partial_ok") == "0":
                other.must("FLUSHALL")
                other.must("SET", "k", 1)
                eventually(lambda: other.info("connected_slaves") == "0", "it closes the link")

        with (
            before_each(b"ACK", source.port, flush_once_the_snapshot_is_sent) as port,
            Import(f"127.0.0.1:{port}", target.servers) as running,
        ):
            eventually(lambda: source.info("sync_partial_ok") == "1", "the import resumes")
            running.switch()
    assert target.must("GET", "k") == b"1"
