"""The checks of locks and feeds that no planted bug triggers can fail too."""

import random
from types import SimpleNamespace

import pytest
from tests.simulated_clusters.cluster import MS, started, value_at

from quorate.client.core.clerk.transactions import TransactionRun
from quorate.client.core.feeds.commands import create_feed
from quorate.simulator.checks.history import NumberedWrite
from quorate.simulator.settings import RunOptions
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.runs import simulate
from quorate.verification.swarm.workloads.coordination import workload
from quorate.verification.swarm.workloads.coordination.base import commit
from quorate.verification.swarm.workloads.coordination.feeds import (
    FeedHistory,
    Feeds,
    RecordedChange,
    RecordedListing,
    RecordedReader,
    TrueChange,
    has_expiring_keys,
)
from quorate.verification.swarm.workloads.coordination.locks import LockHistory, RecordedClaim


def history_of(places, *claims):
    """Claim number `n` makes the writes `n` and `n + 10`, without a reply, at time 100."""
    history = LockHistory("lock", places)
    for number, claim in enumerate(claims, 1):
        history.grant(claim, lambda: False)
        history.add_write(NumberedWrite(number, 100), claim)
        history.add_write(NumberedWrite(number + 10, 100), claim)
    return history


def test_token_that_falls():
    first = RecordedClaim("a", begun=1, granted=2, token=8)
    second = RecordedClaim("b", begun=3, granted=4, token=7)
    with pytest.raises(HistoryError, match="does not grow"):
        history_of(1, first, second).check([])


def test_more_writers_than_places():
    history = history_of(2, *(RecordedClaim(f"{n}", begun=1, token=n) for n in (1, 2, 3)))
    history.check([1, 2, 11, 3, 12, 13])
    with pytest.raises(HistoryError, match="has written with a lost lock"):
        history.check([1, 2, 3, 11, 12, 13])


def test_write_after_the_release_of_a_semaphore():
    with pytest.raises(HistoryError, match="has committed with a lost lock"):
        history_of(2, RecordedClaim("a", begun=1, token=1, released=99)).check([1])


def check_feed(*, readers=(), listings=()):
    """The feed has three deletions, and keeps two."""
    history = FeedHistory(max_length=2)
    history.readers += readers
    history.listings += listings
    changes = [TrueChange(RecordedChange(n, b"k", "del", None), b"k", None, n) for n in (1, 2, 3)]
    history.check(changes, {})


def test_position_that_is_not_too_old():
    check_feed(readers=[RecordedReader("reader", b"", 0, 0, too_old_at=3)])
    with pytest.raises(HistoryError, match="is too old, but"):
        check_feed(readers=[RecordedReader("reader", b"", 1, 1, too_old_at=3)])


def test_position_beyond_the_end():
    with pytest.raises(HistoryError, match="beyond the end"):
        check_feed(readers=[RecordedReader("reader", b"", 3, 4)])
    with pytest.raises(HistoryError, match="beyond the end"):
        check_feed(listings=[RecordedListing("mirror", b"", 4, {}, 0)])


def check_empty_listing(*events, deadline_ms=500):
    """The listing is at the first change, which sets a key. The events follow for that key."""
    history = FeedHistory(max_length=2)
    history.writes[1] = NumberedWrite(1, 100)
    history.deadlines_ms[1] = deadline_ms
    history.listings.append(RecordedListing("mirror", b"", 1, {}, unix_ms=500))
    changes = []
    for n, event in enumerate(("set", *events), 1):
        write = None if event in ("del", "expired") else 1
        changes.append(TrueChange(RecordedChange(n, b"k", event, None), b"k", write, n))
    history.check(changes, {} if events else {b"k": 1})


def test_key_that_has_expired_but_is_not_freed_may_be_missing():
    check_empty_listing("expired")


def test_key_that_is_missing_before_its_deadline():
    with pytest.raises(HistoryError, match=r"mirror has \{\} at position 1"):
        check_empty_listing("expired", deadline_ms=501)


@pytest.mark.parametrize("events", [(), ("del",), ("expire", "expired")])
def test_other_key_that_is_missing(events):
    with pytest.raises(HistoryError, match=r"mirror has \{\} at position 1"):
        check_empty_listing(*events)


def test_only_writes_with_a_time_to_live_have_a_deadline():
    numbers = range(1, 51)
    run = SimpleNamespace(
        rng=random.Random(0),
        begin_write=(NumberedWrite(number, 100) for number in numbers).__next__,
        record=lambda _write, program: program,
    )
    feeds = Feeds(run, SimpleNamespace(now=SimpleNamespace(applied_ms=0)))
    expiring = {number for number in numbers if b"PX" in next(feeds.write()).arguments}
    assert expiring
    assert feeds.history.deadlines_ms.keys() == expiring


@pytest.mark.long
def test_key_that_has_expired_but_is_not_freed_still_counts_as_expiring():
    """A run ended while such a key waited behind others, before the consumer saw its event."""
    cluster = started(1)
    leader, client = cluster.leader, cluster.client(cluster.leader)
    cluster.call(leader, *create_feed(b"watched:", 10).arguments)
    deadline_ms = leader.clock.unix_ms + 100
    for number in range(250):
        client.send("SET", f"crowd:{number}", "", "PXAT", deadline_ms - 1)
    cluster.wait_for_replies([client.send("SET", "watched:a1", "1", "PXAT", deadline_ms)])
    leader.pause(200 * MS)  # so that one entry passes both deadlines
    while value_at(leader, b"watched:a1") is not None:
        cluster.run(20)
    assert has_expiring_keys(leader.node)
    cluster.run_until(lambda: not has_expiring_keys(leader.node), "the key is freed")


class CrowdedFeeds(Feeds):
    """Each key expires just after 250 others, and is listed again and again meanwhile."""

    def write(self):
        write = self._run.begin_write()
        self.history.writes[write.number] = write
        self.history.deadlines_ms[write.number] = self._unix_ms + 50
        transaction = TransactionRun()
        for number in range(250):
            transaction.put(b"crowd:%d" % number, b"", 0.049)
        transaction.put(b"watched:a1", b"%d" % write.number, 0.05)
        error = yield from self._run.record(write, commit(transaction))
        for _ in range(25):
            yield 2_000
            yield from self._run.attempt(self.sample())
        return error


@pytest.mark.long
def test_keys_that_are_freed_late_cause_no_false_alarm(monkeypatch):
    monkeypatch.setattr(workload, "Feeds", CrowdedFeeds)
    result = simulate(RunOptions(seed=11, seconds=2, tempo=3, coordination=True))
    assert result.failure is None
