"""A script or transaction that reaches a limit leaves no trace, as if it had never run."""

import tracemalloc
from itertools import accumulate

import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st
from tests.kv.comparison import KEYS, call, flat, keys
from tests.kv.like_redis.generated import geo, hashes, hyperloglogs, lists, sets, sorted_sets
from tests.kv.server import Server
from tests.support.soak import new_seeds

from quorate.kv.commands.strings.hyperloglog_format import DENSE_BYTES

pytestmark = pytest.mark.long

UNDONE = """
local at = 1
while ARGV[at] do
  redis.pcall(unpack(ARGV, at + 1, at + ARGV[at]))
  at = at + ARGV[at] + 1
end
redis.call('SADD', 'last', 1)
redis.pcall('SRANDMEMBER', 'last', -10000000000)
"""

one_of = st.sampled_from
numbers = one_of([0, 1, 2, 31, 100, 130, 1050])
ranges = st.builds(lambda first, count: [*range(first, first + 2 * count + 2)], numbers, numbers)
on_keys = st.one_of(
    call(one_of(["DEL", "PERSIST"]), keys),
    call("RENAME", keys, keys),
    call("COPY", keys, keys, "REPLACE"),
    call(one_of(["PEXPIRE", "SET"]), keys, numbers),
    call("MOVE", keys, one_of([0, 1])),
    one_of([("SWAPDB", 0, 1), ("FLUSHALL",), ("FLUSHDB",), ("SELECT", 0), ("SELECT", 1)]),
)
ON_TYPES = {
    "string": st.one_of(
        call(one_of(["APPEND", "INCRBY"]), keys, numbers),
        call(one_of(["SETBIT", "SETRANGE"]), keys, numbers, "1"),
        call("BITFIELD", keys, "INCRBY", "u13", numbers, "999", "SET", "i9", numbers, "-1"),
    ),
    "distinct": hyperloglogs.commands | call("PFADD", keys, numbers),
    "list": st.one_of(
        lists.commands,
        call(one_of(["LPOP", "RPOP"]), keys, numbers),
        call(one_of(["LPUSH", "RPUSH"]), keys, ranges),
        call(one_of(["LSET", "LTRIM", "LREM"]), keys, numbers, numbers),
    ),
    "hash": st.one_of(
        hashes.commands,
        call(one_of(["HSET", "HDEL"]), keys, ranges),
        call("HPEXPIRE", keys, numbers, "FIELDS", ranges.map(lambda some: (len(some), some))),
    ),
    "set": sets.commands | call(one_of(["SADD", "SREM"]), keys, ranges),
    "zset": st.one_of(
        sorted_sets.commands,
        geo.commands,
        call(one_of(["ZADD", "ZREM"]), keys, ranges),
        call("ZPOPMIN", keys, numbers),
    ),
}
ADD = {"list": "RPUSH", "hash": "HSET", "set": "SADD", "zset": "ZADD", "distinct": "PFADD"}


def filling(kind, key, length):
    if kind == "string":
        return "APPEND", key, "1" * length
    if kind == "distinct" and length > 100:
        return "SET", key, b"HYLL".ljust(DENSE_BYTES, b"\0")
    return ADD[kind], key, *(n for n in range(length) for _ in range(1 + (kind in "hash zset")))


def run_undone(server, calls):
    reply = server.write("EVAL", UNDONE, 0, *flat([(len(words), words) for words in calls]))
    assert "undone" in reply.text


def run_aborted(server, calls):
    """A transaction has no effective `SELECT`: each call names its database."""
    calls = [*calls, ("EVAL", "redis.call('DEL', 'a')", 0), ("SADD", "last", 1)]
    databases = [*accumulate(calls, lambda n, w: w[1] if w[0] == "SELECT" else n, initial=0)]
    last = ("SRANDMEMBER", "last", -10_000_000_000)
    assert server.transact(*calls, last, databases=databases).code == "EXECABORT"


def state(server):
    machine = server.machine
    while machine.free():  # the figures count what waits to be freed, which is not replicated
        pass
    return (
        machine.digest(),
        machine.next_deadline_ms,
        machine.figures(is_entry_open=False),
        [server.read("ZRANGE", key, 0, -1) for key in KEYS],
    )


def check_undo(kind, level, run, data):
    commands = one_of([on_keys, ON_TYPES[kind], ON_TYPES[kind]]).flatmap(lambda each: each)
    calls = st.lists(commands, min_size=3, max_size=10)
    server, twin = Server(level), Server(level)

    def on_both(calls, *, after_ms):
        twin.now_ms = server.now_ms = server.now_ms + after_ms
        assert server.transact(*calls) == twin.transact(*calls)

    on_both([("SCRIPT", "LOAD", UNDONE)], after_ms=0)
    lengths = one_of([300, 3, 33, 128, 1100])
    on_both([filling(kind, key, data.draw(lengths)) for key in KEYS], after_ms=0)
    on_both([("HPEXPIRE", "a", 2, "FIELDS", 250, *range(250)), ("PEXPIRE", "b", 50)], after_ms=0)
    on_both(data.draw(st.lists(commands, max_size=3)), after_ms=data.draw(one_of([0, 2])))
    digest = server.machine.digest()
    snapshot = server.machine.snapshot() if data.draw(st.booleans()) else None
    run(server, data.draw(calls))
    twin.enter()
    assert state(server) == state(twin)
    if data.draw(st.booleans()):
        twin = twin.restart()
    on_both(data.draw(calls), after_ms=60)
    assert state(server) == state(twin)
    if snapshot is not None:
        assert server.restored(snapshot).machine.digest() == digest


@pytest.mark.parametrize(("examples", "new_seed"), [(2, None), *new_seeds(1, 30)])
@pytest.mark.parametrize("kind", ON_TYPES)
@pytest.mark.parametrize(("level", "run"), [(6, run_undone), (7, run_undone), (7, run_aborted)])
def test_generated_commands_are_undone(kind, level, run, examples, new_seed):
    @settings(deadline=None, max_examples=examples)
    @given(st.data())
    def check(data):
        check_undo(kind, level, run, data)

    if new_seed is not None:
        check = seed(new_seed)(check)
    check()


@pytest.mark.parametrize("kind", ["string", "list", "hash", "set", "zset"])
def test_large_value_is_not_copied_and_a_snapshot_goes_on_in_it(kind):
    server = Server()
    server.write(*filling(kind, "a", 1_000_000 if kind == "string" else 15_000))
    calls = [
        filling(kind, "a", 2),
        *((name, "a", 7) for name in ("HDEL", "SREM", "ZREM", "LPOP")),
        *(("RENAME", "a", "b"), ("DEL", "b"), ("FLUSHALL",)),
    ]
    run_undone(server, calls)
    digest = server.machine.digest()
    tracemalloc.start()
    run_undone(server, calls)
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert peak < 100_000
    sections = []
    for section in server.machine.snapshot():
        sections.append(section)
        run_undone(server, calls)
        assert not server.machine.free()
    assert server.restored(sections).machine.digest() == digest == server.machine.digest()
