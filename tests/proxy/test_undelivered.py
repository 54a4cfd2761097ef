"""What was taken for a client that never got it is not lost, and not handed out twice."""

import pytest
from tests.proxy.rig import Rig, crash_before_reply

from quorate.proxy.core.libraries.deadlines import MAX_RETURNED_JOBS
from quorate.wire.resp_client import encode_command
from quorate.wire.resp_limits import MIB

READ = "XREADGROUP GROUP g c {} STREAMS s >"
JOB = b'{"class":"Mail","jid":"17"}'
POP_SCHEDULED = (
    "local job = redis.call('ZRANGE', KEYS[1], 0, 0)[1] "
    "if job then redis.call('ZREM', KEYS[1], job) end return job"
)


def miss_reply(rig, client, command):
    """The command takes something, and its client times out in the outage that follows."""
    crash_before_reply(rig, client, command)
    rig.run(5)
    assert client.replies(0) in ([], ["UNKNOWN"])
    client.leave()
    rig.restart()


@pytest.mark.parametrize(
    "move", ["BLMOVE l m LEFT RIGHT 0", "LMOVE l m right left", "BRPOPLPUSH l m 9", "RPOPLPUSH l m"]
)
@pytest.mark.long
def test_move_is_undone_before_any_client_sees_its_destination(move):
    """The client resent the move and got the next job. The first stayed in the working list."""
    rig = Rig()
    worker = rig.connect()
    worker.call("RPUSH l a b; RPUSH m a b")
    miss_reply(rig, worker, move)
    assert rig.connect().call("LRANGE m 0 -1; LRANGE l 0 -1") == [[b"a", b"b"]] * 2


@pytest.mark.parametrize(
    ("before", "behind"), [("ACL SETUSER default -lpush", ""), ("PING", "; SET l text")]
)
def test_element_that_cannot_be_moved_back_stays_in_the_destination(before, behind):
    rig = Rig()
    worker = rig.connect()
    worker.call(f"RPUSH l a; {before}")
    crash_before_reply(rig, worker, f"LMOVE l m LEFT LEFT{behind}")
    rig.run(5)
    rig.restart()
    assert rig.connect().call("LRANGE m 0 -1") == [[b"a"]]
    assert rig.metric("lost_elements_total") == 1


def test_move_of_a_client_that_closes_without_reading_keeps_its_effect():
    rig = Rig()
    client = rig.connect()
    client.begin("RPUSH l a; LMOVE l m LEFT LEFT")
    client.client.input_ended()
    assert client.replies(2) == [1, b"a"]
    rig.until(lambda: rig.proxy.is_idle)
    assert rig.connect().call("LLEN m") == [1]


def ids_in(reply):
    return reply and [entry[0] for entry in dict(reply)[b"s"]]


def consumer_that_has_missed_three_entries(options):
    rig = Rig()
    consumer = rig.connect()
    adds = "; ".join(f"XADD s {number}-0 f v" for number in range(1, 5))
    consumer.call(f"XGROUP CREATE s g 0 MKSTREAM; {adds}")
    miss_reply(rig, consumer, READ.format(f"COUNT 3 {options}"))
    return rig.connect()


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("options", ["", "BLOCK 10", "NOACK"])
@pytest.mark.long
def test_missed_entries_are_delivered_in_order_when_their_consumer_asks_again(options, protocol):
    consumer = consumer_that_has_missed_three_entries(options)
    read = READ.format(f"COUNT 2 {options}")
    replies = consumer.call(f"HELLO {protocol}; INCR n; {read}; {read}; {read}; {read}")[2:]
    assert [*map(ids_in, replies)] == [[b"1-0", b"2-0"], [b"3-0"], [b"4-0"], None]
    assert type(replies[0]) is type(replies[2])


