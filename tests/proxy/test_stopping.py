"""A stopping proxy loses no job, and makes no client resend a write."""

import pytest
from tests.proxy.rig import Rig, crash_before_reply

from quorate.wire.resp_client import encode_command

POP_OF_SIDEKIQ_8 = """\
local key, now = KEYS[1], ARGV[1]
local jobs = redis.call("zrange", key, "-inf", now, "byscore", "limit", 0, 1)
if jobs[1] then
  redis.call("zrem", key, jobs[1])
  return jobs[1]
end
"""


def test_draining_proxy_hands_out_no_job_and_serves_everything_else():
    rig = Rig()
    blocked, reader = rig.connect(), rig.connect()
    blocked.begin("BRPOP jobs 2")
    reader.begin("XREAD BLOCK 0 STREAMS s 0")
    rig.run(0.1)
    rig.proxy.drain()
    newcomer = rig.connect()
    assert newcomer.call("LPUSH jobs a; XADD s 1-1 f v") == [1, b"1-1"]
    assert reader.replies(1) == [[[b"s", [[b"1-1", [b"f", b"v"]]]]]]
    assert blocked.replies(1) == [None]
    assert blocked.waited_s > 1.8
    assert newcomer.call("BLMOVE jobs taken LEFT LEFT 0.1; LLEN jobs") == [None, 1]


def test_draining_proxy_lets_sidekiqs_scheduler_find_nothing():
    rig = Rig()
    worker = rig.connect()
    worker.write(encode_command("SCRIPT", "LOAD", POP_OF_SIDEKIQ_8))
    poll = f"EVALSHA {worker.replies(1)[0].decode()} 1 retry 1798761600.5"
    assert worker.call(f"ZADD retry 1 a 2 b; {poll}") == [2, b"a"]
    rig.proxy.drain()
    assert worker.call(poll) + worker.call("ZCARD retry") == [None, 1]


def test_draining_proxy_lets_arq_lose_the_race_for_a_job():
    rig = Rig()
    worker = rig.connect()
    claim = "WATCH arq:in-progress:{0}; MULTI; PSETEX arq:in-progress:{0} 9000 1; EXEC".format
    assert worker.call(claim(1))[-1] == [b"OK"]
    rig.proxy.drain()
    assert worker.call(f"{claim(2)}; KEYS *")[-2:] == [None, [b"arq:in-progress:1"]]


def test_stop_answers_the_rest_of_a_pipeline_that_is_still_arriving():
    rig = Rig()
    busy, blocked, idle = rig.connect(), rig.connect(), rig.connect()
    blocked.begin("BLPOP l 0")
    busy.begin("INCR n; KEYS *")
    rig.proxy.stop()
    for _ in range(5):
        rig.run(0.03)
        busy.begin("INCR n")
    assert busy.replies(8) == [1, [b"n"], 2, 3, 4, 5, 6]
    assert (blocked.replies(1), idle.is_closed, rig.proxy.is_idle) == ([], True, True)


@pytest.mark.parametrize("interval_s", [0.02, 0.000_2])
@pytest.mark.long
def test_client_that_never_pauses_is_closed_between_two_commands(interval_s):
    """A subscriber that always had a command in flight stayed open, and missed all messages."""
    rig = Rig()
    client, sent = rig.connect(), 0
    client.call("SET n 0")
    rig.proxy.stop()
    while not client.is_closed:
        client.begin("INCR n")
        sent += 1
        rig.run(interval_s)
        assert sent * interval_s < 2.4
    replies = client.replies(sent)
    assert rig.connect().call("GET n") == [b"%d" % len(replies)]


@pytest.mark.parametrize(
    ("is_in_doubt", "replies"), [(True, ["UNKNOWN", "NOTEXECUTED"]), (False, [])]
)
def test_proxy_that_gives_up_answers_only_if_a_resend_would_do_harm(is_in_doubt, replies):
    rig = Rig(timeout_us=0)
    client = rig.connect()
    client.call("SET n 0")
    if is_in_doubt:
        crash_before_reply(rig, client, "INCR n; BLPOP l 0")
    else:
        rig.crash()
        rig.run(0.1)
        client.begin("INCR n")
    rig.proxy.stop()
    rig.run(5)
    rig.proxy.give_up()
    assert (client.replies(3), client.is_closed) == (replies, True)
    assert rig.proxy.has_doubts is is_in_doubt


@pytest.mark.parametrize("pops", ["LPOP l", "LPOP l; KEYS x; LPOP l"])
@pytest.mark.parametrize("is_killed", [False, True])
def test_element_that_is_held_back_for_a_closing_client_is_put_back_if_it_leaves(pops, is_killed):
    rig = Rig()
    client = rig.connect()
    client.call("RPUSH l a b c")
    client.begin(pops)
    rig.proxy.stop()
    rig.run(0.04)
    (client.client.abort if is_killed else client.client.input_ended)()
    rig.until(lambda: rig.proxy.is_idle)
    assert client.take() == b""
    assert rig.connect().call("LRANGE l 0 -1") == [[b"a", b"b", b"c"]]
