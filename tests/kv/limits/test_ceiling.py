"""The ceiling on work lets a backlog through, and an endless script pays it once.

At level 7 it was 2 s: a script that trimmed 60,000 old jobs was undone, and so was each retry.
"""

import pytest
from tests.kv.server import Server

from quorate.kv.data.script_records import LEAST_PERIOD_MS, MAX_SHORT_RETRIES, SHORTEST_WORK_MS
from quorate.kv.definitions.settings import shown_settings
from quorate.kv.work import DEFAULT_MAX_WORK_MS, SHORT_WORK_MS, STEPS_PER_MS, TOO_MUCH_WORK
from quorate.protocol.replies import OK

CEILING_MS = 10_000
# Comparing two strings is priced by their length, but ends at their first byte.
WORKS = """local a, b = string.rep('a', 800000), string.rep('b', 800000)
local function work(ms) for _ = 1, ms / 10 do local _ = a < b end end """
SCRIPT = WORKS + "redis.call('INCR', KEYS[1]) work(tonumber(ARGV[1])) return 1"
ENDLESS = 10**12


@pytest.fixture
def server():
    server = Server()
    server.configure("max-work-ms", CEILING_MS)
    return server


def ceiling_of(server):
    settings = server.machine.figures(is_entry_open=False).settings
    return int(shown_settings(settings, server.level)["max-work-ms"])