@pytest.mark.parametrize(
    ("meanwhile", "ids"),
    [
        ("XCLAIM s g other 0 2-0", [b"1-0", b"3-0"]),
        ("XDEL s 1-0", [b"2-0", b"3-0"]),
        ("XREADGROUP GROUP g c STREAMS s 0", [b"4-0"]),
        ("XREADGROUP GROUP g c COUNT 1 STREAMS s 0", [b"2-0", b"3-0"]),
        ("XREADGROUP GROUP g c STREAMS s 9", [b"1-0", b"2-0", b"3-0"]),
        ("XREADGROUP GROUP g c NONSENSE s >", [b"1-0", b"2-0", b"3-0"]),
        ("XAUTOCLAIM s g c 0 2-0", [b"1-0"]),
        ("XCLAIM s g c 0 3-0 JUSTID", [b"1-0", b"2-0"]),
    ],
)
@pytest.mark.long
def test_entry_that_has_gone_elsewhere_is_not_delivered_again(meanwhile, ids):
    consumer = consumer_that_has_missed_three_entries("")
    assert ids_in(consumer.call(f"{meanwhile}; {READ.format('')}")[1]) == ids


def test_missed_entries_are_kept_for_the_user_who_has_taken_them():
    consumer = consumer_that_has_missed_three_entries("NOACK")
    consumer.call("ACL SETUSER other on >p ~* +xrange")
    read = READ.format("NOACK")
    assert consumer.rig.connect().call(f"AUTH other p; {read}")[1] == "NOPERM"
    assert ids_in(consumer.call(read)[0]) == [b"1-0", b"2-0", b"3-0"]


@pytest.mark.long
def test_missed_entries_that_the_user_may_not_read_again_count_as_lost():
    consumer = consumer_that_has_missed_three_entries("NOACK")
    assert ids_in(consumer.call(f"ACL SETUSER default -xrange; {READ.format('NOACK')}")[1])
    assert consumer.rig.metric("lost_elements_total") == 1


def sidekiq_with_a_scheduled_job(**settings):
    """Returns the rig, Sidekiq's connection, and the command that takes the job."""
    rig = Rig(**settings)
    sidekiq = rig.connect()
    sidekiq.write(encode_command("ZADD", "schedule", 1, JOB))
    sidekiq.write(encode_command("SCRIPT", "LOAD", POP_SCHEDULED))
    return rig, sidekiq, f"evalsha {sidekiq.replies(2)[1].decode()} 1 schedule 1798761600.5"


def test_failed_job_that_sidekiq_stores_again_after_the_error_runs_once():
    rig = Rig()
    sidekiq = rig.connect()
    job = '{{"class":"Mail","jid":"17","error_message":"{}","retry_count":{}}}'.format
    rig.crash()
    assert sidekiq.call(f"ZADD retry 5 '{job('failed', 0)}'") == ["UNKNOWN"]
    rig.restart()
    assert sidekiq.call(f"ZADD retry 6 '{job('UNKNOWN', 0)}'") == ["UNKNOWN"]
    rig.until(lambda: not rig.proxy.has_doubts)
    assert sidekiq.call(f"ZCARD retry; ZADD retry 7 '{job('failed', 1)}'") == [1, 1]


def test_job_is_no_resend_under_another_key_or_long_after_the_outage():
    rig = Rig()
    sidekiq, job = rig.connect(), JOB.decode()
    rig.crash()
    assert sidekiq.call(f"ZADD retry 5 '{job}'") == ["UNKNOWN"]
    rig.restart()
    assert sidekiq.call(f"ZADD dead 6 '{job}'") == [1]
    rig.run(12)
    assert sidekiq.call(f"DEL retry; ZADD retry 6 '{job}'") + sidekiq.call(
        f"ZADD retry 7 '{job}'"
    ) == [1, 1, 0]


def test_job_of_a_client_without_a_login_is_rejected_and_forgotten():
    rig = Rig()
    rig.connect().call("ACL SETUSER default >secret")
    sidekiq, store = rig.connect(), f"ZADD retry 5 '{JOB.decode()}'"
    assert sidekiq.call(store) + sidekiq.call(f"AUTH secret; {store}") == ["NOAUTH", b"OK", 1]


