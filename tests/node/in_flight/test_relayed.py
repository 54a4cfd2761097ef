"""`QUORATE.ASK`: a node passes commands on to another member."""

import pytest

from quorate.node.in_flight.relayed import MAX_RELAYED_COMMANDS

SECOND = 1_000_000


def replies(cluster, *commands, wait=0):
    client = cluster.leader.connect()
    for command in commands:
        client.send(*command)
    cluster.run(wait)
    cluster.settle()
    return [str(reply) for reply in client.take_replies()]


@pytest.mark.long
@pytest.mark.parametrize(
    ("command", "refusal"),
    [
        ((9, "QUORATE.STATUS"), "there is no member 9"),
        (("x", "QUORATE.STATUS"), "member is not a whole number"),
        ((2, "GET", "k"), "does not relay 'GET'"),
        ((2, "QUORATE.ASK", 3, "QUORATE.STATUS"), "does not relay 'QUORATE.ASK'"),
        ((2, "QUORATE.STATUS", "x"), "wrong number of arguments for 'quorate.status' command"),
    ],
)
def test_what_is_not_passed_on(cluster, command, refusal):
    (reply,) = replies(cluster, ("QUORATE.ASK", *command))
    assert refusal in reply


def test_questions_are_limited(cluster):
    """Nothing answers here: the servers of this test have no sockets."""
    question = ("QUORATE.ASK", 2, "QUORATE.STATUS")
    *waited, last = replies(cluster, *[question] * (MAX_RELAYED_COMMANDS + 1), wait=4 * SECOND)
    assert len(waited) == MAX_RELAYED_COMMANDS
    assert all("TRYAGAIN" in one and "has not answered in time" in one for one in waited)
    assert f"not now: {MAX_RELAYED_COMMANDS} other commands are being passed on" in last
