"""A packed collection takes many times its memory once it is unpacked."""

import tracemalloc

import pytest
from tests.kv.server import Server

from quorate.kv.data.reserve import reserve_bytes
from quorate.kv.data.types.packed import MAX_PACKED_MEMBERS
from quorate.protocol.replies import ErrorReply

MEMBERS = range(MAX_PACKED_MEMBERS)
PAIRS = [word for number in MEMBERS for word in (number, number)]


def size_of(server):
    return server.read("MEMORY", "STATS")["dataset.bytes"]


def make_full(server):
    server.write("SET", "padding", bytes(900_000))
    server.configure("maxmemory", size_of(server) - 200_000)


def job(number):
    return f'{{"jid":"{number:024x}","args":"{"x" * 200}"}}'


def test_scheduler_can_push_jobs_while_its_queue_outgrows_the_packed_form():
    """The push was rolled back after the job had left the schedule, and so was each later push."""
    server, jobs = Server(), [*map(job, range(200))]
    server.write("ZADD", "schedule", *[word for each in jobs[130:] for word in (1, each)])
    server.write("LPUSH", "queue", *jobs[:130])
    make_full(server)
    for each in jobs[130:]:
        server.write("ZREM", "schedule", each)
        server.transact(("SADD", "queues", "queue"), ("LPUSH", "queue", each))
    assert server.read("LLEN", "queue") == len(jobs)
    assert server.restart().machine.digest() == server.machine.digest()


def test_workers_can_register_while_their_registry_outgrows_the_packed_form():
    server = Server()
    server.write("HSET", "workers", *PAIRS)
    server.write("ZADD", "heartbeats", *PAIRS)
    make_full(server)
    for name in "abc":
        assert server.transact(("ZADD", "heartbeats", 1, name)) == [1]
        assert server.write("HSET", "workers", name, 1) == 1


@pytest.mark.long
@pytest.mark.parametrize(
    ("filling", "unpacking", "level", "count"),
    [
        (("HSET", *PAIRS), "HGETEX {} EX 99 FIELDS 1 7", 10, 400),
        (("HSET", *PAIRS), "HSET {} new 1", 10, 400),
        (("SADD", *MEMBERS), "SMOVE set {0} m{0}", 10, 400),
        (("RPUSH", *MEMBERS), "RPOPLPUSH list {}", 9, 400),
        (("RPUSH", *MEMBERS), "RPOPLPUSH list {}", 10, 8_000),  # each list grows by only 1 KB
    ],
)
def test_unpacking_stays_within_the_reserve(filling, unpacking, level, count):
    server, keys = Server(level), range(count)
    server.write(filling[0], 0, *filling[1:])
    server.transact(*[("COPY", 0, key) for key in keys[1:]])
    server.write("SADD", "set", *[f"m{key}" for key in keys])
    server.write("RPUSH", "list", *keys)
    make_full(server)
    size = size_of(server)
    replies = [server.write(*unpacking.format(key).split()) for key in keys]
    assert not isinstance(replies[0], ErrorReply)
    assert replies[-1].code == "OOM"
    assert size_of(server) - size < reserve_bytes(size)


@pytest.mark.long
def test_workers_can_move_jobs_after_others_have_used_up_the_room_for_unpacking():
    server = Server()
    server.write("HSET", 0, *PAIRS)
    server.transact(*[("COPY", 0, key) for key in range(1, 100)])
    server.write("RPUSH", "queue", *range(600))
    make_full(server)
    for key in range(100):
        server.write("HSET", key, "new", 1)
    for _ in range(600):
        server.write("RPOPLPUSH", "queue", "running")
    assert server.read("LLEN", "running") == 600


@pytest.mark.long
def test_repeated_value_is_not_copied_for_each_repetition():
    server = Server()
    server.write("HSET", "hash", "field", bytes(32_000))
    tracemalloc.start()
    reply = server.read("HRANDFIELD", "hash", -2_000, "WITHVALUES")
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert "reply exceeds" in reply.text
    assert peak < 1_000_000


@pytest.mark.parametrize(("level", "writes"), [(9, 1), (10, 100)])
def test_renewing_the_only_deadline_does_not_pack_the_hash(level, writes):
    server = Server(level)
    server.write("HSET", "hash", *PAIRS[:200])
    packed_bytes = size_of(server)
    server.write("HEXPIRE", "hash", 9, "FIELDS", 1, 7)
    server.write("HSET", "hash", 7, 7)
    for _ in range(writes):
        assert size_of(server) > packed_bytes
        server.write("HSET", "hash", 7, 7)
    assert size_of(server) == packed_bytes