def test_commands_behind_a_job_that_finds_no_room_are_executed_once():
    rig = Rig()
    client = rig.connect()
    client.write(encode_command("SET", "large", "x" * 2_000_000))
    client.replies(1)
    client.call("RPUSH l a b; CONFIG SET maxmemory 1000000")
    assert client.call(f"ZADD retry 5 '{JOB.decode()}'; LPOP l; LLEN l") == ["OOM", b"a", 1]


def test_scheduled_job_of_an_unknown_version_of_sidekiq_is_put_back():
    rig, sidekiq, pop = sidekiq_with_a_scheduled_job()
    miss_reply(rig, sidekiq, pop)
    rig.until(lambda: rig.proxy.is_idle)
    assert rig.connect().call("ZRANGE schedule 0 -1") == [[JOB]]


@pytest.mark.parametrize("cause", ["reply limit", "timeout"])
@pytest.mark.long
def test_takes_in_a_partly_answered_batch_are_recovered(cause):
    """To save memory, the link kept only the replies to pops. Sidekiq's job was lost for good."""
    rig, worker, pop = sidekiq_with_a_scheduled_job(max_buffer_bytes=8 * MIB)
    worker.call("RPUSH l a; XGROUP CREATE s g 0 MKSTREAM; XADD s 1-0 f v")
    worker.call(f"SETRANGE large {5 * MIB} x")
    read = READ.format("")
    batch = f"LMOVE l m LEFT LEFT; {read}; {pop}" + "; GET large; INCR n" * 4
    if cause == "timeout":
        crash_before_reply(rig, worker, batch)
    else:
        worker.begin(batch)
    assert worker.replies(3)[:3] == ["UNKNOWN"] * 3
    rig.restart()
    rig.until(lambda: not rig.proxy.has_doubts)
    *stored, entries = rig.connect().call(f"LLEN l; LLEN m; ZRANGE schedule 0 -1; {read}")
    assert (stored, ids_in(entries)) == ([1, 0, [JOB]], [b"1-0"])


@pytest.mark.parametrize(
    ("push", "count"),
    [
        ("MULTI; SADD queues q; LPUSH queue:q '{}'; EXEC", "LLEN queue:q"),
        ("ZADD retry 5 '{}'", "ZCARD retry"),
    ],
)
@pytest.mark.long
def test_job_that_sidekiq_returns_in_an_outage_is_stored_afterwards(push, count):
    """Sidekiq has the only copy, and drops it after an error."""
    rig, sidekiq, pop = sidekiq_with_a_scheduled_job()
    sidekiq.call("UNWATCH")
    if push.startswith("MULTI"):
        assert sidekiq.call(pop) == [JOB]
    rig.crash()
    rig.run(0.1)
    assert sidekiq.call(push.format(JOB.decode()))[-1] == "UNKNOWN"
    assert sidekiq.call(f"LPUSH queue:q '{JOB.decode()}'") == ["NOTEXECUTED"]  # a new job
    rig.restart()
    rig.until(lambda: not rig.proxy.has_doubts)
    assert sidekiq.call(count) == [1]


@pytest.mark.long
def test_returned_job_is_stored_although_its_session_has_expired():
    """The write is certainly not executed, and nobody waits for it any more."""
    rig, sidekiq, _ = sidekiq_with_a_scheduled_job()
    (session,) = rig.route.cluster.idle_sessions(b"default")
    rig.cluster.call(rig.leader, "QUORATE.CLOSE", session.id, session.token)
    rig.crash()
    rig.run(0.1)
    assert sidekiq.call(f"ZADD retry 5 '{JOB.decode()}'") == ["UNKNOWN"]
    rig.restart()
    rig.until(lambda: not rig.proxy.has_doubts)
    assert sidekiq.call("ZCARD retry") == [1]


