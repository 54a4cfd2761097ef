"""What a killed proxy has taken, but not delivered, is put back by the next proxy."""

import os
import random
import shutil
import types
from pathlib import Path

import pytest
from tests.proxy.rig import Proxied, Rig

from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.route import BatchSession, KnownCluster, Route
from quorate.client.core.pipelines.replies import RawReply
from quorate.proxy.core.counters import ProxyCounters
from quorate.proxy.core.proxy import RedisProxy
from quorate.proxy.core.settings import ProxySettings
from quorate.proxy.core.takes.journal import Journal
from quorate.proxy.core.takes.recovery import MAX_AGE_US
from quorate.proxy.journal_files import JournalFiles
from quorate.simulator.client_drivers import SimulatedClientLinks
from quorate.simulator.machines.process import ClientProcess
from quorate.simulator.machines.scheduler import ServerClock
from quorate.verification.swarm.workloads.proxy_host import SimulatedProxyHost

pytestmark = pytest.mark.long

READ = "XREADGROUP GROUP g c {} STREAMS s >"
STREAM = "XGROUP CREATE s g 0 MKSTREAM; XADD s 1-0 f v; XADD s 2-0 f v"


class Mortal:
    """A proxy with real journal files, in virtual time. It stands in for the `Rig` of a client."""

    def __init__(self, rig, directory, *, ahead_us=0, address="127.0.0.1:6379", **settings):
        self.scheduler, self.until = rig.scheduler, rig.until
        clock = ServerClock(rig.scheduler, start=rig.scheduler.now + ahead_us)
        self.process = process = ClientProcess(rig.scheduler, clock, rig.cluster.dial)
        rng = random.Random(rig.scheduler.now)
        route = Route(KnownCluster(tuple(rig.cluster.addresses)), ClusterPin())
        links = SimulatedClientLinks(route, dial=process.dial, timers=process, rng=rng)
        links.mishaps = 0
        self.host = SimulatedProxyHost(links, process)
        self._files, self._locked = JournalFiles(directory, [address], self.host.warn), []
        self.proxy = RedisProxy(self.host, route, rng, ProxySettings(**settings), self)
        rig.run(0)

    def create(self):
        file = self._files.create()
        return file and _Locked(file, self._locked)

    def take_orphans(self):
        return [_Locked(file, self._locked) for file in self._files.take_orphans()]

    def kill(self):
        self.process.kill()
        for file in list(self._locked):
            file.close(keep=True)

    def call(self, script):
        return Proxied(self).call(script)

    def counts(self):
        names = "recovered", "unrecovered", "unjournaled"
        return [Rig.metric(self, f"{name}_takes_total") for name in names]


class _Locked:
    def __init__(self, file, locked):
        self._file, self._locked = file, locked
        locked.append(self)

    def __getattr__(self, name):
        return getattr(self._file, name)

    def close(self, *, keep):
        self._locked.remove(self)
        self._file.close(keep=keep)


@pytest.fixture
def rig():
    return Rig()


@pytest.fixture
def start(rig, tmp_path):
    started = []

    def start(**options):
        started.append(Mortal(rig, tmp_path / "journals", **options))
        return started[-1]

    yield start
    for each in started:
        each.kill()


def take_and_die(rig, proxy, take, before="PING"):
    """Kills the proxy when the node has executed the take, before the reply arrives."""
    client, state = Proxied(proxy), rig.leader.node.state
    client.call(f"{before}; SET warm 1")
    applied = state.last_applied
    client.begin(take)
    rig.until(lambda: state.last_applied > applied, 0.000_01)
    proxy.kill()


@pytest.mark.parametrize(
    "take",
    [
        "BRPOP l 0",
        "LPOP l 2",
        "RPOP l; INCR n; RPOP l; RPOP none",
        "BLMOVE l m LEFT RIGHT 0",
        "RPOPLPUSH l m",
        "ZPOPMIN z",
    ],
)
@pytest.mark.parametrize("protocol", [2, 3])
def test_take_is_recovered_once_whenever_its_proxy_and_the_next_are_killed(
    rig, start, tmp_path, take, protocol
):
    """The client never reads, so no reply counts as delivered."""
    checker, recovered = rig.connect(), 0
    checker.call("SELECT 3; RPUSH l a b c; ZADD z 1.5 a")
    for step in range(12):
        client = Proxied(first := start())
        client.call(f"HELLO {protocol}; SELECT 3; SET warm 1")
        client.begin(take)
        rig.run(0.000_01 * 2**step)
        first.kill()
        second = start()
        rig.run(0.000_02 * 1.7 ** (step * 5 % 12))
        second.kill()
        third = start()
        rig.run(1.1)
        third.kill()
        recovered += second.counts()[0] + third.counts()[0]
        found = checker.call("LRANGE l 0 -1; LLEN m; ZSCORE z a")
        assert found == [[b"a", b"b", b"c"], 0, b"1.5"]
        assert not list(tmp_path.glob("journals/*"))
    assert recovered


