"""How a Clerk numbers its writes in sessions, and what it does when one is refused."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.client.core.scripted_clerk import (
    OK,
    NoSkips,
    clerk_with_resent_write,
    clerk_with_session,
    connected_clerk,
)

from quorate.client.core.clerk.operations import Operation, append, delete, get, get_or_none, put
from quorate.client.core.clerk.requests import ClerkSession
from quorate.client.core.errors import (
    NotExecutedError,
    OutcomeUnknownError,
    SessionExpiredError,
    TooManySessionsError,
)
from quorate.client.core.numbering import MAX_SEQ
from quorate.protocol.replies import ErrorReply

# --------------------------------------------------------------------- numbers and sessions


def test_read_needs_no_session():
    clerk = connected_clerk()
    assert clerk.call(get_or_none("k")) == ["> GET k"]
    assert clerk.reply(None) == ["2 = None"]


def test_first_write_opens_session():
    clerk = connected_clerk()
    assert clerk.call(put("k", "v")) == ["> QUORATE.SESSION"]
    assert clerk.call(append("k", "w")) == []
    assert clerk.reply(7) == ["> ONCE 7 1 0 SET k v", "> ONCE 7 2 0 APPEND k w"]
    assert clerk.reply(OK, 2) == ["2 = None", "3 = 2"]
    assert clerk.call(delete("k")) == ["> ONCE 7 3 2 DEL k"]
    assert clerk.reply(1) == ["4 = True"]


def numbers_in(line):
    seq, acked = line.split()[3:5]
    return int(seq), int(acked)


def test_clones_give_their_writes_different_numbers():
    """The second clone got the stored reply to the first clone's write."""
    firsts = set()
    for seed in (1, 2):
        clerk = connected_clerk(rng=(rng := random.Random(0)))
        clerk.call(put("k", "v"))
        clerk.reply(7)
        clerk.reply(OK)
        rng.seed(seed)
        lines = clerk.call(append("k", "x")) + clerk.call(append("k", "x"))
        (seq, acked), second = map(numbers_in, lines)
        assert (acked, second) == (seq - 1, (seq + 1, acked))  # both are within the window
        firsts.add(seq)
    assert len(firsts) == 2


def test_session_is_replaced_before_its_numbers_run_out():
    class LongSkips(random.Random):
        def randbytes(self, _):
            return MAX_SEQ.to_bytes(8)

    clerk = connected_clerk(rng=LongSkips(0))
    clerk.call(put("k", "v"))
    clerk.reply(7)
    assert clerk.call(put("k", "w"))[0].startswith("> ONCE 7 ")
    clerk.reply(OK, OK)
    assert clerk.call(put("k", "x")) == ["> QUORATE.SESSION"]


def test_lost_session_request():
    clerk = connected_clerk()
    clerk.call(put("k", "v"))
    clerk.lost()
    assert clerk.reconnect() == ["> QUORATE.SESSION"]


def test_acked_stops_at_open_number():
    """A write that was refused for now keeps its number open, though later ones are answered."""
    clerk = clerk_with_session()
    clerk.call(put("a", "1"))
    clerk.call(put("b", "2"))
    assert clerk.reply(ErrorReply("WINDOW", "beyond the window"), OK) == ["4 = None"]
    assert clerk.call(put("c", "3")) == []
    assert clerk.wait() == ["> ONCE 7 2 1 SET a 1", "> ONCE 7 4 1 SET c 3"]
    assert clerk.reply(OK) == ["3 = None"]
    assert clerk.call(put("d", "4")) == ["> ONCE 7 5 3 SET d 4"]


def test_lost_writes_are_repeated_in_order():
    clerk = clerk_with_session()
    clerk.call(put("a", "1"))
    clerk.call(put("b", "2"))
    clerk.call(put("c", "3"))
    assert clerk.reply(OK) == ["3 = None"]
    clerk.lost()
    assert clerk.call(put("d", "4")) == []
    assert clerk.reconnect() == [
        "> ONCE 7 3 2 SET b 2",
        "> ONCE 7 4 2 SET c 3",
    ]
    assert clerk.reply(OK) == ["> ONCE 7 5 3 SET d 4", "4 = None"]  # withheld until the node served


def test_reads_that_get_errors_do_not_starve_writes_after_a_failure():
    """An error did not end the recovery, so a write waited as long as any read was in flight."""
    clerk = clerk_with_session()
    clerk.lost()
    clerk.call(get("list"))
    assert clerk.reconnect() == ["> GET list"]
    assert clerk.call(get("list")) == ["> GET list"]
    assert clerk.call(put("a", "1")) == []
    assert clerk.refuse("WRONGTYPE") == ["> ONCE 7 2 1 SET a 1", "3 = CommandError"]


