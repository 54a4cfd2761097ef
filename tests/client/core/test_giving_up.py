"""How a call ends at its deadline, when it is abandoned and when the Clerk is closed."""

import pytest
from tests.client.core.scripted_clerk import (
    ScriptedClerk,
    clerk_with_resent_write,
    clerk_with_session,
    connected_clerk,
)

from quorate.client.core.clerk.operations import append, get
from quorate.client.core.errors import NotExecutedError
from quorate.client.core.settings import ClerkSettings
from quorate.protocol.replies import ErrorReply

# --------------------------------------------------------------------- deadlines and the fence


def test_unsent_write_times_out():
    clerk = ScriptedClerk(servers=("a:1",))
    clerk.call(append("k", "x"), timeout=1)
    assert clerk.wait() == ["1 = NotExecutedError"]
    assert clerk.now == 1_000_000


def test_past_deadline_sends_nothing():
    clerk = clerk_with_session()
    assert clerk.call(append("k", "x"), timeout=0) == ["3 = NotExecutedError"]


def test_read_times_out():
    clerk = connected_clerk()
    clerk.call(get("k"), timeout=1)
    assert clerk.wait() == ["2 = UnavailableError"]
    assert isinstance(clerk.errors[2], NotExecutedError)
    assert clerk.reply(b"late") == []
    assert clerk.call(get("l")) == ["> GET l"]


def test_error_has_last_failure():
    clerk = ScriptedClerk(servers=("a:1",))
    clerk.call(append("k", "x"), timeout=0.001)
    clerk.lost()
    clerk.wait()
    assert str(clerk.errors[1]) == "the deadline has come; last failure: a:1: no connection"


def test_error_names_silent_servers():
    """As when the name server is silent."""
    clerk = ScriptedClerk()
    assert clerk.call(get("k"), timeout=0.4) == ["connect a:1"]
    assert clerk.wait() == ["connect b:1"]
    assert "1 = UnavailableError" in clerk.wait()
    assert str(clerk.errors[1]) == (
        "the read was not answered: the deadline has come; no answer yet from a:1, b:1"
    )


def test_error_omits_standby_server():
    clerk = ScriptedClerk()
    clerk.call(get("k"), timeout=0.05)
    clerk.connected()
    assert clerk.reply(b"c:1") == ["connect c:1"]
    assert clerk.wait() == ["1 = UnavailableError"]
    assert str(clerk.errors[1]).endswith("no answer yet from c:1")


def test_error_omits_old_failure():
    clerk = clerk_with_resent_write()
    clerk.reply(2)
    clerk.call(append("k", "y"), timeout=1)
    clerk.wait()
    assert str(clerk.errors[4]) == "the deadline has come"


def test_refused_write_needs_no_fence():
    clerk = clerk_with_session()
    clerk.call(append("k", "x"), timeout=0.001)
    clerk.refuse("NOTEXECUTED")
    assert clerk.wait() == ["3 = NotExecutedError"]
    assert clerk.core.deadline() is None
    clerk.wait(1)
    assert clerk.call(append("k", "y")) == ["connect b:1"]
    clerk.connected()
    assert clerk.reply(None) == ["> ONCE 7 3 2 APPEND k y"]


def test_write_in_flight_times_out():
    clerk = clerk_with_session()
    clerk.call(append("k", "x"), timeout=1)
    assert clerk.wait() == ["> ONCE 7 2 2 APPEND k x", "3 = OutcomeUnknownError"]
    assert clerk.now == 1_000_000
    assert clerk.reply(2, ErrorReply("STALE")) == []
    assert clerk.core.deadline() is None


def test_later_writes_fence_too():
    clerk = clerk_with_session()
    clerk.call(append("k", "x"), timeout=1)
    clerk.wait()
    assert clerk.call(append("k", "y")) == ["> ONCE 7 3 2 APPEND k y"]


def test_reads_wait_for_fence():
    clerk = clerk_with_session()
    clerk.call(append("k", "x"), timeout=1)
    clerk.wait()
    assert clerk.call(get("k")) == []
    assert clerk.reply(2) == []
    assert clerk.refuse("STALE") == ["> GET k"]


def test_fence_waits_for_earlier_writes():
    """`acked` covers the write only when all writes before it are settled."""
    clerk = clerk_with_session()
    clerk.call(append("k", "x"))
    clerk.call(append("k", "y"), timeout=1)
    assert clerk.wait() == ["4 = OutcomeUnknownError"]
    assert clerk.reply(2) == ["> ONCE 7 3 3 APPEND k y", "3 = 2"]