def test_take_that_was_delivered_or_put_back_is_not_recovered(rig, start):
    first = start()
    assert first.call("RPUSH l a b c d; LPOP l; BLPOP l 0") == [4, b"a", [b"l", b"b"]]
    Proxied(first).begin("CLIENT REPLY OFF; LPOP l")
    rig.run(0.1)
    leaver = Proxied(first)
    leaver.begin("LPOP l")
    leaver.leave()
    rig.run(0.1)
    first.kill()
    second = start()
    rig.run(1)
    assert second.call("LRANGE l 0 -1") == [[b"d"]]
    assert second.counts() == [0, 0, 0]


@pytest.mark.parametrize("take", ["LPOP l", "BLPOP l 0", "BLMOVE l m LEFT LEFT 0"])
@pytest.mark.parametrize("has_read", [False, True])
def test_reply_in_the_buffer_is_put_back_once_when_its_client_leaves(rig, start, take, has_read):
    client = Proxied(first := start())
    client.call("RPUSH l a")
    client.begin(take)
    rig.until(client.unsent_bytes)
    if has_read:
        client.take()
    client.leave()
    rig.run(0.1)
    first.kill()
    second = start()
    rig.run(1)
    assert second.call("LLEN l") == [0 if has_read else 1]
    assert second.counts() == [0, 0, 0]


def test_put_back_in_doubt_is_not_repeated(tmp_path):
    rig = Rig()
    client, state = Proxied(first := Mortal(rig, tmp_path / "journals")), rig.leader.node.state
    client.call("RPUSH l a")
    client.begin("LPOP l")
    rig.until(client.unsent_bytes)
    applied = state.last_applied
    client.leave()
    rig.until(lambda: state.last_applied > applied, 0.000_01)
    first.kill()
    second = Mortal(rig, tmp_path / "journals")
    rig.run(1)
    second.kill()
    assert rig.connect().call("LLEN l") == [1], "the job was put back twice"


def test_take_of_a_living_proxy_is_not_recovered(tmp_path):
    rig = Rig()
    client = Proxied(first := Mortal(rig, tmp_path / "journals"))
    client.begin("RPUSH l a; LPOP l")
    rig.run(0.1)
    second = Mortal(rig, tmp_path / "journals")
    rig.run(2)
    assert client.replies(2) == [1, b"a"]
    first.kill()
    second.kill()
    assert rig.connect().call("LLEN l") == [0], "a delivered job was put back"


def test_recovery_that_reaches_no_node_does_not_delay_a_stop(rig, start):
    take_and_die(rig, start(), "RPOP l", "RPUSH l a")
    rig.run(0.1)
    rig.crash()
    second = start()
    rig.run(1)
    second.proxy.stop()
    assert second.proxy.is_idle
    assert not second.proxy.has_doubts
    second.kill()
    rig.restart()
    third = start()
    rig.run(1)
    assert third.call("LLEN l") == [1]


def test_journal_of_another_version_is_left_for_that_version(rig, start, tmp_path):
    take_and_die(rig, start(), "RPOP l", "RPUSH l a")
    (journal,) = tmp_path.glob("journals/*")
    journal.write_bytes(data := journal.read_bytes().replace(b"journal 2", b"journal 3"))
    assert start().counts() == [0, 0, 0]
    assert journal.read_bytes() == data


def test_journal_of_a_live_proxy_is_left_alone_even_if_it_is_copied(rig, start, tmp_path):
    client = Proxied(start())
    client.begin("RPUSH l a; LPOP l")
    rig.run(0.1)
    (journal,) = tmp_path.glob("journals/*")
    shutil.copy2(journal, journal.with_stem("copy"))
    second = start()
    rig.run(2)
    assert second.call("LLEN l") == [0]
    assert second.counts() == [0, 1, 0]
    assert list(tmp_path.glob("journals/*")) == [journal]


