"""How a Clerk chooses its node, and when it leaves one."""

import pytest
from tests.client.core.scripted_clerk import (
    FIXED,
    OK,
    SERVERS,
    ScriptedClerk,
    clerk_with_session,
    connected_clerk,
)

from quorate.client.core.clerk.operations import append, get, put
from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.route import KnownCluster, Route
from quorate.client.core.engine.server_choice import MAX_RESUMPTIONS
from quorate.client.core.errors import TooManyCallsError
from quorate.client.core.settings import ClerkSettings
from quorate.protocol.replies import ErrorReply

# --------------------------------------------------------------------- finding the leader


def test_no_call_no_connection():
    clerk = ScriptedClerk()
    assert clerk.drain() == []
    assert clerk.core.deadline() is None


def test_quick_leader_serves():
    """Any other server would have to forward large values to it, perhaps over a slow line."""
    clerk = ScriptedClerk()
    assert clerk.call(get("k")) == ["connect a:1"]
    assert clerk.connected() == ["> QUORATE.LEADER"]
    assert clerk.reply(b"c:1") == ["connect c:1"]
    assert clerk.connected() == ["> QUORATE.LEADER"]
    assert clerk.reply(b"c:1") == ["disconnect", "> GET k"]
    assert clerk.servers[clerk.connection] == "c:1"


def test_late_leader_takes_over():
    clerk = ScriptedClerk()
    assert clerk.call(get("k")) == ["connect a:1"]
    assert clerk.connected() == ["> QUORATE.LEADER"]
    assert clerk.reply(b"c:1") == ["connect c:1"]
    assert clerk.wait() == ["> GET k"]
    assert clerk.now == ClerkSettings().leader_delay_us
    assert clerk.reply(b"v") == ["1 = b'v'"]
    assert clerk.connected("c:1") == ["> QUORATE.LEADER"]
    assert clerk.call(get("l")) == ["> GET l"]
    assert clerk.servers[clerk.connection] == "a:1"
    assert clerk.reply(b"c:1", connection="c:1") == []
    assert clerk.call(get("m")) == ["> GET m"]
    assert clerk.servers[clerk.connection] == "c:1"
    assert clerk.reply(b"v", connection="a:1") == ["disconnect", "2 = b'v'"]
    assert clerk.reply(b"v") == ["3 = b'v'"]


@pytest.mark.parametrize(("handshake_s", "wait_us"), [(0.2, 400_000), (1.5, 500_000)])
def test_leader_gets_more_time_if_handshakes_are_slow(handshake_s, wait_us):
    clerk = ScriptedClerk(servers=("a:1",))
    clerk.call(get("k"))
    clerk.connected()
    clerk.wait(handshake_s)
    assert clerk.reply(b"c:1") == ["connect c:1"]
    named_at = clerk.now
    assert clerk.wait() == ["> GET k"]
    assert clerk.now - named_at == wait_us


def test_second_follower_does_not_end_the_wait_for_the_leader():
    clerk = ScriptedClerk()
    clerk.call(get("k"))
    assert clerk.wait() == ["connect b:1"]
    clerk.connected("a:1")
    assert clerk.reply(b"c:1", connection="a:1") == ["connect c:1"]
    clerk.connected("b:1")
    assert clerk.reply(b"c:1", connection="b:1") == ["disconnect"]


def test_leader_may_be_a_new_address():
    clerk = ScriptedClerk(servers=("a:1",))
    clerk.call(get("k"))
    clerk.connected()
    assert clerk.reply(b"elsewhere:9") == ["connect elsewhere:9"]


@pytest.mark.parametrize(
    "answer", [None, b"", b"not an address", b"\xff", 5, ErrorReply("ERR", "unknown command")]
)
def test_leader_is_not_known(answer):
    clerk = ScriptedClerk()
    clerk.call(get("k"))
    clerk.connected()
    assert clerk.reply(answer) == ["> GET k"]


