import random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.comparison import Comparison, flat, protocols
from tests.kv.examples import few_examples
from tests.kv.like_redis.generated.geo import additions, commands
from tests.kv.redis_server import needs_redis
from tests.kv.server import Server

from quorate.kv.catalogue import COMMANDS
from quorate.kv.commands.geo.geohash import MAX_LATITUDE
from quorate.kv.definitions.access import READ, WRITE
from quorate.protocol.replies import NULL_ARRAY, DoubleText, ErrorReply
from quorate.wire.announcement import LEVELS

NEAR_SICILY = ("FROMLONLAT", 15, 37, "BYRADIUS", 200, "km")
DETAILS = ("WITHDIST", "WITHHASH", "WITHCOORD")


@pytest.fixture
def server(request):
    server = Server(getattr(request, "param", LEVELS.highest))
    server.write("GEOADD", "a", 13.361389, 38.115556, "Palermo", 15.087269, 37.502669, "Catania")
    return server


def test_examples_from_the_manual_of_redis(server):
    assert server.read("ZSCORE", "a", "Palermo") == 3479099956230698
    assert server.read("GEODIST", "a", "Palermo", "Catania") == b"166274.1516"
    assert server.read("GEOHASH", "a", "Palermo", "Rome") == [b"sqc8b49rny0", None]
    position = [DoubleText(b"13.36138933897018433"), DoubleText(b"38.11555639549629859")]
    assert server.read("GEOPOS", "a", "Palermo", "Rome") == [position, NULL_ARRAY]
    found = server.read("GEOSEARCH", "a", *NEAR_SICILY, "ASC", "WITHDIST")
    assert found == [[b"Catania", b"56.4413"], [b"Palermo", b"190.4424"]]


def test_distances_may_replace_their_source(server):
    server.write("EXPIRE", "a", 100)
    assert server.write("GEOSEARCHSTORE", "a", "a", *NEAR_SICILY, "STOREDIST") == 2
    scores = server.read("ZMSCORE", "a", "Catania", "Palermo")
    assert scores == [56.4412578701582, 190.44242984775784]
    assert server.read("TTL", "a") == -1


@pytest.mark.long
@pytest.mark.parametrize("server", [6], indirect=True)
def test_search_pays_only_for_members_near_its_area(server):
    server.write("GEOADD", "a", *flat([(17.5 + n / 10_000, 39, n) for n in range(5000)]))
    replies = server.transact(*[["GEOSEARCH", "a", *NEAR_SICILY]] * 100)
    assert replies == [[b"Palermo", b"Catania"]] * 100
    everywhere = ["GEORADIUS", "a", 0, 0, "inf", "m", "COUNT", 1]
    assert not isinstance(server.transact(*[[*everywhere, "ANY"]] * 100)[-1], ErrorReply)
    assert "too many" in server.transact(*[everywhere] * 25, [*everywhere, "STORE", "b"])[-1].text
    assert server.read("EXISTS", "b") == 0


@pytest.mark.parametrize(
    ("text", "written"),
    [
        (b"GEORADIUS a 1 2 3 m STORE", []),
        (b"GEORADIUS a 1 2 3 m store b STOREDIST c STORE d", [b"b", b"c", b"d"]),
        (b"GEORADIUSBYMEMBER a STORE 3 STORE STORE STORE ASC", [b"STORE"]),
        (b"GEOSEARCHSTORE b a FROMMEMBER x BYRADIUS 1 m STOREDIST ASC", [b"b"]),
    ],
)
def test_each_destination_needs_the_right_to_write(text, written):
    words = text.split()
    used = COMMANDS[words[0]].used_keys(words)
    assert set(used) == {(b"a", READ), *[(key, WRITE) for key in written]}


@pytest.mark.long
@needs_redis(7, 2)
class TestLikeRedis:
    @few_examples
    @given(protocol=protocols, first=additions, calls=st.lists(commands, min_size=4, max_size=12))
    def test_generated_commands(self, redis, protocol, first, calls):
        both = Comparison(redis, protocol)
        for words in (["SET", "c", "string"], first, *calls):
            both.check(*words)
        both.check_data()

    @few_examples
    @given(
        longitude=st.floats(-180, 180) | st.sampled_from([-180, 180]),
        latitude=st.floats(-85, 85) | st.sampled_from([-MAX_LATITUDE, 70, MAX_LATITUDE]),
        seed=st.integers(),
    )
    def test_searches_of_any_size_anywhere(self, redis, longitude, latitude, seed):
        both, draw = Comparison(redis, 3), random.Random(seed).uniform
        degrees = 10 ** draw(-5, 2.6)

        def near():
            east, north = longitude + draw(-degrees, degrees), latitude + draw(-degrees, degrees)
            return (east + 180) % 360 - 180, max(-MAX_LATITUDE, min(north, MAX_LATITUDE))

        both.check(
            "GEOADD", "a", longitude, latitude, "x", *flat([(near(), n) for n in range(150)])
        )
        for centre in (["FROMLONLAT", longitude, latitude], ["FROMMEMBER", 0]):
            one, other = draw(0, 120 * degrees), draw(0, 240 * degrees)
            both.check("GEOSEARCH", "a", *centre, "BYRADIUS", 1000 * one, "m", *DETAILS)
            both.check("GEOSEARCH", "a", *centre, "BYBOX", one, other, "km")
        both.check("GEORADIUSBYMEMBER", "a", 0, one, "km", "STOREDIST", "b")
        ours, theirs = (
            {member: float(score) for _, (member, (_, score)) in pairs}
            for _, pairs in both.replies("ZRANGE", "b", 0, -1, "WITHSCORES")
        )
        assert ours == pytest.approx(theirs, rel=1e-12)

    @given(score=st.floats(0, 2.0**63) | st.integers(0, 2**54), length=st.floats(min_value=0))
    def test_any_score_and_length(self, redis, score, length):
        both = Comparison(redis, 2)
        both.check("ZADD", "a", score, "x", 2**50, "y")
        both.check("GEOPOS", "a", "x")
        both.check("GEOHASH", "a", "x")
        both.check("GEODIST", "a", "x", "y")
        both.check("GEORADIUSBYMEMBER", "a", "x", length, "mi", *DETAILS)
        both.check("GEOSEARCH", "a", "FROMMEMBER", "x", "BYBOX", length, 1, "ft")


@pytest.mark.parametrize("score", ["-inf", "-1e300", "-1", "-0.5", "1e19", "1e300", "inf"])
def test_scores_that_are_no_positions_lie_on_the_map(server, score):
    server.write("ZADD", "a", score, "x")
    assert 0 < float(server.read("GEODIST", "a", "x", "Palermo", "km")) < 20_021