def test_journal_of_the_previous_release_is_recovered(rig, start, tmp_path):
    """0.8.0 wrote the sample: two pops from `l`, a move and a group read, all without a reader."""
    rig.connect().call(f"RPUSH moved c; {STREAM}; {READ.format('COUNT 1')}")
    (tmp_path / "journals").mkdir(mode=0o700)
    (journal := tmp_path / "journals/old.journal").touch(mode=0o600)
    boot_id, status = Path("/proc/sys/kernel/random/boot_id").read_bytes().strip(), journal.stat()
    header = b"quorate journal 1 %b %d %d\n" % (boot_id, status.st_dev, status.st_ino)
    sample = Path(__file__).with_name("journal-0.8.0.bin").read_bytes()
    journal.write_bytes(header.ljust(128, b"\0") + sample)
    proxy = start()
    rig.run(0.5)
    assert proxy.call("LRANGE l 0 -1; LRANGE source 0 -1") == [[b"a", b"b"], [b"c"]]
    assert proxy.call(READ.format("COUNT 1")) == [[[b"s", [[b"1-0", [b"f", b"v"]]]]]]


@pytest.mark.parametrize("removes", [lambda path: next(path.iterdir()).unlink(), shutil.rmtree])
def test_journal_that_a_cleaner_removes_is_restored_with_its_takes(rig, start, tmp_path, removes):
    first = start()
    Proxied(first).begin("RPUSH l a b; LPOP l")
    rig.run(0.1)
    removes(tmp_path / "journals")
    rig.run(1)
    take_and_die(rig, first, "LPOP l")
    second = start()
    rig.run(0.5)
    assert second.call("LRANGE l 0 -1") == [[b"a", b"b"]]
    assert "the journal was deleted" in first.host.warnings[0]


def test_journal_never_looks_old(rig, start, tmp_path):
    start().call("RPUSH l a; LPOP l")
    (journal,) = tmp_path.glob("journals/*")
    os.utime(journal, (0, 0))
    rig.run(1)
    assert journal.stat().st_mtime > 0 < journal.stat().st_atime


def test_journal_that_cannot_be_restored_is_reported(rig, start, tmp_path):
    (proxy := start()).call("RPUSH l a b; LPOP l")
    shutil.rmtree(tmp_path / "journals")
    (tmp_path / "journals").touch()
    rig.run(3)
    assert (proxy.call("LPOP l"), proxy.counts()) == ([b"b"], [0, 0, 1])
    (warning,) = proxy.host.warnings
    assert "a crash may lose popped jobs" in warning


def test_other_proxy_returns_pops_and_leaves_the_rest_to_the_successor(rig, start):
    """It kept the stream entry for its own clients, and the consumer never asked there."""
    other, takes = (
        start(address="127.0.0.1:7379"),
        f"{READ.format('')}; LMOVE l m LEFT LEFT; LPOP l",
    )
    Proxied(first := start()).begin(f"{STREAM}; RPUSH l a b; {takes}")
    rig.run(0.1)
    first.kill()
    rig.run(3)
    assert other.call(f"LRANGE l 0 -1; LLEN m; {READ.format('')}") == [[b"b"], 1, None]
    moved, left, ((_, entries),) = start().call(f"LLEN m; LLEN l; {READ.format('')}")
    assert (moved, left, len(entries)) == (0, 2, 2)


def test_other_proxy_does_not_keep_a_journal_from_its_successor_in_an_outage(rig, start):
    """The successor guarded nothing, so a worker found the job in `m`, and later again in `l`."""
    start(address="127.0.0.1:7379")
    take_and_die(rig, start(), "LMOVE l m LEFT LEFT", "RPUSH l a")
    rig.leader.pause(2_200_000)
    rig.run(1.2)
    assert start().call("LLEN m; LLEN l") == [0, 1]


def test_many_takes_are_returned_in_their_order_and_in_few_batches(rig, start):
    first, jobs = start(), [b"%d" % number for number in range(1_500)]
    first.call(f"RPUSH l {b' '.join(jobs).decode()}")
    Proxied(first).begin("; ".join(["LPOP l"] * len(jobs)))
    rig.run(1)
    first.kill()
    applied = rig.leader.node.state.last_applied
    start()
    rig.run(2)
    assert rig.connect().call("LRANGE l 0 -1") == [jobs]
    assert rig.leader.node.state.last_applied - applied < len(jobs) / 10


def test_move_is_undone_before_any_client_sees_its_destination(rig, start):
    take_and_die(rig, start(), "LMOVE l m LEFT LEFT", "RPUSH l a")
    assert start().call("LLEN m; LLEN l") == [0, 1]


@pytest.mark.parametrize("outage_s", [0.1, 2.4, 40.7])
def test_destination_is_guarded_throughout_an_outage(rig, start, outage_s):
    take_and_die(rig, start(), "LMOVE l m LEFT LEFT", "RPUSH l a")
    rig.run(0.1)
    rig.crash()
    second = start()
    rig.run(outage_s)
    rig.restart()
    assert second.call("LLEN m; LLEN l") == [0, 1]