@pytest.mark.parametrize("outage_begins", ["before SADD", "before LPUSH"])
@pytest.mark.long
def test_due_job_is_stored_if_its_pipeline_arrives_in_pieces(outage_begins):
    """redis-rb 4 sends each command by itself. The rule saw only `SADD`, so the job was lost."""
    rig, sidekiq, pop = sidekiq_with_a_scheduled_job()
    assert sidekiq.call(pop) == [JOB]
    push = f"LPUSH queue:q '{JOB.decode()}'"
    if outage_begins == "before LPUSH":
        assert sidekiq.call("SADD queues q") == [1]
    rig.crash()
    rig.run(0.1)
    if outage_begins == "before SADD":
        sidekiq.begin("SADD queues q")
        rig.run(0.1)
        sidekiq.begin(push)
        assert sidekiq.replies(2) == ["NOTEXECUTED", "UNKNOWN"]
    else:
        assert sidekiq.call(push) == ["UNKNOWN"]
    sidekiq.begin("SADD queues q")  # a new job is not kept
    rig.run(0.1)
    sidekiq.begin(push)
    assert sidekiq.replies(2) == ["NOTEXECUTED"] * 2
    rig.restart()
    rig.until(lambda: not rig.proxy.has_doubts)
    assert rig.connect().call("LLEN queue:q; ZCARD schedule") == [1, 0]


@pytest.mark.parametrize("queues", [3, MAX_RETURNED_JOBS + 20])
@pytest.mark.long
def test_requeued_jobs_are_stored_if_their_pipeline_arrives_in_pieces(queues):
    """A worker that stops pushes to each of its queues. A bulk load is limited."""
    rig, sidekiq, _ = sidekiq_with_a_scheduled_job()
    rig.crash()
    for number in range(queues):
        sidekiq.begin(f"RPUSH queue:{number} '{JOB.decode()}'")
        rig.run(0.001)
    kept = min(queues, MAX_RETURNED_JOBS)
    assert sidekiq.replies(queues) == ["UNKNOWN"] * kept + ["NOTEXECUTED"] * (queues - kept)
    rig.restart()
    rig.until(lambda: not rig.proxy.has_doubts)
    assert len(rig.connect().call("KEYS queue:*")[0]) == kept


@pytest.mark.parametrize("switch", ["SELECT 3", "AUTH other secret"])
@pytest.mark.parametrize("push", ["RPUSH queue:q '{}'", "MULTI; ZADD dead 9 '{}'; EXEC"])
@pytest.mark.long
def test_job_behind_a_failed_select_or_login_is_not_stored(switch, push):
    """It was stored after the outage, in the previous database or as the previous user."""
    rig, sidekiq, _ = sidekiq_with_a_scheduled_job()
    rig.crash()
    rig.run(0.1)
    job = JOB.decode()
    replies = sidekiq.call(f"RPUSH queue:first '{job}'; {switch}; {push.format(job)}")
    rig.restart()
    rig.until(lambda: not rig.proxy.has_doubts)
    assert (replies[-1], rig.connect().call("EXISTS queue:q dead")) == ("NOTEXECUTED", [0])


@pytest.mark.long
def test_job_that_a_middleware_has_dropped_is_forgotten_at_the_next_poll():
    rig, sidekiq, pop = sidekiq_with_a_scheduled_job()
    assert [sidekiq.call(pop), sidekiq.call(pop)] == [[JOB], [None]]
    rig.crash()
    rig.run(0.1)
    assert sidekiq.call(f"LPUSH queue:q '{JOB.decode()}'") == ["NOTEXECUTED"]


WORKING = "working:queue:q:host:70:5f"
INTERRUPTED = '{"class":"Mail","jid":"17","interrupted_count":1}'


