"""A correction of the date shifts all deadlines, and changes nothing else."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.examples import few_examples
from tests.replica.dated_log import HOUR_MS, START_MS, YEAR_MS, DatedLog, encoded

from quorate.kv.data.keyspace import KeyCounts
from quorate.kv.formats.entries import LoggedTransaction, Watched
from quorate.protocol.replies import NULL_ARRAY, OK
from quorate.restore.replay import Replay
from quorate.transfer.snapshot import records_of

ERRORS = pytest.mark.parametrize("error_ms", [YEAR_MS, -YEAR_MS, 1000 - START_MS])
FIELD = ("FIELDS", 1, "f")


def correct(log):
    log.clock_error_ms = 0
    log.correct()


def restored(sections):
    state = Replay().state
    for section in filter(None, sections):
        state.restore(section)
    return state


_KEY, _MS = st.sampled_from("ab"), st.integers(-2000, 5000)
_STEP = st.one_of(
    st.tuples(st.sampled_from(["wait", "outage"]), st.integers(0, 3000)),
    st.tuples(st.sampled_from(["PX", "PXAT", "GETEX", "PEXPIREAT", "HPEXPIREAT"]), _KEY, _MS),
    st.tuples(st.just("restart")),
)


def take(log, step):
    match step:
        case ("wait" | "outage") as name, duration_ms:
            return getattr(log, name)(duration_ms)
        case ("restart",):
            log.state = restored(log.state.snapshot())
            return None
        case "PX", key, time_ms:
            return log.write("SET", key, "v", "PX", time_ms)
        case "PXAT", key, time_ms:
            return log.write("SET", key, "v", "PXAT", log.true_ms + time_ms)
        case "GETEX", key, time_ms:
            return log.write("GETEX", key, "EXAT", (log.true_ms + time_ms) // 1000)
        case "PEXPIREAT", key, time_ms:
            return log.write("PEXPIREAT", key, log.true_ms + time_ms, "LT")
        case _, key, time_ms:
            log.write("HSETNX", f"hash {key}", "f", "v")
            return log.write("HPEXPIREAT", f"hash {key}", log.true_ms + time_ms, *FIELD)


def observed(log):
    replies = [log.read("DBSIZE"), list(records_of(log.state.snapshot()))]
    for key in "ab":
        replies += [log.read(name, key) for name in ("PTTL", "EXPIRETIME", "PEXPIRETIME")]
        names = ("HPTTL", "HEXPIRETIME", "HPEXPIRETIME")
        replies += [log.read(name, f"hash {key}", *FIELD) for name in names]
    return replies


@pytest.mark.long
@ERRORS
@few_examples
@given(steps=st.lists(_STEP, max_size=12))
def test_corrected_cluster_is_like_one_whose_date_was_always_right(error_ms, steps):
    wrong, right = DatedLog(clock_error_ms=error_ms), DatedLog()
    for log in (wrong, right):
        log.write("SET", "a", "v", "PX", 2500)
        log.write("HSET", "hash a", "f", "v", "g", "v")
        log.write("HPEXPIRE", "hash a", 2500, *FIELD)
    correct(wrong)
    assert observed(wrong) == observed(right)
    for step in steps:
        assert take(wrong, step) == take(right, step)
        assert observed(wrong) == observed(right)


@ERRORS
def test_scripts_tell_the_corrected_time(error_ms):
    log = DatedLog(clock_error_ms=error_ms)
    correct(log)
    assert int(log.write("EVAL", "return redis.call('TIME')[1]", 0)) == START_MS // 1000


@ERRORS
def test_dates_at_the_ends_of_the_range(error_ms):
    log = DatedLog(clock_error_ms=error_ms)
    correct(log)
    assert log.write("SET", "past", "v", "PXAT", 1) == OK
    assert log.write("SET", "last", "v", "PXAT", 2**63 - 1) == OK
    log.wait(1)
    log.state = restored(log.state.snapshot())
    assert (log.read("GET", "past"), log.read("PEXPIRETIME", "last")) == (None, 2**63 - 1)
    assert log.write("PEXPIREAT", "last", -(2**63)) == 1
    assert log.read("DBSIZE") == 0


def test_expired_keys_that_are_not_freed_stay_gone():
    log = DatedLog(clock_error_ms=YEAR_MS)
    log.state.machine.count_keys(counts := KeyCounts())
    log.write("EVAL", "for i = 1, 1000 do redis.call('SET', i, 'v', 'PX', 10) end", 0)
    log.wait(10)
    correct(log)
    assert counts.expired < 1000
    assert log.read("DBSIZE") == 0


def test_snapshot_under_way_and_the_log_after_it_give_the_present_state():
    log = DatedLog(clock_error_ms=YEAR_MS)
    log.write("EVAL", "for i = 1, 300 do redis.call('SETEX', i, 99, string.rep('v', 999)) end", 0)
    sections, index = log.state.snapshot(), len(log.entries)
    first = next(filter(None, sections))
    correct(log)
    log.write("PEXPIREAT", 7, START_MS + HOUR_MS)
    state = restored([first, *sections])
    assert state.date_ms == START_MS + YEAR_MS
    for entry in log.entries[index:]:
        state.apply(entry)
    assert state.digest() == log.state.digest() == restored(log.state.snapshot()).digest()


def test_watch_notices_the_correction_for_keys_with_deadlines():
    log = DatedLog(clock_error_ms=YEAR_MS)
    log.write("SET", "lasting", "v")
    log.write("SET", "expiring", "v", "EX", 100)
    index = len(log.entries)
    correct(log)
    log.state = restored(log.state.snapshot())

    def execute(key, since):
        watched = [Watched(0, key, since, True)]
        return log.submit(LoggedTransaction("", watched, [(0, encoded(["GET", key]))]))

    assert execute(b"lasting", index) == [b"v"]
    assert execute(b"expiring", index) == NULL_ARRAY
    assert execute(b"expiring", index + 1) == [b"v"]


def test_second_entry_changes_no_date():
    log = DatedLog(clock_error_ms=YEAR_MS)
    correct(log)
    log.wait(HOUR_MS)
    log.correct()
    assert log.state.date_ms == log.true_ms
