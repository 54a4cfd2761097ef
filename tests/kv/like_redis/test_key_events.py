"""Generated commands on all types publish the key-space events of an unmodified Redis."""

from contextlib import closing

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.comparison import Comparison, keys
from tests.kv.events.key_events import subscribe, take_messages
from tests.kv.examples import few_examples
from tests.kv.like_redis import test_all_types, test_strings
from tests.kv.like_redis.generated import streams
from tests.kv.redis_server import needs_redis, running_redis

from quorate.kv.data.events.notifier import parse_classes, show_classes

pytestmark = [needs_redis(7, 4), pytest.mark.long]

families = [
    test_all_types.commands,
    test_all_types.commands,
    test_strings.commands,
    streams.commands,
]
commands = st.sampled_from(families).flatmap(lambda family: family)


@pytest.fixture(scope="module")
def connections():
    with running_redis() as connect, closing(connect()) as redis, closing(connect()) as subscriber:
        subscriber.execute("PSUBSCRIBE", "__key*")
        yield redis, subscriber


def their_messages(subscriber):
    received = [subscriber.execute("PING")]
    while received[-1][0] != b"pong":
        received.append(subscriber.receive())
    return [(channel, message) for _, _, channel, message in received[:-1]]


@few_examples
@given(
    classes=st.sampled_from(["AnKE", "AnE", "AnK", "Eg$z", "Klsht"]),
    first=st.dictionaries(keys, test_all_types.beginnings),
    calls=st.lists(commands, min_size=10, max_size=30),
)
def test_same_events(connections, classes, first, calls):
    redis, subscriber = connections
    both = Comparison(redis, 2)
    redis.execute("CONFIG", "SET", "notify-keyspace-events", classes)
    subscribe(both.server, classes)
    their_messages(subscriber)
    for words in [(name, key, *rest) for key, (name, *rest) in first.items()] + calls:
        both.replies(*words)
        assert take_messages(both.server) == their_messages(subscriber), words


@pytest.mark.parametrize("text", ["", "KEA", "Egx", "EKg$lshzxetd", "nzK", "E", "gg"])
def test_setting_is_shown_as_by_redis(connections, text):
    redis, _ = connections
    redis.execute("CONFIG", "SET", "notify-keyspace-events", text)
    _, shown = redis.execute("CONFIG", "GET", "notify-keyspace-events")
    assert show_classes(parse_classes(text.encode())) == shown.decode()
