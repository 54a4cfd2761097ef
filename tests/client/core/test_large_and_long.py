"""Calls that are too large for a cluster, and calls that keep a node busy for long."""

import pytest
from tests.client.core.scripted_clerk import (
    FIXED,
    ScriptedClerk,
    clerk_with_session,
    connected_clerk,
)

from quorate.client.core.clerk.operations import get, put, run_script
from quorate.protocol.replies import ErrorReply


def test_a_busy_server_is_waited_for():
    clerk = connected_clerk()
    clerk.call(get("k"))
    link = clerk.connection
    for _ in range(5):
        assert clerk.wait() == ["connect a:1"]
        assert clerk.connected() == ["> QUORATE.BUSY"]
        assert clerk.reply(1) == ["disconnect"]
    assert clerk.now == 20_000_000
    assert clerk.reply(b"v", connection=link) == ["2 = b'v'"]


@pytest.mark.parametrize("answer", [0, ErrorReply("ERR", "unknown command")])
def test_a_silent_server_that_is_not_busy_is_left(answer):
    clerk = connected_clerk()
    clerk.call(get("k"))
    clerk.wait()
    clerk.connected()
    assert clerk.reply(answer) == ["disconnect"]
    assert clerk.wait() == ["disconnect"]
    assert clerk.now == FIXED.reply_timeout_us


def test_the_question_follows_a_login_and_ends_with_the_reply():
    clerk = ScriptedClerk(login=(b"AUTH", b"secret"))
    clerk.call(get("k"))
    clerk.connected()
    assert clerk.reply(b"OK", b"a:1") == ["> GET k"]
    link = clerk.connection
    clerk.wait()
    assert clerk.connected() == ["> AUTH secret", "> QUORATE.BUSY"]
    assert clerk.reply(b"v", connection=link) == ["disconnect", "1 = b'v'"]


def test_a_request_that_ends_its_connection_is_not_repeated():
    # So a cluster of level 1 refuses a large value. It has not read the writes behind it.
    clerk = clerk_with_session()
    clerk.call(put("k", "large"))
    clerk.call(put("l", "large"))
    refusal = "ERR Protocol error: invalid bulk length"
    assert clerk.refuse(refusal) == ["disconnect", "3 = CommandError"]
    assert "not executed" in str(clerk.errors[3])
    assert clerk.reconnect() == ["> ONCE 7 3 2 SET l large"]
    assert clerk.refuse(refusal) == ["disconnect", "4 = CommandError"]


def test_an_undone_transaction_is_not_in_doubt():
    undone = "ERR Transaction discarded because of: work exceeds maximum allowed"
    clerk = clerk_with_session()
    clerk.call(put("k", "v"))
    clerk.refuse("UNKNOWN")
    clerk.reconnect("a:1")
    assert clerk.refuse(undone) == ["3 = CommandError"]
    clerk.call(run_script("return 1", [], []))
    assert clerk.refuse(undone) == ["4 = ScriptError"]
