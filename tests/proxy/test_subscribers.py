"""A subscriber keeps its connection, and gets every message once, when its node fails."""

import msgspec
import pytest
from tests.proxy.rig import Rig

from quorate.node.limits import NodeLimits
from quorate.proxy.core.links.shared import MAX_MOVES
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.settings import HEALTHY
from quorate.wire.resp_client import encode_command


def forgetful_rig():
    """Its only node keeps fewer than ten messages."""
    node = msgspec.structs.replace(HEALTHY.node, limits=NodeLimits(kept_message_bytes=1_000))
    return Rig(cluster=SimulatedCluster(1, settings=msgspec.structs.replace(HEALTHY, node=node)))


def publish_unseen(rig, channel, count):
    """Restarts the only node, and publishes before the proxy can reach it again."""
    rig.unreachable = {*rig.cluster.addresses}
    rig.crash()
    rig.restart()
    for number in range(count):
        rig.cluster.call(rig.leader, "PUBLISH", channel, number)
    rig.unreachable = set()


@pytest.mark.long
@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize(
    "fail", [lambda node: node.kill(power=False), lambda node: node.pause(5_000_000)]
)
def test_messages_arrive_once_and_in_order(protocol, fail):
    rig = Rig(3)
    subscriber, publisher = rig.connect(), rig.connect()
    publisher.call("GET k")
    subscriber.call(f"HELLO {protocol}; SUBSCRIBE a; PSUBSCRIBE b*; SSUBSCRIBE c")
    for number in range(6):
        if number == 3:
            fail(rig.leader)
        publisher.call(f"PUBLISH a {number}; PUBLISH b {number}; SPUBLISH c {number}")
    assert [int(each[-1]) for each in subscriber.replies(18)] == sorted([*range(6)] * 3)
    rig.run(6)
    assert (subscriber.take(), subscriber.is_closed) == (b"", False)


@pytest.mark.long
@pytest.mark.parametrize(("protocol", "pong"), [(2, [b"pong", b"x"]), (3, b"x")])
def test_health_checks_and_changes_survive_an_outage(protocol, pong):
    rig = Rig()
    client = rig.connect()
    client.call(f"HELLO {protocol}; SUBSCRIBE a")
    rig.crash()
    assert client.call("PING x") == [pong]
    assert client.waited_s < 1.1
    client.begin("SUBSCRIBE b; UNSUBSCRIBE a")
    rig.run(10)
    publish_unseen(rig, "a", 1)
    expected = [[b"message", b"a", b"0"], [b"subscribe", b"b", 2], [b"unsubscribe", b"a", 1]]
    assert client.replies(3) == expected


@pytest.mark.long
def test_gap_does_not_close_a_celery_worker():
    rig = forgetful_rig()
    worker = rig.connect()
    worker.call('BRPOP q "q\\x06\\x163" 0.01; PSUBSCRIBE /0.celery.pidbox')
    publish_unseen(rig, "/0.celery.pidbox", 10)
    rig.run(3)
    rig.connect().call("PUBLISH /0.celery.pidbox later")
    assert [each[-1] for each in worker.replies(1)] == [b"later"]


@pytest.mark.long
def test_partly_confirmed_command_is_completed():
    rig, names = Rig(), [b"%d" % number for number in range(5_000)]
    client = rig.connect()
    client.write(encode_command(b"SUBSCRIBE", *names))
    rig.until(client.unsent_bytes, 0.000_01)
    first = client.replies(1)
    assert len(first) < len(names)
    publish_unseen(rig, "0", 1)
    replies = first + client.replies(len(names) + 1 - len(first))
    replies.remove([b"message", b"0", b"0"])
    assert replies == [[b"subscribe", name, int(name) + 1] for name in names]


@pytest.mark.long
def test_subscribers_take_turns_in_moving():
    rig = Rig()
    clients = [rig.connect() for _ in range(2 * MAX_MOVES)]
    for client in clients:
        client.call("SUBSCRIBE c")
    dialed = rig.dialed
    rig.crash()
    rig.run(0.012)  # each link waits 5 to 10 ms before its first attempt, and longer afterwards
    assert rig.dialed - dialed == MAX_MOVES
    publish_unseen(rig, "c", 1)
    assert all(client.replies(1) == [[b"message", b"c", b"0"]] for client in clients)


def test_client_cannot_follow_positions_through_the_proxy():
    """A position from another connection to a node would hide missed messages."""
    replies = Rig().connect().call("HELLO 3; QUORATE.FOLLOW; SUBSCRIBE c; QUORATE.POSITION")
    assert replies[1:] == ["ERR", [b"subscribe", b"c", 1], "ERR"]
