"""Keys and fields that a source hides as expired, but has not deleted yet."""

import pytest
from tests.importing.sources import Import, running_source
from tests.integration.eventually import eventually

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.mark.parametrize("kind", ["redis", "valkey"])
def test_command_on_several_fields_revives_no_expired_one(target, kind):
    """The source sent all named fields, and the cluster still held the one that had expired."""
    with running_source("--enable-debug-command", "yes", kind=kind) as source:
        source.must("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        with Import(source.url, target.servers, "--pause-source", 600) as running:
            running.await_caught_up()
            for key in ("persisted", "extended"):
                source.must("HSET", key, "brief", "x", "long", "x")
                source.must("HEXPIRE", key, 5000, "FIELDS", 1, "long")
                source.must("HPEXPIRE", key, 20, "FIELDS", 1, "brief")
            begun_ms = source.time_ms()
            eventually(lambda: source.time_ms() > begun_ms + 30, "the fields expire")
            source.must("HPERSIST", "persisted", "FIELDS", 2, "brief", "long")
            source.must("HEXPIRE", "extended", 9000, "FIELDS", 2, "brief", "long")
            running.switch()
        assert target.must("HKEYS", "persisted") == [b"long"]
        assert target.contents() == source.contents()


def test_key_that_a_replica_hides_arrives_when_it_is_extended(source, target):
    """The key was fetched as missing, and the `PERSIST` that was on its way then found nothing."""
    with running_source("--replicaof", "127.0.0.1", source.port) as replica:
        eventually(lambda: replica.info("master_link_status") == "up", "the replica follows")
        with Import(replica.url, target.servers) as running:
            running.await_caught_up()
            with running.suspended():
                source.must("PFADD", "fetched", 1)
                source.must("PFADD", "hidden", 1)
                source.must("PEXPIRE", "hidden", 100_000)
                source.must("WAIT", 1, 0)
                # As after a lag, or with a clock that is ahead: only the replica sees it expired.
                replica.must("CONFIG", "SET", "replica-read-only", "no")
                replica.must("PEXPIREAT", "hidden", 1)
                replica.must("CONFIG", "SET", "replica-read-only", "yes")
            eventually(lambda: target.must("EXISTS", "fetched"), "the keys are fetched")
            source.must("PERSIST", "hidden")
            source.must("WAIT", 1, 0)
            running.switch()
        assert replica.must("PFCOUNT", "hidden") == 1
    assert target.must("PFCOUNT", "hidden") == 1