@pytest.mark.parametrize("ends", ["refused", "silent", "silent when greeted"])
def test_unreachable_leader_is_tried_once(ends):
    """It may have the address of a container on a private network."""
    clerk = ScriptedClerk()
    clerk.call(get("k"))
    clerk.connected()
    assert clerk.reply(b"inside:1") == ["connect inside:1"]
    if ends == "refused":
        assert clerk.lost("inside:1") == ["disconnect", "> GET k"]
        assert clerk.reply(b"v") == ["1 = b'v'"]
    else:
        assert clerk.wait() == ["> GET k"]
        assert clerk.reply(b"v") == ["1 = b'v'"]
        if ends == "silent when greeted":
            clerk.connected("inside:1")
        assert clerk.wait() == ["disconnect"]
        assert clerk.now >= 2_000_000
    clerk.wait(6)
    assert clerk.call(get("l")) == ["> GET l", "> QUORATE.LEADER"]
    assert clerk.reply(b"v", b"inside:1") == ["2 = b'v'"]
    clerk.wait(6)
    assert clerk.call(get("m")) == ["> GET m", "> QUORATE.LEADER"]
    assert clerk.reply(b"v", b"inside:2") == ["connect inside:2", "3 = b'v'"]


def test_silent_leader_blocks_no_server():
    clerk = ScriptedClerk()
    clerk.call(get("k"))
    clerk.connected()
    assert clerk.reply(b"c:1") == ["connect c:1"]
    assert clerk.lost("a:1") == ["disconnect"]
    assert clerk.wait() == ["connect b:1"]
    clerk.connected()
    clerk.reply(b"c:1")
    assert clerk.lost("b:1") == ["disconnect", "connect a:1"]


def test_unreachable_leader_named_twice():
    clerk = ScriptedClerk()
    clerk.call(get("k"))
    clerk.connected()
    assert clerk.reply(b"inside:1") == ["connect inside:1"]
    assert clerk.lost("a:1") == ["disconnect"]
    assert clerk.wait() == ["connect b:1"]
    clerk.connected()
    assert clerk.reply(b"inside:1") == []
    assert clerk.lost("inside:1") == ["disconnect", "> GET k"]
    assert clerk.lost("b:1") == ["disconnect"]
    assert clerk.wait() == ["connect c:1"]


def test_servers_that_name_each_other():
    clerk = ScriptedClerk(servers=("a:1", "b:1"))
    clerk.call(get("k"))
    clerk.connected()
    assert clerk.reply(b"b:1") == ["connect b:1"]
    clerk.connected("b:1")
    assert clerk.reply(b"a:1", connection="b:1") == ["disconnect", "> GET k"]
    assert clerk.reply(b"v") == ["1 = b'v'"]


def test_refusal_names_the_leader():
    clerk = connected_clerk()
    assert clerk.call(get("k")) == ["> GET k"]
    assert clerk.refuse("NOTLEADER c:1") == ["disconnect", "connect c:1"]
    assert clerk.connected() == ["> QUORATE.LEADER"]
    assert clerk.reply(b"c:1") == ["> GET k"]


def test_former_leader_names_successor():
    clerk = connected_clerk()
    clerk.call(get("k"))
    assert clerk.refuse("NOTLEADER b:1") == ["disconnect", "connect b:1"]
    clerk.connected()
    assert clerk.reply(b"c:1") == ["connect c:1"]
    clerk.connected()
    assert clerk.reply(b"c:1") == ["disconnect", "> GET k"]


def test_mutual_refusals_are_slowed_down():
    clerk = connected_clerk()
    clerk.call(get("k"))
    assert clerk.refuse("NOTLEADER b:1") == ["disconnect", "connect b:1"]
    clerk.connected()
    assert clerk.reply(b"b:1") == ["> GET k"]
    assert clerk.refuse("NOTLEADER a:1") == ["disconnect"]
    assert clerk.wait() == ["connect a:1"]


