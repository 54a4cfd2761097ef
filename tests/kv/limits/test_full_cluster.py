"""What a cluster executes at and above `maxmemory`.

A Celery worker used to lose the task that it had popped there, BullMQ could take no job, and a feed
used up the memory in which locks worked.
"""

from importlib.resources import files
from itertools import count
from string import ascii_letters

import pytest
from tests.kv.server import Server

from quorate.kv.data.events.records import KeyChanged
from quorate.kv.data.events.stream import KeyInterest
from quorate.kv.data.reserve import LEAST_SHARE_BYTES, MAX_PREFIXES, POP_CREDIT_MS, reserve_bytes
from quorate.protocol.replies import OK, ErrorReply

MIB = 1024 * 1024
JOBS = 100
JOB = bytes(120_000)
OOM = ErrorReply("OOM", "command not allowed when used memory > 'maxmemory'.")
LOCK = (files("quorate.client.core.coordination") / "lock.lua").read_bytes()
FEED = "quorate:feed:all"


def size(server):
    return server.machine.figures(is_entry_open=False).data_bytes


@pytest.fixture(params=["reached", "lowered"])
def server(request):
    """A full cluster with a queue, a stream and a feed."""
    server = Server()
    server.write("QUORATE.FEED", "ADD", FEED, "session", 10**9)
    server.write("RPUSH", "queue", *[JOB] * JOBS)
    server.write("XADD", "stream", "*", "job", 1)
    server.write("HSET", "worker", "state", "idle")
    server.write("MSET", "position", 9, "session", bytes(16_000))
    server.configure("maxmemory", size(server) - 3 * len(JOB) if request.param == "reached" else 1)
    return server


def script(server, *calls, shebang=""):
    lines = [f"redis.call({', '.join(map(repr, call.split()))})" for call in calls]
    return server.write("EVAL", shebang + " ".join(lines), 0)


def transaction(server, *calls):
    return server.transact(*map(str.split, calls))


def takes_lock(server, name):
    keys = [f"quorate:lock:{name}:{part}" for part in ("holders", "queue", "leases")]
    reply = server.write("EVAL", LOCK, 4, *keys, "quorate:locks", "acquire", "me:1", 9_000, 1)
    return isinstance(reply, list) and reply[0] == b"held"


def record(server, tag, job):
    return server.transact(("ZADD", "times", 1, tag), ("HSET", "taken", tag, job + bytes(100)))


def acknowledge(server, tag):
    return transaction(server, f"ZREM times {tag}", f"HDEL taken {tag}")


@pytest.mark.parametrize(
    "call",
    [
        "SET new 1",
        "SET new 1 EX 9",
        "SET new 1 NX",
        "INCR position",
        "LPUSH queue job",
        "XADD stream * job 2",
        "ZADD delayed 1 job",
        "HSET new field 1",
    ],
)
@pytest.mark.long
def test_single_command_that_produces_is_refused(server, call):
    assert server.write(*call.split()) == OOM


@pytest.mark.parametrize(
    "call",
    [
        "SADD workers me",
        "HSET worker state running",
        "SET mutex me nx px 9000",
        "SET position 10 IFEQ 9",
        "LMOVE queue active LEFT RIGHT",
        "EXPIRE session 9",
        "XGROUP CREATE stream group 0",
    ],
)
@pytest.mark.long
def test_single_command_of_a_worker_is_executed(server, call):
    assert not isinstance(server.write(*call.split()), ErrorReply)


@pytest.mark.long
@pytest.mark.parametrize("run", [script, transaction])
@pytest.mark.parametrize(
    "calls",
    [
        ["SET new 1"],
        ["DEL missing", "LPOP missing", "LPUSH queue job"],
        ["SADD queues queue", "HSET job data 1", "RPUSH queue job"],
        ["INCR position", "HMSET job data 1", "ZADD delayed 1 job", "XADD stream * added job"],
    ],
)
def test_several_commands_that_produce_are_undone(server, run, calls):
    before = size(server)
    assert run(server, *calls) == OOM
    assert size(server) == before


@pytest.mark.parametrize("run", [script, transaction])
@pytest.mark.parametrize(
    "calls",
    [
        ["RPOPLPUSH queue active", "SET owner me", "XADD stream * active job"],
        ["LPUSH log removed", "DEL session"],
        ["HSET other state idle", "SADD workers other", "EXPIRE other 9"],
        ["SET position 10"],
    ],
)
@pytest.mark.long
def test_several_commands_of_a_worker_are_executed(server, run, calls):
    assert "OOM" not in repr(run(server, *calls))


def test_script_with_a_shebang_can_remove(server):
    assert script(server, "DEL queue", shebang="#!lua\n") is None


@pytest.mark.long
def test_worker_loses_no_job_to_a_producer_that_looks_like_a_worker(server):
    most = size(server) + reserve_bytes(1)
    writes = ([("ZADD", "user:all", 1, n), ("HSET", f"user:{n}", "data", JOB)] for n in count())
    for tag in range(JOBS):
        job = server.write("RPOP", "queue")
        while server.transact(*next(writes)) != OOM:
            assert size(server) < most
        assert record(server, tag, job) == [1, 1]
        if tag >= 8:
            assert acknowledge(server, tag - 8) == [1, 1]


def test_job_that_is_larger_than_the_margin_can_be_recorded():
    server = Server()
    server.configure("maxmemory", 4 * MIB)
    server.write("RPUSH", "queue", bytes(3 * MIB))
    job = server.write("RPOP", "queue")
    server.write("RPUSH", "queue", job)
    assert server.write("RPUSH", "queue", job) == OOM
    assert record(server, 1, job) == [1, 1]


