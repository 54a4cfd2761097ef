"""Moving data in memory frees the old objects, and changes nothing else."""

import random
from itertools import islice

import pytest
from tests.kv.server import Server
from tests.raft.test_log import entry, log_of
from tests.support.defragmentation import defragment, defragment_for_ever
from tests.support.soak import new_seeds

from quorate.defragmentation import Mover
from quorate.kv.data.types.hash_value import Hash
from quorate.kv.data.types.list_value import List
from quorate.kv.data.types.set_value import Set
from quorate.kv.data.types.sorted_value import SortedSet

KINDS = ("hash", "set", "zset", "list", "stream", "key")
OUT_OF_WORK = ("SRANDMEMBER", "one", -(10**10))


def additions(kind, key, members):
    pairs = [word for member in members for word in (member, member)]
    some = members[:40]
    return {
        "hash": [("HSET", key, *pairs), ("HPEXPIRE", key, 900, "FIELDS", len(some), *some)],
        "set": [("SADD", key, *members)],
        "zset": [("ZADD", key, *pairs)],
        "list": [("LPUSH", key, *members)],
        "stream": [("XADD", key, "*", n, bytes(2_100)) for n in members[:300]],
        "key": [("MSET", *pairs), ("APPEND", key, "ab"), *(("PEXPIRE", n, n) for n in some)],
    }[kind]


def removal(kind, key, members):
    return {
        "hash": ("HDEL", key, *members),
        "set": ("SPOP", key, len(members)),
        "zset": ("ZPOPMIN", key, len(members)),
        "list": ("RPOP", key, len(members)),
        "stream": ("XTRIM", key, "MAXLEN", 10),
        "key": ("DEL", *members),
    }[kind]


def draw_calls(rng):
    kind = rng.choice(KINDS)
    key, other = rng.sample([f"{kind}:0", f"{kind}:1"], 2)
    members = rng.sample(range(100, 1_400), rng.choice((3, 50, 1_250)))
    of_keys = [("DEL", key), ("RENAME", key, other), ("COPY", key, other, "REPLACE")]
    reads = [("SCAN", 0), ("HSCAN", "hash:0", 0), ("ZRANDMEMBER", "zset:0", 3), ("RANDOMKEY",)]
    calls = rng.choice(
        (
            *[additions(kind, key, members)] * 3,
            *[[removal(kind, key, members)]] * 2,
            [rng.choice([*of_keys, ("PEXPIRE", key, 500), ("MOVE", key, 1)])],
        )
    )
    if rng.random() < 0.02:
        calls.append(rng.choice((("FLUSHDB",), ("SWAPDB", 0, 1))))
    return calls + ([("SADD", "one", 1), OUT_OF_WORK] if rng.random() < 0.15 else reads)


@pytest.mark.long
@pytest.mark.parametrize("seed", [0, 1, *new_seeds(18)])
def test_large_data_changes_between_the_steps_as_if_it_were_not_moved(seed):
    """Replies, work, undo, and each byte of a snapshot that is under way are equal."""
    rng, plain, moved = random.Random(seed), Server(), Server()
    moves, snapshots, undone = defragment_for_ever(moved.machine), iter(()), 0
    for _ in range(300):
        calls = draw_calls(rng)
        plain.now_ms = moved.now_ms = plain.now_ms + 20
        reply = plain.transact(*calls)
        undone += hasattr(reply, "code")
        assert moved.transact(*calls) == reply
        assert moved.machine.entry_steps == plain.machine.entry_steps
        for server in (plain, moved) * 3:
            server.machine.free()
        list(islice(moves, rng.choice((1, 2, 3, 5, 10, 3_000))))
        sections = next(snapshots, None)
        if sections is not None:
            assert sections[0] == sections[1]
        elif rng.random() < 0.1:
            snapshots = zip(plain.machine.snapshot(), moved.machine.snapshot(), strict=True)
        else:
            snapshots = iter(())
    assert undone
    assert moved.machine.digest() == plain.machine.digest()
    assert moved.read("MEMORY", "STATS") == plain.read("MEMORY", "STATS")


@pytest.mark.parametrize("ending", [("DEL", "set"), ("FLUSHALL",)])
@pytest.mark.parametrize("steps", [1, 3])
def test_data_is_freed_while_it_is_being_moved(ending, steps):
    server = Server()
    server.write("SADD", "set", *range(1_100))
    moves = defragment(server.machine.move)
    list(islice(moves, steps))
    server.write(*ending)
    while server.machine.free():
        pass
    list(moves)
    assert server.read("DBSIZE") == 0


@pytest.mark.parametrize("count", [50, 1_100])
def test_every_member_is_replaced_by_a_copy(count):
    fields, members, ranked, elements = Hash(), Set(), SortedSet(), List()
    for number in range(count):
        name = b"member %d" % number
        fields.set(name, name)
        fields.set_deadline(name, 1 + number)
        members.add(name)
        ranked.set(name, number + 0.5)
        elements.push([name], is_left=False)

    def objects():
        return [
            *(each for name in fields.names() for each in (name, fields.get(name))),
            *fields.deadlines.names(),
            *map(members.member_at, range(count)),
            *map(ranked.get, ranked.names()),
            *ranked.entries(0, count),
            *elements.between(0, count),
        ]

    before = objects()
    for value in (fields, members, ranked, elements):
        list(value.move(Mover()))
    assert objects() == before
    assert {*map(id, objects())}.isdisjoint(map(id, before))


def test_log_is_cut_while_it_is_being_moved():
    log = log_of(*[1] * 500)
    moves = defragment(log.move)
    next(moves)
    log.truncate_from(200)
    log.append(entry(200, 2))
    list(moves)
    assert [log.term_at(index) for index in range(1, 202)] == [*[1] * 199, 2, None]