@given(
    window=st.integers(min_value=1, max_value=5),
    choices=st.lists(st.integers(min_value=0, max_value=9)),
)
@pytest.mark.long
def test_acked_agrees_with_plain_twin(window, choices):
    """The twin keeps every number and checks all of them each time."""
    session = ClerkSession(7, window)
    taken = []
    settled = set()
    for choice in choices:
        open_numbers = [seq for seq in taken if seq not in settled]
        if choice < 5 and open_numbers:
            seq = open_numbers[choice % len(open_numbers)]
            session.settle(seq)
            settled.add(seq)
        elif session.has_room:
            taken.append(session.take_number(NoSkips()))
        acked = next(seq for seq in range(len(taken) + 1) if seq + 1 not in settled)
        assert session.acked == acked
        assert session.has_room == (len(taken) < acked + window)
    assert taken == list(range(1, len(taken) + 1))


# --------------------------------------------------------------------- refusals


@pytest.mark.parametrize(
    "refusal",
    [
        "NOTEXECUTED no leader",
        "NOTLEADER no leader is known",
        "BUSY of no known code",
    ],
)
def test_refused_write_keeps_its_number(refusal):
    clerk = clerk_with_session()
    clerk.call(append("k", "x"))
    assert clerk.refuse(refusal) == ["disconnect"]
    assert clerk.reconnect() == ["> ONCE 7 2 1 APPEND k x"]
    assert clerk.reply(2) == ["3 = 2"]


def test_unknown_write_resumes_there():
    """The server may still be sending a large value to the leader; another would start over."""
    clerk = clerk_with_session()
    clerk.call(put("k", "large"))
    for _ in range(3):
        assert clerk.refuse("UNKNOWN no answer within 3 s") == ["disconnect"]
        assert clerk.reconnect("a:1") == ["> ONCE 7 2 1 SET k large"]
    assert clerk.reply(OK) == ["3 = None"]


def test_server_without_leader_is_left():
    """Its network may have failed."""
    clerk = clerk_with_session()
    clerk.call(append("k", "x"))
    assert clerk.refuse("UNKNOWN no answer within 3 s") == ["disconnect"]
    assert clerk.wait() == ["connect a:1"]
    assert clerk.connected() == ["> QUORATE.LEADER"]
    assert clerk.reply(None) == ["disconnect"]
    assert clerk.reconnect() == ["> ONCE 7 2 1 APPEND k x"]


@pytest.mark.parametrize(
    "refusal", ["UNAVAILABLE no majority", "NOTLEADER no leader is known", "LOADING"]
)
def test_refused_read_goes_elsewhere(refusal):
    clerk = connected_clerk()
    clerk.call(get("k"))
    assert clerk.refuse(refusal) == ["disconnect"]
    assert clerk.reconnect() == ["> GET k"]


def test_replies_after_refusal_count():
    clerk = clerk_with_session()
    for key in "abc":
        clerk.call(put(key, "v"))
    assert clerk.reply(OK, ErrorReply("UNKNOWN"), OK) == ["disconnect", "3 = None", "5 = None"]
    assert clerk.reconnect("a:1") == ["> ONCE 7 3 2 SET b v"]


@pytest.mark.parametrize("operation", [get("k"), put("k", "v")])
def test_invalid_command_ends_call(operation):
    clerk = clerk_with_session()
    clerk.call(operation)
    assert clerk.refuse("ERR value is too large") == ["3 = CommandError"]
    assert isinstance(clerk.errors[3], NotExecutedError)
    assert str(clerk.errors[3]) == "ERR value is too large"
    assert clerk.core.deadline() is None


def test_number_of_invalid_write_is_settled():
    clerk = clerk_with_session()
    clerk.call(put("k", "v"))
    clerk.refuse("ERR value is too large")
    assert clerk.call(put("k", "w")) == ["> ONCE 7 3 2 SET k w"]


def test_invalid_after_lost_reply():
    """A server with higher limits may have executed what one with lower limits refuses."""
    clerk = clerk_with_resent_write()
    assert clerk.refuse("ERR value is too large") == [
        "> ONCE 7 2 2 APPEND k x",  # the fence
        "3 = OutcomeUnknownError",
    ]


@pytest.mark.parametrize("code", ["STALE", "MISMATCH"])
def test_misused_session(code):
    clerk = clerk_with_session()
    clerk.call(append("k", "x"))
    assert clerk.refuse(code)[-1] == "3 = SessionMisusedError"
    assert isinstance(clerk.errors[3], OutcomeUnknownError)
    clerk.call(append("k", "y"))  # a clone of the process may be using session 7
    assert clerk.wait() == ["> QUORATE.SESSION"]


def test_abandoned_write_that_its_fence_has_overtaken_keeps_the_session():
    clerk = clerk_with_session()
    clerk.call(append("k", "x"))
    clerk.abandon(3)
    clerk.reply(ErrorReply("STALE"), ErrorReply("STALE"))
    assert clerk.call(put("k", "w")) == ["> ONCE 7 3 2 SET k w"]


def test_window_refusal_pauses_writes():
    clerk = clerk_with_session()
    clerk.call(append("k", "x"))
    assert clerk.refuse("WINDOW acknowledge first") == []
    assert clerk.call(get("k")) == ["> GET k"]
    assert clerk.reply(b"v") == ["4 = b'v'"]
    assert clerk.wait() == ["> ONCE 7 2 1 APPEND k x"]