def spent_ms(server):
    return round(server.machine.entry_steps // STEPS_PER_MS, -2)


def overrun(server, key="queue"):
    """Returns the work that an endless call has taken."""
    assert TOO_MUCH_WORK in server.write("EVAL", SCRIPT, 1, key, ENDLESS).text
    return spent_ms(server)


@pytest.mark.long
def test_a_minute_of_work_completes_once_the_level_is_raised():
    server = Server(7)
    assert TOO_MUCH_WORK in server.write("EVAL", SCRIPT, 1, "queue", 60_000).text
    server.level = 8
    assert server.write("EVAL", SCRIPT, 1, "queue", 60_000) == 1


@pytest.mark.parametrize(("old", "new"), [(2_000, DEFAULT_MAX_WORK_MS), (4_321, 4_321), (10, 10)])
def test_raising_the_level_keeps_a_chosen_ceiling(old, new):
    server = Server(7)
    server.configure("max-work-ms", old)
    assert ceiling_of(server) == old
    server.level = 8
    assert ceiling_of(server) == ceiling_of(server.restart()) == new


def test_the_old_default_can_be_chosen(server):
    server.configure("max-work-ms", 2_000)
    assert overrun(server.restart()) == 2_000


@pytest.mark.parametrize(("level", "greatest"), [(7, 60_000), (8, 600_000)])
def test_greatest_ceiling(level, greatest):
    assert Server(level).configure("max-work-ms", greatest) == OK
    assert Server(level).configure("max-work-ms", greatest + 1) != OK


@pytest.mark.long
def test_retries_end_early_also_after_a_restart(server):
    assert overrun(server) == CEILING_MS
    for expected in [SHORT_WORK_MS] * MAX_SHORT_RETRIES + [SHORTEST_WORK_MS] * 2:
        restarted = server.restart()
        assert overrun(server) == overrun(restarted) == expected
        assert server.machine.digest() == restarted.machine.digest()
    assert server.read("GET", "queue") is None


def test_level_7_remembers_nothing():
    server = Server(7)
    server.configure("max-work-ms", CEILING_MS)
    assert overrun(server) == overrun(server) == CEILING_MS


@pytest.mark.long
def test_an_overrun_is_no_wall(server):
    overrun(server)
    assert server.write("EVAL", SCRIPT, 1, "queue", 1_000) == 1
    assert server.write("EVAL", SCRIPT, 1, "other queue", 5_000) == 1
    assert server.write("EVAL", SCRIPT, 1, "queue", 5_000, database=1) == 1
    assert server.write("EVAL", SCRIPT + " + 1", 1, "queue", 5_000) == 2
    server.now_ms += CEILING_MS + LEAST_PERIOD_MS - 1_000
    assert "a long run of this script" in server.write("EVAL", SCRIPT, 1, "queue", 5_000).text
    server.now_ms += 1_000
    assert server.write("EVAL", SCRIPT, 1, "queue", 5_000) == 1


@pytest.mark.long
def test_setting_the_ceiling_forgets_overruns_and_flushing_does_not(server):
    overrun(server)
    server.write("SCRIPT", "FLUSH")
    server.write("FLUSHALL")
    assert overrun(server) == SHORT_WORK_MS
    server.configure("max-work-ms", CEILING_MS)
    assert overrun(server) == CEILING_MS


def test_a_script_that_is_endless_with_any_key_pays_twice(server):
    assert [overrun(server, key) for key in "abcd"] == [CEILING_MS] * 2 + [SHORT_WORK_MS] * 2


def test_the_undo_of_a_transaction_keeps_the_overrun(server):
    assert server.transact(("EVAL", SCRIPT, 1, "queue", ENDLESS)).code == "EXECABORT"
    assert overrun(server) == SHORT_WORK_MS


def test_a_long_run_that_ends_for_its_memory_is_an_overrun(server):
    server.configure("maxmemory", "1mb")
    growing = WORKS + "work(5000) while true do redis.call('RPUSH', 'list', a:sub(1, 80000)) end"
    assert server.write("EVAL", growing, 0).code == "OOM"
    assert TOO_MUCH_WORK in server.write("EVAL", growing, 0).text
    server.now_ms += 60_000
    assert server.write("EVAL", growing, 0).code == "OOM"


def test_a_run_after_evictions_is_no_retry(server):
    server.configure("maxmemory", "8mb", "maxmemory-policy", "allkeys-random")
    for key in range(80):
        server.write("SET", key, bytes(100_000))
    growing = (
        WORKS
        + "work(2500) for _ = 1, 25 do redis.call('RPUSH', 'list', a:sub(1, 80000)) end return 1"
    )
    assert server.write("EVAL", growing, 0) == 1
    assert spent_ms(server) >= 5_000
    assert not server.machine.figures(is_entry_open=False).scripts.overruns


def test_a_mended_function_has_the_whole_ceiling(server):
    def load(work_ms):
        body = f"function() {WORKS} work({work_ms}) return 1 end"
        library = f"#!lua name=jobs\nredis.register_function('trim', {body})"
        assert server.write("FUNCTION", "LOAD", "REPLACE", library) == b"jobs"

    load(ENDLESS)
    for expected in CEILING_MS, SHORT_WORK_MS:
        assert TOO_MUCH_WORK in server.write("FCALL", "trim", 0).text
        assert spent_ms(server) == expected
    load(5_000)
    assert server.write("FCALL", "trim", 0) == 1


def test_loading_a_library_has_a_short_ceiling(server):
    endless = f"local a, b = '{'a' * 20_000}', '{'b' * 20_000}' while a < b do end"
    reply = server.write("FUNCTION", "LOAD", f"#!lua name=jobs\n{endless}")
    assert "(2000 ms for loading a library)" in reply.text


@pytest.mark.long
def test_a_script_can_read_more_than_a_client_at_once():
    server = Server(7)
    server.configure("maxmemory", "40mb")
    server.write("RPUSH", "due", *[bytes(1_000_000 - number) for number in range(20)])
    script = "return #redis.call('LRANGE', 'due', 0, -1)"
    assert "reply exceeds" in server.write("EVAL", script, 0).text
    server.level = 8
    assert server.write("EVAL", script, 0) == 20


def similar_jobs_ms(script, count, *, number_at=2_900):
    """Returns the work of a script on jobs that differ only in bytes that Lua does not hash."""
    server = Server()
    jobs = [(bytes(number_at) + b"%04d" % number).ljust(3_000) for number in range(count)]
    server.write("RPUSH", "jobs", *jobs)
    assert server.write("EVAL", script, 0) is None
    return server.machine.entry_steps / STEPS_PER_MS


@pytest.mark.long
def test_similar_strings_take_linear_work_one_at_a_time():
    script = "while redis.call('LPOP', 'jobs') do end"
    assert similar_jobs_ms(script, 3_000) < 3.5 * similar_jobs_ms(script, 1_000)


@pytest.mark.long
def test_similar_strings_cost_what_they_have_in_common():
    script = "redis.call('LRANGE', 'jobs', 0, -1)"
    assert similar_jobs_ms(script, 1_000) > 3 * similar_jobs_ms(script, 1_000, number_at=10)


@pytest.mark.long
def test_similar_strings_that_a_script_gathers_stay_counted():
    script = "local all = {} for n = 1, 2000 do all[n] = redis.call('LPOP', 'jobs') end"
    at_once = similar_jobs_ms("redis.call('LRANGE', 'jobs', 0, -1)", 2_000)
    assert 0.7 < similar_jobs_ms(script, 2_000) / at_once < 2


@pytest.mark.long
def test_early_collections_leave_weak_tables_alone():
    script = """local weak = setmetatable({}, {__mode = 'v'})
        while redis.call('LPOP', 'jobs') do table.insert(weak, {}) end
        for n = 1, 1000 do assert(weak[n]) end"""
    assert similar_jobs_ms(script, 1_000)
