"""After an outage, `SET NX PX` used to answer `OK` for a key that the next client could set too."""

import pytest
from tests.client.core.scripted_clerk import OK, clerk_with_session
from tests.client.pipelines.memory_driver import Driver, started
from tests.node.memory_cluster import SECOND, encode

from quorate.client.core.clerk.operations import compare_and_set
from quorate.client.core.engine.route import KnownCluster
from quorate.client.core.pipelines.replies import FastParser, RawParser, value_of
from quorate.protocol.late_replies import LATE, PROMPT_US, is_late


@pytest.mark.parametrize(
    ("options", "if_nil", "otherwise"),
    [
        ("NX PX 1000", False, True),
        ("ex 1 xx", False, True),
        ("IFEQ PX PX 5", False, True),
        ("NX GET EX 1", True, False),
        ("IFNE a GET EX 1", True, True),
        ("NX PX 1001", False, False),
        ("NX", False, False),
        ("EX 1", False, False),
        ("NX PXAT 5000", False, True),
        ("NX EXAT 6", False, False),
        ("EXAT 1", False, False),
        ("XX KEEPTTL", False, False),
    ],
)
def test_which_replies_are_late_after_a_second(options, if_nil, otherwise):
    call = f"set k NX {options}".encode().split()
    late = [is_late(call, SECOND, date_ms=5000, is_nil=each) for each in (True, False)]
    assert late == [if_nil, otherwise]


CALLS = {
    "set a 1 nx px 1": True,
    "SET b 1 NX PXAT 1": True,
    "MSETEX 1 c 1 NX PX 1": True,
    "HSETEX d FIELDS 1 EX x FNX PX 1": True,
    "SET e 1 NX EXAT 99999999999": False,
    "MSETEX 1 NX EX PX 1": False,
    "MSETEX 1 missing 1 XX PX 1": False,
    "HSETEX f PX 1 FIELDS 1 NX PX": False,
    "SET SET 1": False,
    "SET g 1 NX PX": False,
    "SET g 1 NX PX soon": False,
}
"""Whether each call's reply is late after a second."""


def test_node_knows_each_conditional_command():
    cluster = started()
    client = cluster.followers[0].connect()
    client.send("DEL", "a")
    cluster.settle()
    client.take()
    client.send_raw(b"".join(encode(*call.split()) for call in CALLS))
    cluster.step()
    cluster.step(2 * PROMPT_US)
    for _ in range(30):
        cluster.step()
    assert [str(each) == str(LATE) for each in client.take_replies()] == list(CALLS.values())


def test_link_knows_each_conditional_command():
    cluster = started()
    driver = Driver(cluster, known=KnownCluster(("client:1",), read_date_ms=lambda: 10**13))
    driver.lose_reply(lambda: cluster.run(SECOND))
    replies = driver.call(*[call.replace("PXAT 1", f"PXAT {10**13}") for call in CALLS])
    assert [each == LATE for each in replies] == list(CALLS.values())


@pytest.mark.long
@pytest.mark.parametrize("is_leader", [True, False])
@pytest.mark.parametrize("delay_us", [PROMPT_US // 2, 2 * PROMPT_US])
def test_node_replaces_only_the_late_reply(is_leader, delay_us):
    cluster = started()
    client = (cluster.leader if is_leader else cluster.followers[0]).connect()
    client.send("SET", "taken", 1)
    cluster.settle()
    client.take()
    calls = ["SET a 1 NX PX 1", "SET b 1 PX 1", "SET taken 1 NX PX 1", "SET c 1 NX EX 9"]
    client.send_raw(b"".join(encode(*call.split()) for call in calls))
    cluster.step()
    cluster.step(delay_us)
    for _ in range(10):  # `settle` would not fire the timer of the expired keys
        cluster.step()
    first, *others = client.take_replies()
    assert str(first) == str(LATE if delay_us > PROMPT_US else b"OK")
    assert others == [b"OK", None, b"OK"]


@pytest.mark.parametrize("parser", [FastParser, RawParser])
def test_link_replaces_a_stored_reply(parser):
    cluster = started()
    driver = Driver(cluster)
    driver.new_parser = parser
    driver.lose_reply(lambda: cluster.run(2 * SECOND))
    replies = driver.call("SET a 1 NX EX 1", "SET b 1 EX 1", "SET c 1 NX EX 9", "INCR n")
    assert [value_of(each) for each in replies] == [LATE, b"OK", b"OK", 1]


def test_clerk_counts_from_the_attempt_that_was_lost():
    clerk = clerk_with_session()
    clerk.call(compare_and_set("k", None, "v", ttl=0.2))
    clerk.wait(0.3)
    clerk.lost()
    clerk.reconnect()
    (outcome,) = clerk.reply(OK)
    assert "OutcomeUnknownError" in outcome
