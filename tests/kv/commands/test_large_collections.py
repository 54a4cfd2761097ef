"""Commands on many members, or on long ones: they pause, count their work, and check memory."""

import tracemalloc
from functools import cache, partial

import pytest
from tests.kv.server import Server
from tests.support.slice_timers import run_in_slices

from quorate.kv.catalogue import COMMANDS
from quorate.kv.data.keyspace import Keyspace
from quorate.kv.data.settings import ClusterSettings
from quorate.kv.definitions.context import Context
from quorate.kv.errors import NoRoomError, RefusedError, TooMuchWorkError
from quorate.protocol.replies import ErrorReply, Shaped

pytestmark = pytest.mark.long

MANY = 4_500
MIB = 2**20
DAY_MS = 86_400_000

# `*` stands for all members, `=` for each of them behind a number, and `#` for how many there are.
READS = [
    *("LRANGE l 0 -1", "HGETALL h", "HKEYS h", "HVALS h", "HMGET h *"),
    *("HRANDFIELD h -# WITHVALUES", "HTTL e FIELDS # *", "SMEMBERS s", "SMISMEMBER s *"),
    *("SRANDMEMBER s -#", "SINTER s t", "SUNION s t", "SDIFF s t", "SINTERCARD 2 s t"),
    *("ZRANGE z 0 -1 WITHSCORES", "ZRANGEBYSCORE z -inf inf", "ZMSCORE z *", "ZRANDMEMBER z #"),
    *("ZUNION 2 z s WITHSCORES", "ZINTER 2 z s", "ZDIFF 2 z none", "ZINTERCARD 2 z s LIMIT #"),
]
ADDITIONS = [
    *("RPUSH new *", "LPUSHX l *", "HSET new =", "HMSET new =", "HEXPIRE h 9 FIELDS # *"),
    *("SADD new *", "SUNIONSTORE new s t", "SINTERSTORE new s t", "SDIFFSTORE new s none"),
    *("ZADD new =", "ZRANGESTORE new z 0 -1", "ZUNIONSTORE new 2 z s", "ZINTERSTORE new 2 z s"),
    "ZDIFFSTORE new 1 z",
]
REMOVALS = [
    *("LPOP l #", "LMPOP 1 l RIGHT COUNT #", "LREM l 0 end", "HDEL e *", "HPERSIST e FIELDS # *"),
    *("SREM s *", "SPOP s #", "ZREM z *", "ZPOPMAX z #", "ZMPOP 1 z MIN COUNT #"),
    "ZREMRANGEBYRANK z 1 -1",
]


def words_of(line, count, length=0):
    members = [(b"m%d" % number).ljust(length) for number in range(count)]
    pairs = [word for number, each in enumerate(members) for word in (b"%d" % number, each)]
    special = {"*": members, "=": pairs, "=h": pairs[::-1]}
    words = []
    for word in line.split():
        words += special.get(word, [word.replace("#", str(count)).encode()])
    return words


def run(call, words):
    call.steps = 0
    return COMMANDS[words[0]].execute(call, words)


def empty(level=7):
    """Returns a call in which `spend` never pauses, so that all pauses are those of loops."""
    call = Context(Keyspace(16 * MIB), steps_per_pause=10**12)
    call.level, call.max_reply_bytes = level, 64 * MIB
    return call


@cache
def values(count, length):
    call = empty()
    for line in (
        *("RPUSH l end * end", "HSET h =h", "HSET e =h", f"HPEXPIRE e {DAY_MS} FIELDS # *"),
        *("SADD s * more", "SADD t *", "ZADD z ="),
    ):
        run(call, words_of(line, count, length))
    return {key: call.database.get(key) for key in (b"l", b"h", b"e", b"s", b"t", b"z")}


def filled(count, length=0, level=7):
    call = empty(level)
    for key, value in values(count, length).items():
        call.database.set(key, value.copy())
    return call


def content(call, keys=None):
    return [
        (key, value.size, [*value.digest_items()])
        for _, key, _ in call.database.items()
        if keys is None or key in keys
        for value in [call.database.get(key)]
    ]


def steps_of(line, count, length=0, level=7):
    call = filled(count, length, level)
    run(call, words_of(line, count, length))
    return call.steps


@pytest.mark.parametrize("line", [*READS, *ADDITIONS, *REMOVALS])
def test_pauses_change_no_result(line):
    whole, sliced, words = filled(MANY), filled(MANY), words_of(line, MANY)
    reply, pauses = run_in_slices(partial(run, sliced, words))
    assert pauses >= 2
    assert (reply, sliced.steps) == (run(whole, words), whole.steps)
    changed = [] if line in READS else words[1 : 3 if "MPOP" in line else 2]
    assert content(sliced, changed) == content(whole, changed)


