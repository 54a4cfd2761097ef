"""Only a change of its own keys aborts the retry of a transaction, and each such change does."""

import random
from itertools import count
from zlib import crc32

import pytest
from tests.kv.server import Server

from quorate.kv.data.values import CHANGE_SHIFT, OWN_SLOTS, SHARED_SLOTS
from quorate.protocol.levels import Since

NEIGHBOUR = next(n for n in count() if not (crc32(b"%d" % n) ^ crc32(b"k")) >> CHANGE_SHIFT)
"""It shares the slot of `k`."""


def watching(server, *keys):
    return [(0, key, server.index, bool(server.read("EXISTS", key))) for key in keys]


def commits_after(server, write, keys=(b"k",)):
    watched = watching(server, *keys)
    server.write(*write)
    return server.transact(watched=watched) == []


@pytest.mark.parametrize("write", [("INCR", NEIGHBOUR), ("DEL", "k")])
@pytest.mark.parametrize("level", [Since.EXACT_RETRY - 1, Since.EXACT_RETRY])
def test_retry_commits_also_after_a_restart(write, level):
    server = Server(level)
    assert not commits_after(server, write)
    assert commits_after(server.restart(), write) == (level >= Since.EXACT_RETRY)


@pytest.mark.parametrize(
    ("first", "write"),
    [
        ("HSET k a 1 b 2", "HDEL k x a"),
        ("SET k a", "SETBIT k 0 1"),
        ("SET k a", "SETBIT k 8 0"),
        ("SET k a EX 9", "GETEX k PERSIST"),
    ],
)
def test_write_aborts_only_while_it_has_an_effect(first, write):
    server = Server()
    server.write(*first.split())
    assert [commits_after(server, write.split()) for _ in range(2)] == [False, True]


@pytest.mark.long
def test_retry_commits_with_more_keys_than_slots():
    server, keys = Server(), [b"k", *(b"k%d" % n for n in range(3 * OWN_SLOTS))]
    assert [commits_after(server, ("INCR", NEIGHBOUR), keys) for _ in range(2)] == [False, True]


@pytest.mark.long
def test_slots_are_bounded_and_their_loss_hides_no_change():
    server = Server()
    commits_after(server, ("INCR", "k"))
    watched = watching(server, b"k")
    server.write("INCR", "k")
    for part in range(5):
        server.transact(watched=[(0, b"%d:%d" % (part, n), 0, True) for n in range(OWN_SLOTS)])
    assert sum(map(len, server.machine.snapshot())) < 7 * (SHARED_SLOTS + OWN_SLOTS)
    assert server.transact(watched=watched) != []


@pytest.mark.parametrize("seed", range(3))
def test_retries_are_aborted_exactly_by_changes_of_their_key(seed):
    rng, server = random.Random(seed), Server()
    commits_after(server, ("SET", "k", 1))
    calls = [("FLUSHALL",), *((name, key) for name in ("INCR", "DEL") for key in ("k", NEIGHBOUR))]
    for _ in range(100):
        watched, existed = watching(server, b"k"), server.read("EXISTS", "k")
        drawn = rng.choices(calls, k=rng.randint(1, 3))
        server.transact(*drawn)
        changing = {("INCR", "k"), ("DEL", "k"), ("FLUSHALL",)} if existed else {("INCR", "k")}
        assert (server.transact(watched=watched) == []) == changing.isdisjoint(drawn), drawn