def test_leader_is_asked_for_again():
    clerk = connected_clerk()
    clerk.wait(6)
    assert clerk.call(get("k")) == ["> GET k", "> QUORATE.LEADER"]
    assert clerk.call(get("l")) == ["> GET l"]
    assert clerk.reply(b"v", b"b:1") == ["connect b:1", "2 = b'v'"]
    assert clerk.connected("b:1") == ["> QUORATE.LEADER"]
    assert clerk.reply(b"b:1") == []
    assert clerk.call(get("m")) == ["> GET m"]  # before the reply to GET l
    assert clerk.reply(b"w", connection="a:1") == ["disconnect", "3 = b'w'"]


def test_lost_requests_move_to_leader():
    clerk = clerk_with_session()
    clerk.wait(6)
    assert clerk.call(put("k", "w")) == ["> ONCE 7 2 1 SET k w", "> QUORATE.LEADER"]
    assert clerk.call(get("l")) == ["> GET l"]
    clerk.core.received(clerk.connection, OK, clerk.now)
    clerk.core.received(clerk.connection, b"b:1", clerk.now)
    assert clerk.drain() == ["connect b:1", "3 = None"]
    clerk.connected("b:1")
    assert clerk.reply(b"b:1") == []
    assert clerk.lost("a:1") == ["disconnect", "> GET l"]
    assert clerk.servers[clerk.connection] == "b:1"


def test_retries_back_off():
    clerk = ScriptedClerk()
    clerk.call(get("k"))
    waits = []
    servers = []
    for _ in range(12):
        assert clerk.lost() == ["disconnect"]
        before = clerk.now
        servers += clerk.wait()
        waits.append(clerk.now - before)
    assert servers == ["connect b:1", "connect c:1", "connect a:1"] * 4
    assert 5_000 <= waits[0] <= 10_000
    assert 80_000 <= waits[4] <= 160_000
    assert all(250_000 <= wait <= 500_000 for wait in waits[7:])


# --------------------------------------------------------------------- timeouts of a connection


def test_next_server_is_tried_in_parallel():
    clerk = ScriptedClerk()
    assert clerk.call(get("k")) == ["connect a:1"]
    assert clerk.wait() == ["connect b:1"]
    assert clerk.now == 250_000
    assert clerk.connected("b:1") == ["> QUORATE.LEADER"]
    assert clerk.reply(None) == ["disconnect", "> GET k"]
    clerk.lost("b:1")
    assert clerk.wait() == ["connect c:1"], "a:1 comes last now"


def test_progress_of_a_handshake_postpones_the_next_attempt():
    clerk = ScriptedClerk()
    assert clerk.call(get("k")) == ["connect a:1"]
    assert clerk.connected() == ["> QUORATE.LEADER"]
    assert clerk.wait(0.2) == []
    clerk.progress()
    assert clerk.wait() == ["connect b:1"]
    assert clerk.now == 450_000


def test_own_delay_postpones_the_next_attempt_and_the_timeout():
    clerk = ScriptedClerk()
    assert clerk.call(get("k")) == ["connect a:1"]
    clerk.core.delayed(3_000_000)
    assert clerk.wait() == ["connect b:1"]
    assert clerk.now == 3_250_000


def test_own_delay_of_a_probe_postpones_the_hedged_connection():
    clerk = ScriptedClerk(Route(KnownCluster(SERVERS), ClusterPin(), FIXED))
    assert clerk.call(get("k")) == ["connect a:1"]
    assert clerk.connected() == ["> QUORATE.LEADER"]
    assert clerk.reply(b"a:1") == ["> GET k"]
    assert not clerk.core.is_connecting
    assert clerk.wait() == ["connect a:1"]
    assert clerk.core.is_connecting
    clerk.core.delayed(500_000)
    assert clerk.wait() == ["connect b:1"]
    assert clerk.now == 300_000 + 500_000 + 100_000