def test_one_fence_covers_several_writes():
    clerk = clerk_with_session()
    clerk.call(append("k", "x"), timeout=1)
    clerk.call(append("k", "y"), timeout=1)
    assert clerk.wait() == [
        "> ONCE 7 3 3 APPEND k y",
        "3 = OutcomeUnknownError",
        "4 = OutcomeUnknownError",
    ]
    assert clerk.reply(2, 3, ErrorReply("STALE")) == []
    assert clerk.core.deadline() is None


def test_later_write_needs_own_fence():
    clerk = clerk_with_session()
    clerk.call(append("k", "x"), timeout=1)
    clerk.call(append("k", "y"), timeout=2)
    assert clerk.wait() == ["> ONCE 7 2 2 APPEND k x", "3 = OutcomeUnknownError"]
    assert clerk.wait() == ["> ONCE 7 3 3 APPEND k y", "4 = OutcomeUnknownError"]
    clerk.call(get("k"))
    assert clerk.reply(2, 3, ErrorReply("STALE")) == []
    assert clerk.refuse("STALE") == ["> GET k"]


def test_fence_is_repeated():
    clerk = clerk_with_session()
    clerk.call(append("k", "x"), timeout=1)
    clerk.wait()
    assert clerk.lost() == ["disconnect"]
    assert clerk.reconnect() == ["> ONCE 7 2 2 APPEND k x"]
    assert clerk.refuse("NOTEXECUTED") == ["disconnect"]
    assert clerk.reconnect("c:1") == ["> ONCE 7 2 2 APPEND k x"]
    assert clerk.refuse("WINDOW") == []
    assert clerk.wait() == ["> ONCE 7 2 2 APPEND k x"]
    assert clerk.refuse("STALE") == []
    assert clerk.core.deadline() is None


def test_expired_session_needs_no_fence():
    clerk = clerk_with_session()
    clerk.call(append("k", "x"), timeout=1)
    clerk.wait()
    clerk.call(get("k"))
    assert clerk.reply(ErrorReply("SESSIONEXPIRED")) == ["> GET k"]
    assert clerk.reply(ErrorReply("SESSIONEXPIRED")) == []  # the fence itself
    assert clerk.reply(b"v") == ["4 = b'v'"]


def test_fence_finds_session_expired():
    clerk = clerk_with_session()
    clerk.call(append("k", "x"), timeout=1)
    clerk.wait()
    assert clerk.reply(2, ErrorReply("SESSIONEXPIRED")) == []
    assert clerk.call(append("k", "y")) == []
    assert clerk.wait() == ["> QUORATE.SESSION"]


@pytest.mark.parametrize("reply", [2, ErrorReply("ERR", "not like this")])
def test_refused_fence_blocks_no_reads(reply):
    clerk = clerk_with_session()
    clerk.call(append("k", "x"), timeout=1)
    clerk.wait()
    clerk.call(get("k"))
    assert clerk.reply(ErrorReply("UNKNOWN"))[0] == "disconnect"
    assert clerk.reconnect("a:1") == ["> ONCE 7 2 2 APPEND k x"]
    assert clerk.reply(reply) == ["> GET k"]


# --------------------------------------------------------------------- abandoning and closing


def test_abandoned_write_is_never_sent():
    clerk = ScriptedClerk()
    clerk.call(append("k", "x"))
    clerk.abandon(1)
    clerk.connected()
    assert clerk.reply(None) == []


def test_abandoned_write_is_fenced():
    clerk = clerk_with_session()
    clerk.call(append("k", "x"))
    assert clerk.abandon(3) == ["> ONCE 7 2 2 APPEND k x"]
    assert clerk.reply(2, ErrorReply("STALE")) == []
    assert clerk.call(append("k", "y")) == ["> ONCE 7 3 2 APPEND k y"]


def test_abandoned_write_is_not_repeated():
    clerk = clerk_with_session()
    clerk.call(append("k", "x"))
    clerk.lost()
    assert clerk.abandon(3) == []
    assert clerk.reconnect() == ["> ONCE 7 2 2 APPEND k x"]  # the fence, not the write


def test_abandoned_read_is_not_repeated():
    clerk = connected_clerk()
    clerk.call(get("k"))
    clerk.abandon(2)
    clerk.lost()
    assert clerk.core.deadline() is None


def test_abandon_ended_call():
    clerk = clerk_with_session()
    assert clerk.abandon(2) == []
    assert clerk.abandon(99) == []


def test_close_ends_all_calls():
    clerk = clerk_with_session(ClerkSettings(window=1, learns_servers=False))
    clerk.call(append("k", "x"))
    clerk.call(append("k", "y"))
    clerk.call(get("k"))
    assert clerk.close() == [
        "disconnect",
        "3 = OutcomeUnknownError",
        "4 = NotExecutedError",
        "5 = UnavailableError",
    ]
    assert clerk.core.deadline() is None
    with pytest.raises(NotExecutedError, match="closed"):
        clerk.call(get("k"))