def test_stream_entries_stay_in_the_journal_until_they_are_redelivered(rig, start):
    take_and_die(rig, start(), READ.format(""), STREAM)
    for expected in b"1-0", b"2-0", None:
        proxy = start()
        (reply,) = proxy.call(READ.format("COUNT 1"))
        assert (reply and reply[0][1][0][0]) == expected
        proxy.kill()


def test_take_waits_for_a_client_of_its_user(rig, start, tmp_path):
    admin = rig.connect()
    admin.call("RPUSH l a; ACL SETUSER u on >secret ~l ~warm +set +rpop +rpush")
    take_and_die(rig, start(), "RPOP l", "AUTH u secret")
    assert not any(b"secret" in each.read_bytes() for each in tmp_path.glob("journals/*"))
    bystander, second = start(), start()
    rig.run(2.5)
    assert bystander.call("LLEN l") == [0]
    second.call("AUTH u secret")
    rig.run(0.1)
    assert admin.call("LLEN l") == [1]


def test_take_of_the_default_user_waits_for_its_password(rig, start):
    admin = rig.connect()
    admin.call("RPUSH l a; ACL SETUSER default >secret; AUTH secret")
    take_and_die(rig, start(), "RPOP l", "AUTH secret")
    second = start()
    rig.run(2.5)
    assert not second.host.warnings
    second.call("AUTH secret")
    rig.run(0.1)
    assert admin.call("LLEN l") == [1]


def test_login_without_a_name_is_not_taken_for_the_administrator(rig, start):
    admin = rig.connect()
    admin.call("RPUSH l a; ACL SETUSER password-only on >plain ~* +@all")
    admin.call("ACL SETUSER default >secret; AUTH secret")
    take_and_die(rig, start(), "RPOP l", "AUTH secret")
    second = start()
    second.call("AUTH plain")
    rig.run(2.5)
    assert b" user=password-only " in second.call("AUTH plain; CLIENT INFO")[1]
    assert not second.host.warnings
    second.call("AUTH secret")
    rig.run(0.1)
    assert admin.call("LLEN l") == [1]


def test_old_take_is_counted_and_deleted(rig, start, tmp_path):
    take_and_die(rig, start(), "RPOP l", "RPUSH l a")
    assert start(ahead_us=MAX_AGE_US + 1).counts() == [0, 1, 0]
    assert not list(tmp_path.glob("journals/*"))


@pytest.mark.parametrize("flaw", ["symbolic link", "open to others"])
def test_directory_that_others_may_control_is_not_used(rig, start, tmp_path, flaw):
    take_and_die(rig, start(), "RPOP l", "RPUSH l a b")
    directory = tmp_path / "journals"
    if flaw == "symbolic link":
        directory.symlink_to(directory.rename(tmp_path / "elsewhere"))
    else:
        directory.chmod(0o777)
    second = start()
    rig.run(1)
    assert second.call("RPOP l") + second.call("RPOP l") == [b"a", None]
    assert second.counts() == [0, 0, 2]
    assert len(second.host.warnings) == len(list(directory.iterdir())) == 1


@pytest.mark.parametrize("step", range(12))
def test_recovery_continues_after_the_leader_has_lost_its_majority(tmp_path, step):
    """The leader answers a request of the recovery with an error that a retry can overcome."""
    rig = Rig(3)
    rig.connect().call("RPUSH l a")
    take_and_die(rig, Mortal(rig, tmp_path / "journals"), "LPOP l")
    successor = Mortal(rig, tmp_path / "journals")
    rig.run(0.000_5 * step)
    for follower in rig.cluster.followers:
        follower.kill(power=False)
    rig.run(5)
    rig.restart()
    rig.run(2)
    successor.kill()
    assert rig.connect().call("LRANGE l 0 -1") == [[b"a"]]


def test_newer_entry_counts_if_a_kill_has_left_both(tmp_path):
    """A reply that does not fit into its record's block gets a second entry."""
    files, reply = JournalFiles(tmp_path / "journals", [], print), b"$2000\r\n%b\r\n" % bytes(2000)
    file = files.create()
    journal = Journal(types.SimpleNamespace(create=lambda: file), ClusterPin(), ProxyCounters())
    record = journal.new_record([b"LPOP", b"l"], b"default", 0, 2)
    record.note_sent(record.command, BatchSession(b"1", b"2", 0, 2), 1, 0)
    offset, size = record.block
    old_entry = file.read()[offset : offset + size]
    record.note_reply(RawReply(bytes(2000), reply), 1)
    file.write(offset, old_entry)
    file.close(keep=True)
    (orphan,) = files.take_orphans()
    (found,) = Journal(files, ClusterPin(), ProxyCounters()).load(orphan)
    orphan.close(keep=False)
    assert (found.reply, found.place) == (reply, None)