@pytest.mark.parametrize("is_connected", [False, True])
def test_connecting_times_out(*, is_connected):
    clerk = ScriptedClerk(servers=("a:1",))
    clerk.call(get("k"))
    if is_connected:
        assert clerk.connected() == ["> QUORATE.LEADER"]
    assert clerk.wait() == ["disconnect"]
    assert clerk.now == 2_000_000
    assert clerk.wait() == ["connect a:1"]


def time_out(clerk, server="a:1"):
    """Waits until the Clerk leaves a server that does not say whether it is busy either."""
    assert clerk.wait() == [f"connect {server}"]
    assert clerk.wait() == ["disconnect", "disconnect"]


def test_silent_server_is_replaced():
    clerk = connected_clerk()
    clerk.wait(60)  # silence is no failure while no reply is due
    clerk.call(get("k"))
    clerk.reply(b"v")
    clerk.call(get("k"))
    called_at = clerk.now
    time_out(clerk)
    assert clerk.now == called_at + 5_000_000
    assert clerk.reconnect() == ["> GET k"]


def test_slow_replies_prevent_timeout():
    clerk = connected_clerk()
    for key in "lmn":
        clerk.call(get(key))
    for ticket in (2, 3, 4):
        assert clerk.wait(3.9) == []
        assert clerk.reply(b"v") == [f"{ticket} = b'v'"]


def test_moving_bytes_prevent_timeout():
    """A value of 1 MB takes 8.5 s over 1 Mbit/s."""
    clerk = clerk_with_session()
    assert clerk.call(put("k", "large")) == ["> ONCE 7 2 1 SET k large"]
    for _ in range(20):
        clerk.progress()
        assert clerk.wait(3.9) == []
    assert clerk.reply(OK) == ["3 = None"]


def test_idle_connection_times_out_soon():
    """A firewall forgets idle connections, and drops later packets without a word."""
    clerk = connected_clerk()
    clerk.wait(60)
    clerk.call(get("k"))
    called_at = clerk.now
    assert clerk.wait() == ["disconnect"]
    assert clerk.now == called_at + 1_000_000


def test_idle_connection_recovers():
    clerk = connected_clerk()
    clerk.wait(60)
    clerk.call(get("k"))
    clerk.progress()  # the request has arrived
    moved_at = clerk.now
    time_out(clerk)
    assert clerk.now == moved_at + 5_000_000


def test_timeout_counts_from_last_bytes():
    clerk = connected_clerk()
    clerk.call(get("k"))
    clerk.wait(3)
    clerk.progress()
    moved_at = clerk.now
    time_out(clerk)
    assert clerk.now == moved_at + 5_000_000


def test_progress_is_checked_each_second():
    clerk = connected_clerk()
    clerk.call(get("k"))
    for _ in range(3):
        deadline = clerk.core.deadline()
        assert deadline == clerk.now + 1_000_000
        assert clerk.wait(1) == []


def test_late_events_are_ignored():
    clerk = connected_clerk()
    old = clerk.connection
    clerk.call(get("k"))
    clerk.lost()
    assert clerk.reconnect() == ["> GET k"]
    assert clerk.reply(b"late", connection=old) == []
    assert clerk.lost(connection=old) == []
    assert clerk.connected(connection=old) == []
    assert clerk.reply(b"v") == ["2 = b'v'"]


def test_idle_loss_reconnects_at_next_call():
    clerk = connected_clerk()
    assert clerk.lost() == ["disconnect"]
    assert clerk.core.deadline() is None
    clerk.wait(1)
    assert clerk.call(get("k")) == ["connect b:1"]


@pytest.mark.parametrize("reply", [5, [b"v"]])
def test_unexpected_reply_is_no_answer(reply):
    clerk = connected_clerk()
    clerk.call(get("k"))
    assert clerk.reply(reply) == ["disconnect"]
    assert clerk.reconnect() == ["> GET k"]


def test_reply_without_request():
    assert connected_clerk().reply(b"v") == ["disconnect"]


# --------------------------------------------------------------------- limits


