import pytest
from tests.kv.comparison import flat
from tests.kv.server import Server

from quorate.protocol.replies import NULL_ARRAY, Shape, Shaped


def filled(size, **settings):
    server = Server(**settings)
    assert server.write("ZADD", "z", *flat([(each, each) for each in range(size)])) == size
    return server


def test_a_leaderboard():
    server = Server()
    assert server.write("ZADD", "z", 1, "a", 2, "b", 3, "c") == 3
    assert server.write("ZADD", "z", "GT", "CH", 0, "a", 4, "b") == 1
    assert server.write("ZINCRBY", "z", 0.5, "a") == 1.5
    assert server.read("ZREVRANK", "z", "b", "WITHSCORE") == [0, 4.0]
    assert server.read("ZRANGE", "z", "(4", "-inf", "BYSCORE", "REV") == [b"c", b"a"]
    assert server.write("ZUNIONSTORE", "z", 2, "z", "z", "WEIGHTS", 1, 2) == 3
    assert server.write("ZPOPMAX", "z", 2) == Shaped(Shape.PAIRS, [b"b", 12.0, b"c", 9.0])
    assert server.write("ZMPOP", 2, "missing", "z", "MIN") == [b"z", [[b"a", 4.5]]]
    assert server.read("EXISTS", "z") == 0


@pytest.mark.parametrize("size", [5, 600])
def test_scans_and_random_members_have_their_scores(size):
    server, cursor, found = filled(size), 0, []
    while cursor != b"0":
        cursor, page = server.read("ZSCAN", "z", cursor, "COUNT", 50)
        found += page
    assert found[::2] == found[1::2]
    assert sorted(map(int, found[::2])) == list(range(size))
    items = server.read("ZRANDMEMBER", "z", 4, "WITHSCORES").items
    assert len(set(items[::2])) == 4
    assert list(map(float, items[::2])) == items[1::2]


@pytest.mark.parametrize(
    "line",
    [
        *("ZADD z 1 1", "ZADD z NX 5 1", "ZADD z 5 1 x 2", "ZADD missing XX 1 1", "ZINCRBY z 0 1"),
        *("ZREM z x", "ZPOPMIN z 0", "ZREMRANGEBYSCORE z 3 2", "ZDIFFSTORE missing 2 z z"),
    ],
)
def test_a_write_without_effect_does_not_disturb_a_watch(line):
    server = filled(40)
    watched = [(0, key, *server.watch(key)[0]) for key in (b"z", b"missing")]
    server.write(*line.split())
    assert server.transact(["ZREM", "z", 1], watched=watched) == [1]
    assert server.transact(["ZREM", "z", 2], watched=watched) == NULL_ARRAY


@pytest.mark.parametrize("size", [20, 100, 1500])
@pytest.mark.parametrize(
    "line",
    [
        *("ZADD z 9 1 9 x", "ZINCRBY z 1 1", "ZREM z 1", "ZPOPMAX z 5", "ZPOPMIN z 2000"),
        *("ZREMRANGEBYRANK z 1 -2", "ZRANGESTORE z z 1 -1", "ZINTERSTORE z 2 z z"),
    ],
)
@pytest.mark.long
def test_a_snapshot_has_the_state_before_a_write_and_goes_on_alike(size, line):
    server = filled(size)
    digest, sections = server.machine.digest(), server.machine.snapshot()
    reply = server.write(*line.split())
    while server.machine.free():
        pass
    restored = server.restored(list(sections))
    assert restored.machine.digest() == digest
    restored.index -= 1
    assert restored.write(*line.split()) == reply
    assert restored.machine.digest() == server.machine.digest()


def test_a_member_that_is_too_long_keeps_the_others_out():
    server = Server(max_value_bytes=10)
    assert "exceeds" in server.write("ZADD", "z", 1, "a", 2, "b" * 11).text
    assert server.read("ZCARD", "z") == 0


@pytest.mark.long
def test_a_pop_with_too_large_a_reply_removes_nothing():
    server = Server()
    server.write("ZADD", "z", 1, b"a" * 33 * 2**20, 2, b"b" * 33 * 2**20)
    assert "reply exceeds" in server.write("ZPOPMIN", "z", 2).text
    assert server.read("ZCARD", "z") == 2


@pytest.mark.long
def test_100_000_members_fit_into_a_command_and_far_more_are_refused():
    server = filled(100_000, level=6)
    assert len(server.read("ZRANGE", "z", 0, -1, "WITHSCORES").items) == 200_000
    for name in ("ZUNIONSTORE", "ZINTERSTORE"):
        assert server.write(name, "result", 2, "z", "z") == 100_000
    for prefix in "ab":
        server.write("ZADD", "z", *flat([(0, f"{prefix}{each}") for each in range(100_000)]))
    digest = server.machine.digest()
    for line in ("ZREMRANGEBYRANK z 1 -1", "ZPOPMIN z 150000", "ZUNIONSTORE result 1 z"):
        assert "too many members" in server.write(*line.split()).text
    assert server.machine.digest() == digest
    assert server.read("ZINTERCARD", 9, *"z" * 9, "LIMIT", 5) == 5
    assert server.write("ZREMRANGEBYRANK", "z", 0, -1) == 300_000
