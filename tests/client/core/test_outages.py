"""When a client warns that no node serves. A first program once waited forever without a word."""

import pytest
from tests.client.core.scripted_clerk import FIXED, SERVERS, ScriptedClerk

from quorate.client.core.clerk.operations import get
from quorate.client.core.outages import OutageWatch, advice_on, describe_failures

SECOND = 1_000_000
REFUSED = "Connection refused"


def fail(watch, at_s, failing=SERVERS, since_s=0, known=SERVERS):
    """Lets these addresses fail; returns the new lines."""
    for address in failing:
        watch.note_failure(address, REFUSED, at_s * SECOND)
    watch.check(known, waiting_since=since_s * SECOND, now=at_s * SECOND)
    return taken(watch)


def taken(watch):
    return [watch.notices.popleft() for _ in range(len(watch.notices))]


def test_one_warning_a_reminder_each_minute_and_one_line_at_the_end():
    watch = OutageWatch()
    assert fail(watch, 1) == []
    assert fail(watch, 2) == [
        (
            "no Quorate node has served for 2 s; still trying (a:1, b:1, c:1: connection refused). "
            "Start the nodes, or correct the addresses"
        )
    ]
    assert [at_s for at_s in range(3, 130) if fail(watch, at_s)] == [62, 122]
    watch.note_served(130 * SECOND)
    watch.note_served(131 * SECOND)
    assert taken(watch) == ["a Quorate node serves again, after 130 s"]


def test_failover_from_a_frozen_node_is_silent():
    watch = OutageWatch()
    assert fail(watch, 0) == []  # failures of an earlier call do not count
    assert fail(watch, 106, ["a:1"], since_s=100) == fail(watch, 109, ["b:1"], since_s=100) == []
    watch.note_served(109 * SECOND)
    assert taken(watch) == []


def test_long_wait_is_reported_before_all_addresses_were_tried():
    watch = OutageWatch()
    assert [at_s for at_s in range(20) if fail(watch, at_s, ["a:1"])] == [10]


def test_cluster_that_comes_and_goes_floods_no_log():
    watch, lines = OutageWatch(), []
    for at_s in range(3, 61, 3):
        lines += fail(watch, at_s)
        watch.note_served(at_s * SECOND)
    assert len([line for line in lines if "still trying" in line]) == 5


def test_default_port_of_redis_is_reported_at_once():
    address = ["localhost:6379"]
    (line,) = fail(OutageWatch(), 0, address, known=address)
    assert line.endswith("as in quorate.Redis(port=7001)")
    watch = OutageWatch()
    watch.note_served(SECOND)  # a node does run there
    assert fail(watch, 2, address, known=address) == []


@pytest.mark.parametrize(
    ("failure", "cause", "advice"),
    [
        (REFUSED, "connection refused", "`quorate up`"),
        ("Error 111 connecting to a:1. Connect call failed", "connection refused", "`quorate up`"),
        ("Error -2 connecting to a:1. Name or service not known.", "no such host", "names"),
        ("the name a cannot be looked up: no answer in time", "no such host", "names"),
        ("Timeout reading from socket", "no answer", "firewall"),
        (TimeoutError(), "no answer", "firewall"),
        ("Connection closed by server.", "it closes the connection", "--client"),
        ("Protocol error: b'H' does not begin a reply", "it is not a Quorate node", "for clients"),
        ("UNAVAILABLE the read could not be confirmed in time", "no majority", "quorate explain"),
        ("DENIED \x1b[2J", "DENIED ?[2J", ""),
    ],
)
def test_causes(failure, cause, advice):
    failures = {"127.0.0.1:7001": str(failure)}
    assert describe_failures(failures).startswith(f"127.0.0.1:7001: {cause}")
    assert advice in advice_on(failures)


def test_trial_is_not_advised_to_the_operator_of_another_cluster():
    assert "quorate up" not in advice_on({"127.0.0.1:7101": REFUSED})
    assert "quorate up" not in advice_on({"127.0.0.1:7001": REFUSED}, has_served=True)


def test_clerk_warns_while_it_keeps_trying():
    clerk = ScriptedClerk()
    clerk.wait(100)  # idle time does not count
    clerk.call(get("k"))
    while not clerk.outages.notices:
        clerk.lost()
        clerk.wait()
    assert 102 * SECOND <= clerk.now < 103 * SECOND + FIXED.backoff_max_us
    assert "(a:1, b:1, c:1: " in taken(clerk.outages)[0]
    clerk.connected()
    assert clerk.reply(None) == ["> GET k"]
    assert not clerk.outages.notices
    clerk.reply(b"v")
    assert taken(clerk.outages)[0].startswith("a Quorate node serves again")


def test_advice_on_the_port_can_show_an_option_instead_of_python():
    address = ["localhost:6379"]
    (line,) = fail(OutageWatch(port_example="--servers"), 0, address, known=address)
    assert line.endswith("as in --servers")