def test_session_request_is_repeated():
    clerk = connected_clerk()
    clerk.call(put("k", "v"))
    assert clerk.refuse("TOOMANYSESSIONS") == []
    assert clerk.wait() == ["> QUORATE.SESSION"]
    assert clerk.reply(7) == ["> ONCE 7 1 0 SET k v"]


def test_too_many_sessions():
    clerk = connected_clerk()
    clerk.call(put("k", "v"), timeout=0.005)
    clerk.refuse("TOOMANYSESSIONS")
    assert clerk.wait() == ["2 = TooManySessionsError"]
    assert issubclass(TooManySessionsError, NotExecutedError)


def test_server_without_sessions():
    clerk = connected_clerk()
    clerk.call(put("k", "v"))
    clerk.call(put("k", "w"))
    assert clerk.refuse("ERR unknown command 'QUORATE.SESSION'") == [
        "2 = CommandError",
        "3 = CommandError",
    ]


def test_session_is_opened_elsewhere():
    clerk = connected_clerk()
    clerk.call(put("k", "v"))
    assert clerk.refuse("UNKNOWN") == ["disconnect"]
    assert clerk.reconnect() == ["> QUORATE.SESSION"]
    assert clerk.reply(b"not a number") == ["disconnect"]
    assert clerk.reconnect("c:1") == ["> QUORATE.SESSION"]


# --------------------------------------------------------------------- an expired session


def test_write_moves_to_new_session():
    clerk = clerk_with_session()
    clerk.call(append("k", "x"))
    assert clerk.refuse("SESSIONEXPIRED") == []
    assert clerk.wait() == ["> QUORATE.SESSION"]
    assert clerk.reply(8) == ["> ONCE 8 1 0 APPEND k x"]
    assert clerk.reply(2) == ["3 = 2"]


def test_write_sent_twice_becomes_unknown():
    clerk = clerk_with_resent_write()
    assert clerk.refuse("SESSIONEXPIRED") == ["3 = SessionExpiredError"]
    assert issubclass(SessionExpiredError, OutcomeUnknownError)


def test_refused_sendings_do_not_count():
    clerk = clerk_with_session()
    clerk.call(append("k", "x"))
    clerk.refuse("NOTEXECUTED")
    assert clerk.reconnect() == ["> ONCE 7 2 1 APPEND k x"]
    assert clerk.refuse("SESSIONEXPIRED") == []
    assert clerk.wait() == ["> QUORATE.SESSION"]


@pytest.mark.parametrize("refusal", ["UNKNOWN", "BUSY of no known code"])
def test_unknown_sendings_count(refusal):
    clerk = clerk_with_session()
    clerk.call(append("k", "x"))
    clerk.refuse(refusal)
    clerk.reconnect("a:1" if refusal == "UNKNOWN" else "b:1")
    assert clerk.refuse("SESSIONEXPIRED") == ["3 = SessionExpiredError"]


def test_each_write_is_judged_alone():
    clerk = clerk_with_resent_write()
    write = append("k", "y")
    renewal = Operation(write.arguments, True, int, keeps_lease=True)
    assert clerk.call(renewal) == ["> ONCE 7 3 1 APPEND k y"]  # a renewal is never withheld
    expired = ErrorReply("SESSIONEXPIRED")
    assert clerk.reply(expired, expired) == ["3 = SessionExpiredError"]
    assert clerk.wait() == ["> QUORATE.SESSION"]
    assert clerk.reply(8) == ["> ONCE 8 1 0 APPEND k y"]


def test_write_executed_before_expiry():
    clerk = clerk_with_session()
    clerk.call(append("k", "x"))
    clerk.call(append("k", "y"))
    assert clerk.reply(ErrorReply("SESSIONEXPIRED"), 2) == ["4 = 2"]


def test_waiting_writes_after_expiry():
    clerk = clerk_with_session()
    for value in "xyz":
        clerk.call(append("k", value))
    clerk.reply(ErrorReply("UNKNOWN"), ErrorReply("NOTEXECUTED"), ErrorReply("SESSIONEXPIRED"))
    assert isinstance(clerk.errors[3], SessionExpiredError)
    assert set(clerk.errors) == {3}
    assert clerk.reconnect("a:1") == ["> QUORATE.SESSION"]
    assert clerk.reply(8) == ["> ONCE 8 1 0 APPEND k z", "> ONCE 8 2 0 APPEND k y"]


def test_lost_write_of_expired_session():
    clerk = clerk_with_session()
    clerk.call(append("k", "x"))
    clerk.call(append("k", "y"))
    assert clerk.refuse("SESSIONEXPIRED") == []
    assert clerk.lost() == ["disconnect", "4 = SessionExpiredError"]


def test_repeated_expiry_is_slowed_down():
    clerk = clerk_with_session()
    clerk.call(append("k", "x"))
    for session in range(8, 15):
        clerk.refuse("SESSIONEXPIRED")
        assert clerk.wait() == ["> QUORATE.SESSION"]
        clerk.reply(session)
    assert clerk.now > 500_000


def test_full_memory_is_certain_after_a_lost_reply():
    (outcome,) = clerk_with_resent_write().reply(ErrorReply("OOM", "command not allowed"))
    assert "OutOfMemoryError" in outcome