@pytest.mark.parametrize(
    "line",
    [
        *("HGETALL h", "HSET new =h", "SADD new *", "SMEMBERS s", "SRANDMEMBER s", "SDIFF s t"),
        *("ZADD new =", "ZRANGE z 0 -1", "ZUNIONSTORE new 1 z", "ZREMRANGEBYRANK z 1 -1"),
    ],
)
def test_few_long_members_bring_pauses_and_steps(line):
    call = filled(130, 10_000)
    _, pauses = run_in_slices(partial(run, call, words_of(line, 130, 10_000)))
    assert pauses > 50
    assert call.steps > 3 * steps_of(line, 130)


@pytest.mark.parametrize("line", [*READS, *ADDITIONS, *REMOVALS, "LPOS l none"])
def test_steps_grow_with_the_members_and_leave_room_for_half_a_million(line):
    added = steps_of(line, 600) - steps_of(line, 300)
    assert 300 // 5 <= added <= 300 * 36


@pytest.mark.parametrize("line", ["RPUSH new *", "HSET new =", "HMGET h *", "HDEL e *"])
def test_level_6_does_not_count_what_a_request_bounds(line):
    assert steps_of(line, 300, level=6) == 0


@pytest.mark.parametrize("line", [*ADDITIONS, *REMOVALS])
def test_a_write_pays_before_it_changes_anything(line):
    call, words = filled(300), words_of(line, 300)
    before = content(call)
    call.steps = call.max_steps - steps_of(line, 300) + 1
    with pytest.raises(TooMuchWorkError):
        COMMANDS[words[0]].execute(call, words)
    assert content(call) == before


@pytest.mark.parametrize("line", [*ADDITIONS, *REMOVALS])
def test_an_undo_with_pauses_brings_everything_back(line):
    call = filled(600)
    before, keyspace = content(call), call.keyspace
    keyspace.begin_recording()
    run(call, words_of(line, 600))
    run_in_slices(lambda: (keyspace.undo(), keyspace.end_recording()))
    assert content(call) == before


