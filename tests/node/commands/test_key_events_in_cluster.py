"""`notify-keyspace-events` is set through one node, and holds for the subscribers of all."""

import pytest
from tests.node.features.tracking.caller import Caller
from tests.node.memory_cluster import SECOND


def test_session_expires_as_spring_session_expects(cluster):
    program, subscriber = (Caller(cluster, server) for server in cluster.followers)
    assert program.send("CONFIG SET notify-keyspace-events Egx") == [b"OK"]
    assert subscriber.send("CONFIG GET notify-keyspace-events")[0][1] == b"gxE"
    subscriber.send("PSUBSCRIBE __keyevent@0__:*")
    program.send("SET session 1 PX 500")
    cluster.run(SECOND)
    assert [message[2:] for message in subscriber.send()] == [
        [b"__keyevent@0__:expire", b"session"],
        [b"__keyevent@0__:expired", b"session"],
    ]


@pytest.mark.long
def test_subscriber_is_closed_when_events_are_dropped(cluster):
    program, subscriber = (Caller(cluster, server) for server in cluster.followers)
    program.send("CONFIG SET notify-keyspace-events K$ max-work-ms 10")
    subscriber.send(("PSUBSCRIBE", *[f"*{number}*x" for number in range(100)]))
    assert program.send(("MSET", *range(2_000))) == [b"OK"]
    assert subscriber.is_closed