@pytest.mark.parametrize(
    ("write", "count", "expected"),
    [
        pytest.param(f"LPUSH queue:q '{INTERRUPTED}'", "LLEN queue:q", 1, id="requeue"),
        pytest.param(f"LREM {WORKING} 1 '{JOB.decode()}'", f"LLEN {WORKING}", 0, id="acknowledge"),
    ],
)
def test_write_of_the_reliable_fetcher_in_an_outage_is_executed_afterwards(write, count, expected):
    """The fetcher retries neither write, so a job was lost, or ran again after the next restart."""
    rig = Rig()
    sidekiq = rig.connect()
    sidekiq.call(f"LPUSH {WORKING} '{JOB.decode()}'")
    rig.crash()
    rig.run(0.1)
    assert sidekiq.call(write) == ["UNKNOWN"]
    rig.restart()
    rig.until(lambda: not rig.proxy.has_doubts)
    assert sidekiq.call(count) == [expected]


@pytest.mark.long
def test_job_stays_in_its_working_list_if_the_push_before_its_removal_fails():
    """The rest of a pipeline was taken for the fetcher's acknowledgement, so the job was lost."""
    rig, job = Rig(), JOB.decode()
    client = rig.connect()
    client.call(f"LPUSH {WORKING} '{job}'")
    rig.crash()
    rig.run(0.1)
    client.begin(f"LPUSH queue:q '{job}'")
    rig.run(0.1)
    client.begin(f"LREM {WORKING} 1 '{job}'")
    replies = client.replies(2)
    rig.restart()
    rig.until(lambda: not rig.proxy.has_doubts)
    assert client.call(f"LLEN queue:q; LLEN {WORKING}") == [0, 1]
    assert replies == ["NOTEXECUTED"] * 2


def test_job_that_the_fetcher_sets_aside_in_an_outage_is_stored_afterwards():
    """A connection's first `MULTI` waited for a node, and the transaction was then rejected."""
    rig = Rig()
    sidekiq = rig.connect()
    sidekiq.call(f"LPUSH {WORKING} '{INTERRUPTED}'; RPOP {WORKING}")
    rig.crash()
    rig.run(0.1)
    trim = "ZREMRANGEBYSCORE interrupted -inf 5; ZREMRANGEBYRANK interrupted 0 -10000"
    assert sidekiq.call(f"MULTI; ZADD interrupted 9 '{INTERRUPTED}'; {trim}; EXEC")[-1] == "UNKNOWN"
    rig.restart()
    rig.until(lambda: not rig.proxy.has_doubts)
    assert sidekiq.call("ZCARD interrupted") == [1]


def test_job_that_sidekiq_moves_to_its_dead_set_in_an_outage_is_stored_afterwards():
    """Only a plain `ZADD dead` was recognized. Sidekiq sends a transaction, so the job was lost.

    After only a blocking pop, the transaction's `MULTI` also waited for a node.
    """
    rig = Rig()
    sidekiq = rig.connect()
    sidekiq.call("BRPOP queue:q 0.01")
    rig.crash()
    rig.run(0.1)
    trim = "zremrangebyscore dead -inf 5; zremrangebyrank dead 0 -10000"
    assert sidekiq.call(f"multi; zadd dead 9 '{JOB.decode()}'; {trim}; exec")[-1] == "UNKNOWN"
    rig.restart()
    rig.until(lambda: not rig.proxy.has_doubts)
    assert sidekiq.call("ZCARD dead") == [1]


def test_job_that_stays_in_its_working_list_is_not_requeued_after_an_outage():
    """Another Sidekiq process may have recovered the job by then."""
    rig = Rig()
    sidekiq = rig.connect()
    sidekiq.call(f"MULTI; LPUSH {WORKING} '{JOB.decode()}'; EXEC")
    rig.crash()
    rig.run(0.1)
    requeue = f"MULTI; LPUSH queue:q '{INTERRUPTED}'; LREM {WORKING} 1 '{JOB.decode()}'; EXEC"
    assert sidekiq.call(requeue)[-1] == "NOTEXECUTED"