def test_large_records_need_a_recent_pop(server):
    assert record(server, 1, bytes(LEAST_SHARE_BYTES)) == OOM
    job = server.write("RPOP", "queue")
    server.now_ms += POP_CREDIT_MS
    assert record(server, 1, job) == OOM


@pytest.mark.long
def test_script_that_exhausts_its_share_stops_no_lock(server):
    most = size(server) + reserve_bytes(1)
    hog = "#!lua flags=allow-oom\nredis.call('RPUSH', 'hog', ARGV[1])"
    while server.write("EVAL", hog, 0, JOB) != OOM:
        assert size(server) < most
    assert takes_lock(server, "report")


def test_producer_with_ever_new_prefixes_gets_few_shares(server):
    before = size(server)
    for prefix in ascii_letters:
        server.write("SADD", f"{prefix}:set", bytes(LEAST_SHARE_BYTES // 2))
    assert size(server) < before + (MAX_PREFIXES + 1) * LEAST_SHARE_BYTES


@pytest.mark.long
def test_feed_stays_in_the_margin_and_stops_no_lock(server):
    before = size(server)
    for _ in range(200):
        assert server.write("EXPIRE", "session", 9) == 1
    assert size(server) < before + 1.5 * MIB
    assert server.read("XLEN", FEED) > 50
    assert takes_lock(server, "report")


@pytest.mark.long
def test_debts_survive_a_restart(server):
    record(server, 1, server.write("RPOP", "queue"))
    restarted = server.restart()
    for each in (server, restarted):
        assert [record(each, tag, JOB) for tag in (2, 3)] == [[1, 1], OOM]
    assert restarted.machine.digest() == server.machine.digest()


def test_deadline_of_a_deleted_key_changes_no_debt():
    """Only a node that has not restarted still looks for expired keys at that time."""
    server = Server()
    server.write("QUORATE.FEED", "ADD", FEED, "session", 1)
    server.write("SET", "lease", 1, "PX", 100)
    server.write("DEL", "lease")
    server.write("SET", "session", bytes(16_000))
    limit = size(server) - 1
    server.configure("maxmemory", limit)
    assert server.write("SADD", "sessions", 1) == 1  # a debt, while the feed drops its long entry
    assert size(server) < limit
    restarted = server.restart()
    for each in server, restarted:
        each.now_ms += 200
        each.enter()
    assert restarted.machine.digest() == server.machine.digest()


def test_level_7_has_no_reserve_until_it_is_raised():
    server = Server(7)
    server.write("SET", "data", JOB)
    server.configure("maxmemory", 1)
    assert record(server, 1, b"") == OOM
    server.level = 8
    assert record(server, 1, b"") == [1, 1]


@pytest.mark.long
def test_group_gets_as_many_entries_as_there_is_room_for():
    server = Server()
    server.write("EVAL", "for n = 1, 30000 do redis.call('XADD', 's', '*', 'n', n) end", 0)
    server.configure("maxmemory", size(server) + 2_000)
    assert server.write("XGROUP", "CREATE", "s", "g", 0) is OK
    while server.read("XPENDING", "s", "g")[0] < 30_000:
        reply = server.write("XREADGROUP", "GROUP", "g", "me", "STREAMS", "s", ">")
        assert not isinstance(reply, ErrorReply)


@pytest.mark.long
def test_script_can_remove_a_field_of_every_hash():
    """Undo keeps a copy of each small hash, and that used to count as growth."""
    server, for_all = Server(), "for n = 1, 12000 do redis.call(%s) end"
    server.write("EVAL", for_all % "'HSET', n, 'a', 1, 'b', ARGV[1]", 0, bytes(1000))
    server.configure("maxmemory", 1)
    assert server.write("EVAL", for_all % "'HDEL', n, 'a'", 0) is None


@pytest.mark.long
def test_endless_writes_without_growth_end_at_the_memory_for_undo(server):
    before = size(server)
    loop = (
        "for n = 1, 1e9 do local k = n .. ARGV[1] redis.call('SET', k, 1) redis.call('DEL', k) end"
    )
    reply = server.write("EVAL", loop, 0, bytes(60_000))
    assert "changes exceed maximum allowed size" in reply.text
    assert size(server) == before


@pytest.mark.long
def test_endless_writes_end_without_a_maxmemory():
    server = Server()
    reply = server.write("EVAL", "for n = 1, 1e9 do redis.call('SETRANGE', n, 1e7, 'x') end", 0)
    assert "changes exceed maximum allowed size" in reply.text
    assert size(server) == 0


def test_script_holds_back_one_event_for_each_key():
    server, interest = Server(), KeyInterest()
    interest.add(None)
    server.machine.report_keys(interest)
    for _ in range(2):
        script(server, *["INCR a", "INCR b"] * 3)
        assert server.machine.take_events() == [KeyChanged(b"a", 0), KeyChanged(b"b", 0)]


@pytest.mark.long
@pytest.mark.parametrize("run", [transaction, lambda server, call: server.write(*call.split())])
def test_moves_to_ever_new_keys_end_at_their_share(run):
    server = Server()
    server.write("RPUSH", "queue", *range(1000))
    server.write("RPUSH", "active", 1)
    server.configure("maxmemory", 1)
    for number in range(300):
        run(server, f"RPOPLPUSH queue {number:x<50000}")
    assert MIB < size(server) < reserve_bytes(1)
    assert server.write("RPOPLPUSH", "queue", "active") != OOM