def nearly_full(level=7):
    call = filled(130, 10_000, level)
    call.keyspace.configure(ClusterSettings(max_memory=call.keyspace.size * 9 // 10))
    assert call.keyspace.has_room_for(0)
    assert not call.keyspace.has_room_for(MIB)
    return call


@pytest.mark.parametrize("line", ADDITIONS)
def test_what_would_not_fit_changes_nothing_from_level_7_on(line):
    call, words = nearly_full(), words_of(line, 130, 10_000)
    before = content(call)
    with pytest.raises(NoRoomError):
        run(call, words)
    assert content(call) == before
    run(nearly_full(level=6), words)


@pytest.mark.parametrize("line", ["LSET l 0", "LINSERT l AFTER end", "HSETNX h f", "ZINCRBY z 1"])
def test_one_string_that_would_not_fit_is_refused(line):
    with pytest.raises(NoRoomError):
        run(nearly_full(), [*line.encode().split(), bytes(MIB)])


@pytest.mark.parametrize(
    "line",
    [
        *("SADD s *", "HSET h =h", "ZADD z =", "ZADD new XX =", "HEXPIRE e 9 FIELDS # *"),
        *("HEXPIRE none 9 FIELDS # *", "SUNIONSTORE s s t", "ZRANGESTORE z z 0 -1", *REMOVALS),
    ],
)
def test_what_adds_nothing_needs_no_room(line):
    run(nearly_full(), words_of(line, 130, 10_000))


def test_repeated_members_count_as_memory_of_the_reply():
    call = empty()
    run(call, [b"SADD", b"s", b""])
    call.max_reply_bytes = 10_000
    assert len(run(call, [b"SRANDMEMBER", b"s", b"-500"])) == 500
    with pytest.raises(RefusedError, match="reply exceeds"):
        run(call, [b"SRANDMEMBER", b"s", b"-5000"])


def peak_of(work):
    tracemalloc.start()
    try:
        work()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("line", ["SDIFF none", "ZINTER 5001 none"])
def test_small_sets_are_not_all_unpacked_at_once(line):
    call = empty()
    run(call, words_of("SADD s *", 32))
    assert peak_of(partial(run, call, [*line.encode().split(), *[b"s"] * 5_000])) < 4 * MIB


@pytest.mark.parametrize("line", ["SUNION", "ZUNION 500", "SUNIONSTORE d", "ZUNIONSTORE d 500"])
def test_a_union_of_packed_sets_is_refused_before_it_has_unpacked_all(line):
    call, keys = empty(), [b"%d" % number for number in range(500)]
    for key in keys:
        run(call, [b"SADD", key, *[key + b":%d" % number for number in range(32)]])
    call.max_reply_bytes = MIB
    call.keyspace.configure(ClusterSettings(max_memory=call.keyspace.size))
    with pytest.raises(RefusedError, match=r"reply exceeds|maxmemory"):
        run(call, [*line.encode().split(), *keys])


@pytest.mark.parametrize(
    "line", ["ZUNIONSTORE d 2 z s", "ZUNION 2 z s", "ZINTER 2 z s", "ZDIFF 2 z none", "SDIFF s t"]
)
def test_a_refused_combination_frees_what_it_has_gathered_in_parts(line):
    """The error dropped millions of members at once, and the node stood still meanwhile."""
    call, held = filled(MANY), []
    call.steps = call.max_steps - steps_of(line, MANY) + 1 + (0 if line[0] == "Z" else MANY)

    def refuse():
        words = words_of(line, MANY)
        with pytest.raises(TooMuchWorkError):
            COMMANDS[words[0]].execute(call, words)

    peak_of(lambda: run_in_slices(refuse, lambda: held.append(tracemalloc.get_traced_memory()[0])))
    assert held[-1] < max(held) / 2


def test_more_sets_than_stay_unpacked_give_the_same_result():
    call = empty()
    run(call, words_of("SADD s *", 3))
    run(call, words_of("SADD t *", 2))
    keys = [b"s"] * 1_100 + [b"t"]
    assert run(call, [b"SINTER", *keys]).items == [b"m0", b"m1"]
    scores = run(call, [b"ZUNION", b"1101", *keys, b"WITHSCORES"]).items
    assert scores == [b"m2", 1100, b"m0", 1101, b"m1", 1101]


def test_the_records_of_many_pushes_do_not_keep_a_chunk_each():
    call = filled(MANY)
    call.keyspace.begin_recording()

    def rotate():
        for _ in range(2_000):
            run(call, [b"RPOPLPUSH", b"l", b"l"])

    assert peak_of(rotate) < 200_000


@pytest.mark.parametrize("count", [40, 300])
@pytest.mark.parametrize(
    "lines",
    [
        ("SADD s *", "SREM s *"),
        ("HSETNX h * 1", "HDEL h *"),
        ("HSETNX e * 1", "HEXPIRE e 9 FIELDS 1 *", "HDEL e *"),
        ("ZADD z -1 *", "ZPOPMIN z"),
    ],
)
def test_a_recording_does_not_keep_members_that_came_and_went(lines, count):
    """A script that added and removed long members held all of them, unseen by `maxmemory`."""
    call = filled(count)
    before = content(call)
    call.keyspace.begin_recording()

    def come_and_go():
        for number in range(50):
            member = b"%d" % number + bytes(100_000)
            for line in lines:
                run(call, [member if word == "*" else word.encode() for word in line.split()])

    assert peak_of(come_and_go) < MIB
    call.keyspace.undo()
    assert content(call) == before


@pytest.mark.parametrize("count", [40, 300])
@pytest.mark.parametrize("key", [b"h", b"e", b"s", b"z"])
def test_a_recording_counts_each_old_member_that_it_keeps_once(key, count):
    value = values(count, 0)[key].copy()
    size, old = value.size, value.get(b"m1")
    value.begin_recording()
    value.pop(b"m1")
    kept = value.kept_bytes
    assert 0.9 * (size - value.size) < kept <= size - value.size
    for member in (b"m1", b"new"):
        value.set(member, old)
        value.pop(member)
    assert value.kept_bytes == kept


@pytest.mark.parametrize(
    ("write", "read"),
    [
        ("RPUSH k *", "LRANGE k 0 -1"),
        ("SADD k *", "SMEMBERS k"),
        pytest.param("HSET k =", "HGETALL k", marks=pytest.mark.soak),
        pytest.param("ZADD k =", "ZRANGE k 0 -1 WITHSCORES", marks=pytest.mark.soak),
    ],
)
def test_a_million_arguments_and_a_million_members_are_below_the_ceiling(write, read):
    server = Server()
    name, key, *words = words_of(write, 1_000_000)
    for start in range(0, len(words), 1_000_000):
        assert not isinstance(server.write(name, key, *words[start:][:1_000_000]), ErrorReply)
    reply = server.read(*read.split())
    assert len(reply.items if isinstance(reply, Shaped) else reply) == len(words)