def test_full_window_delays_writes():
    clerk = clerk_with_session(ClerkSettings(window=2, learns_servers=False))
    assert clerk.call(put("a", "1")) == ["> ONCE 7 2 1 SET a 1"]
    assert clerk.call(put("b", "2")) == ["> ONCE 7 3 1 SET b 2"]
    assert clerk.call(put("c", "3")) == []
    assert clerk.call(get("k")) == ["> GET k"]  # reads have no window
    assert clerk.reply(OK) == ["> ONCE 7 4 2 SET c 3", "3 = None"]


def test_max_in_flight():
    clerk = connected_clerk(ClerkSettings(max_in_flight=2, learns_servers=False))
    assert clerk.call(get("a")) == ["> GET a"]
    assert clerk.call(get("b")) == ["> GET b"]
    assert clerk.call(get("c")) == []
    assert clerk.reply(b"v") == ["> GET c", "2 = b'v'"]


def test_too_many_calls_are_refused():
    clerk = connected_clerk(ClerkSettings(max_calls=2, learns_servers=False))
    clerk.call(get("a"))
    clerk.call(get("b"))
    with pytest.raises(TooManyCallsError):
        clerk.call(get("c"))
    clerk.reply(b"v")
    assert clerk.call(get("c")) == ["> GET c"]


def test_leader_that_answers_only_greetings():
    """A tunnel on the way there may drop all packets but small ones."""
    clerk = ScriptedClerk()
    clerk.call(put("k", "large"))
    clerk.connected()
    assert clerk.reply(b"c:1") == ["connect c:1"]
    clerk.connected()
    assert clerk.reply(b"c:1") == ["disconnect", "> QUORATE.SESSION"]
    time_out(clerk, "c:1")
    assert clerk.wait() == ["connect b:1"]
    clerk.connected()
    assert clerk.reply(b"c:1") == ["> QUORATE.SESSION"]


def test_write_that_times_out_again_and_again():
    """A firewall may let the server hear the leader, and let nothing through to the leader."""
    clerk = clerk_with_session()
    clerk.call(append("k", "x"))
    for _ in range(MAX_RESUMPTIONS):
        assert clerk.refuse("UNKNOWN no answer within 3 s") == ["disconnect"]
        assert clerk.reconnect("a:1") == ["> ONCE 7 2 1 APPEND k x"]
    assert clerk.refuse("UNKNOWN no answer within 3 s") == ["disconnect"]
    assert clerk.reconnect("b:1") == ["> ONCE 7 2 1 APPEND k x"]
    assert clerk.reply(2) == ["3 = 2"]


def test_fence_is_resumed_too():
    """It carries the whole write, so it takes as long on a slow line."""
    clerk = clerk_with_session()
    clerk.call(put("k", "large"), timeout=1)
    assert clerk.wait() == ["> ONCE 7 2 2 SET k large", "3 = OutcomeUnknownError"]
    assert clerk.reply(OK, ErrorReply("UNKNOWN", "no answer within 3 s")) == ["disconnect"]
    assert clerk.reconnect("a:1") == ["> ONCE 7 2 2 SET k large"]


def test_closing_ends_attempts():
    clerk = ScriptedClerk()
    clerk.call(get("k"))
    assert clerk.wait() == ["connect b:1"]
    clerk.connected("a:1")
    assert clerk.reply(b"c:1", connection="a:1") == ["connect c:1"]
    assert clerk.close() == [*["disconnect"] * 3, "1 = UnavailableError"]
    assert clerk.core.deadline() is None


def test_abandoned_call_leaves_no_timer():
    clerk = ScriptedClerk()
    clerk.call(get("k"))
    clerk.connected()
    assert clerk.reply(b"c:1") == ["connect c:1"]
    assert clerk.abandon(1) == []
    assert clerk.wait() == ["disconnect"], "the leader has not answered"
    assert clerk.core.deadline() is None
    assert clerk.call(get("k")) == ["> GET k"]
