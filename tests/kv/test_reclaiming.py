"""Expired keys once caused `OOM`, because they were freed more slowly than clients wrote them."""

import pytest
from tests.kv.server import Server

from quorate.protocol.replies import OK, ErrorReply

VALUE = "v" * 4_000
WRITE_MANY = "for i = 1, ARGV[1] do redis.call('SET', 'new' .. i, ARGV[2]) end return 1"


def size_of(server):
    return server.read("MEMORY", "STATS")["dataset.bytes"]


def with_expired_data(*, level=9, in_fields=False):
    """Returns a server whose 4 MB of data has just expired."""
    server, names = Server(level), range(1_000)
    if in_fields:
        server.write("HSET", "hash", "kept", 1, *[word for name in names for word in (name, VALUE)])
        server.write("HPEXPIRE", "hash", 1, "FIELDS", len(names), *names)
    else:
        server.transact(*[("SET", name, VALUE, "PX", 1) for name in names])
    server.now_ms += 1
    return server


def limited(server, max_memory):
    server.now_ms -= 1
    server.configure("maxmemory", max_memory)
    server.now_ms += 1
    return server


def test_data_does_not_grow_while_expired_keys_wait():
    server = with_expired_data()
    server.enter()
    size = size_of(server)
    for key in range(50):
        server.write("SET", f"new{key}", VALUE * 5)
        assert size // 2 < size_of(server) <= size


@pytest.mark.parametrize("in_fields", [False, True])
def test_write_frees_expired_data_instead_of_failing(in_fields):
    server = limited(with_expired_data(in_fields=in_fields), 2_000_000)
    assert server.write("SET", "new", VALUE) == OK


def test_level_8_still_rejects_the_write():
    assert limited(with_expired_data(level=8), 2_000_000).write("SET", "new", VALUE).code == "OOM"


@pytest.mark.long
def test_script_gets_all_the_memory_of_expired_keys_and_takes_effect_once():
    server = limited(with_expired_data(), 4_500_000)
    assert server.write("EVAL", "redis.call('INCR', 'runs') " + WRITE_MANY, 0, 1_000, VALUE) == 1
    assert (server.read("GET", "runs"), server.read("DBSIZE")) == (b"1", 1_001)


@pytest.mark.long
def test_write_that_cannot_fit_is_still_rejected():
    server = limited(with_expired_data(), 4_500_000)
    reply = server.write("EVAL", WRITE_MANY, 0, 2_000, VALUE)
    assert isinstance(reply, ErrorReply)
    assert (reply.code, size_of(server)) == ("OOM", 0)
