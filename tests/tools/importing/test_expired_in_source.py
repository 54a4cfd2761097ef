"""Keys and fields that a source hides as expired, but has not deleted yet."""

import pytest
from tests.support.eventually import eventually
from tests.tools.importing.sources import Import, running_source, shifted_clock

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.mark.parametrize("kind", ["redis", "valkey"])
def test_command_on_several_fields_revives_no_expired_one(target, kind):
    """The source sent all named fields, and the cluster still held the one that had expired."""
    with running_source("--enable-debug-command", "yes", kind=kind) as source:
        source.must("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        with Import(source.url, target.servers, "--pause-source", 600) as running:
            running.await_caught_up()
            for key in ("persisted", "extended", "copied"):
                source.must("HSET", key, "brief", "x", "long", "x")
                source.must("HEXPIRE", key, 5000, "FIELDS", 1, "long")
                source.must("HPEXPIRE", key, 20, "FIELDS", 1, "brief")
            begun_ms = source.time_ms()
            eventually(lambda: source.time_ms() > begun_ms + 30, "the fields expire")
            source.must("HPERSIST", "persisted", "FIELDS", 2, "brief", "long")
            source.must("HEXPIRE", "extended", 9000, "FIELDS", 2, "brief", "long")
            source.must("EXPIRE", "copied", 5000)
            source.must("COPY", "copied", "copy")  # Valkey leaves the expired field out
            source.must("HDEL", "copy", "long")
            source.must("HSET", "copy", "anew", "x")
            running.switch()
        assert target.must("HKEYS", "persisted") == [b"long"]
        assert target.contents() == source.contents()


def test_key_that_a_replica_hides_arrives_when_it_is_extended(source, target):
    """The key was fetched as missing, and the `PERSIST` that was on its way then found nothing."""
    source.must("CONFIG", "SET", "repl-ping-replica-period", 1)  # the switch waits for a ping
    # A replica that lags sees keys as one with a clock that is ahead.
    with running_source("--replicaof", "127.0.0.1", source.port, env=shifted_clock("+1h")) as ahead:
        eventually(lambda: ahead.info("master_link_status") == "up", "the replica follows")
        with Import(ahead.url, target.servers) as running:
            running.await_caught_up()
            source.must("MULTI")
            for key in ("extended", "deleted"):
                source.must("PFADD", key, 1)
                source.must("EXPIRE", key, 1800)
            source.must("PFADD", "last", 1)
            source.must("EXEC")
            eventually(lambda: target.must("EXISTS", "last"), "the keys are fetched")
            source.must("PERSIST", "extended")
            source.must("DEL", "deleted")
            source.must("WAIT", 1, 0)
            running.switch()
        assert ahead.must("EXISTS", "extended")
        assert target.contents() == ahead.contents()
