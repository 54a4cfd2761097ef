"""Deadlines of an import in a real node, held for a span that is short enough to wait for.

An import into a cluster with a wrong date once lost all keys with deadlines, and had status 0.
"""

import contextlib

import pytest
from tests.migration.sources import Client, Import, shifted_clock
from tests.support.cluster import ProcessCluster
from tests.support.eventually import eventually
from tests.support.in_process import quorate
from tests.support.running import error_of

from quorate.client.connection.access import ANONYMOUS
from quorate.migration.deadlines import HELD, HeldDeadlines
from quorate.migration.ledger import KeySet, open_ledger
from quorate.migration.target import Target

pytestmark = [pytest.mark.processes, pytest.mark.long]


class Silent:
    def show_progress(self, line):
        pass


class Writer:
    def __init__(self, cluster, ledger, hold_ms):
        self.cluster = cluster
        self.stale = KeySet(ledger, "stale")
        self.deadlines = HeldDeadlines(ledger, cluster, self.stale, Silent(), hold_ms)

    def set(self, name, deadline_ms):
        words = [b"SET", name, b"", b"PXAT", b"%d" % deadline_ms]
        self.cluster.write(0, [self.deadlines.hold(0, words)])


@pytest.fixture
def new_writer(target, tmp_path):
    with (
        contextlib.closing(Target(target.servers, ANONYMOUS)) as cluster,
        contextlib.closing(open_ledger(tmp_path)) as ledger,
    ):
        cluster.connect()
        yield lambda hold_ms: Writer(cluster, ledger, hold_ms)


def test_only_near_deadlines_are_held_until_the_release(target, new_writer, tmp_path):
    writer, now_ms = new_writer(1_000_000), target.time_ms()
    for name, ms in ((b"past", -5000), (b"near", 500_000), (b"far", 5_000_000), (b"anew", 1)):
        writer.set(name, now_ms + ms)
    target.must("SET", "anew", "without a deadline")

    def deadlines():
        return [target.must("PEXPIRETIME", name) for name in ("past", "near", "far", "anew")]

    assert deadlines() == [int(HELD), int(HELD), now_ms + 5_000_000, -1]
    writer.deadlines.release()
    assert deadlines() == [-2, now_ms + 500_000, now_ms + 5_000_000, -1]
    assert not list(tmp_path.iterdir())


def test_deadline_that_comes_near_is_held_or_its_key_is_stale(target, new_writer):
    writer = new_writer(240)
    deadline_ms = target.time_ms() + 400
    writer.set(b"k", deadline_ms)

    def has_passed():
        is_over = target.time_ms() > deadline_ms + 100
        writer.deadlines.advance()
        return is_over

    eventually(has_passed, "the deadline passes")
    assert target.must("EXISTS", "k") or (0, b"k") in writer.stale  # on a machine that stood still


def test_key_that_expired_while_the_import_stood_still_is_stale(target, new_writer):
    writer = new_writer(48)
    deadline_ms = target.time_ms() + 100
    writer.set(b"k", deadline_ms)
    writer.set(b"far", deadline_ms + 5_000_000)
    eventually(lambda: not target.must("EXISTS", "k"), "the key expires")
    assert not writer.deadlines.advance()
    assert writer.stale.oldest(5) == [(0, b"k")]


def test_cluster_whose_date_is_ahead(source, tmp_path):
    source.must("SET", "session", 1, "EX", 3600)
    dump = source.save()
    with ProcessCluster(tmp_path / "cluster", nodes=1) as cluster:
        servers = ("--servers", cluster.servers[0])
        with pytest.MonkeyPatch.context() as patch:
            for name, value in shifted_clock("+1d").items():
                patch.setenv(name, value)
            cluster.start()
        assert b"ahead of this machine's clock" in quorate("import", dump, *servers).stderr

        cluster.kill(1)
        cluster.local.start_node(1)
        cluster.wait_until_serving()
        error = error_of(quorate("import", dump, *servers))
        assert "ahead of the clocks of its nodes" in error
        assert error.endswith("Nothing was written")
        with Import(source.url, cluster.servers, "--switch") as running:
            assert "quorate date" in running.error()

        assert quorate("date", "--correct", *servers).returncode == 0
        assert quorate("import", dump, *servers).stderr == b""
        with Client(cluster.address(1)) as target:
            assert target.must("TTL", "session") > 3000
