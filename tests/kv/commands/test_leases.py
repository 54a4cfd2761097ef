"""`QUORATE.TOKEN` and `QUORATE.CLOCK`."""

from tests.kv.server import START_MS, Server

DAY_MS = 86_400_000
TAKE = "return redis.call('QUORATE.TOKEN')"


def take(server):
    return int(server.write("QUORATE.TOKEN"))


def test_a_token_is_the_date_in_microseconds_or_else_the_last_one_plus_1():
    server, first = Server(), START_MS * 1000
    assert server.write("QUORATE.TOKEN") == b"%d" % first
    assert server.write("EVAL", TAKE, 0) == b"%d" % (first + 1)
    assert server.transact(["QUORATE.TOKEN"]) == [b"%d" % (first + 2)]
    server.now_ms += 1
    assert take(server) == first + 1000


def test_tokens_grow_through_a_correction_a_flush_and_a_snapshot():
    server = Server()
    first = take(server)
    server.machine.shift_dates(-DAY_MS, index=server.index)
    server.write("FLUSHALL")
    assert take(server) == first + 1
    assert server.restart().machine.digest() == server.machine.digest()
    assert take(server.restart()) == first + 2
    server.machine.shift_dates(DAY_MS, index=server.index)
    assert take(server) == (START_MS + DAY_MS) * 1000


def test_tokens_fit_64_bits_at_any_date():
    server = Server()
    server.machine.shift_dates(2**62, index=server.index)
    assert take(server) < take(server.restart()) < 2**63


def test_the_digest_covers_the_last_token():
    server = Server()
    before = server.machine.digest()
    take(server)
    assert server.machine.digest() != before


def test_a_script_that_is_undone_returns_its_token():
    server = Server()
    server.configure("max-work-ms", 100)
    first = take(server)
    reply = server.write("EVAL", "redis.call('QUORATE.TOKEN') return ('x'):rep(2^30)", 0)
    assert "undone" in reply.text
    assert take(server) == first + 1


def test_a_read_only_script_gets_the_time_but_no_token():
    server = Server()
    server.machine.set_origin(START_MS - 70)
    assert server.read("EVAL_RO", "return redis.call('QUORATE.CLOCK')", 0) == 70
    assert "not allowed from read-only scripts" in server.read("EVAL_RO", TAKE, 0).text


def test_scripts_of_level_6_know_neither_command():
    for name in ("QUORATE.TOKEN", "QUORATE.CLOCK"):
        reply = Server(6).write("EVAL", f"return redis.call('{name}')", 0)
        assert "Unknown Redis command" in reply.text


def test_a_new_history_skips_the_tokens_that_the_old_one_may_have_issued():
    """They are ahead of the date here, so the date alone would not show how many there were."""
    old = Server()
    old.machine.shift_dates(DAY_MS, index=old.index)
    ahead = take(old)
    new = old.restart()  # with the right date
    new.machine.begin_history(date_ms=START_MS + 60_000, least_token=0)
    assert ahead + 60_000_000 < take(new) < ahead + 60_001_000


def test_a_new_history_with_a_slow_clock_and_a_low_bound_lowers_no_token():
    server = Server()
    first = take(server)
    server.machine.begin_history(date_ms=0, least_token=5)
    assert take(server) > first


def test_each_new_history_of_one_state_gives_a_feed_a_greater_epoch():
    def epoch_of(server):
        return int(server.read("QUORATE.FEED", "POSITION", "quorate:feed:")[0].split(b"-")[0])

    old = Server()
    old.write("QUORATE.FEED", "ADD", "quorate:feed:", "", 10)
    first, second = old.restart(), old.restart()
    first.machine.begin_history(date_ms=START_MS + 1, least_token=0)
    second.machine.begin_history(date_ms=START_MS + 2, least_token=0)
    assert epoch_of(old) < epoch_of(first) < epoch_of(second)
