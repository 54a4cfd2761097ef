"""Logins, permissions and certificates, as the core of a Clerk sees them."""

import pytest
from tests.client.core.scripted_clerk import (
    OK,
    ScriptedClerk,
    clerk_with_resent_write,
    clerk_with_session,
)

from quorate.client.core.clerk.operations import get, put
from quorate.protocol.replies import ErrorReply


@pytest.fixture
def clerk():
    """A Clerk that has sent its login to a:1, for a read."""
    clerk = ScriptedClerk(login=(b"AUTH", b"app", b"secret"))
    assert clerk.call(get("k")) == ["connect a:1"]
    assert clerk.connected() == ["> AUTH app secret", "> QUORATE.LEADER"]
    return clerk


def connect_next(clerk):
    clerk.wait()
    clerk.connected()


def distrust(clerk):
    clerk.core.connection_lost(clerk.connection, clerk.now, "not trusted", is_tls_problem=True)
    return clerk.drain()


@pytest.mark.parametrize("code", ["WRONGPASS", "ERR", "UNAVAILABLE"])
def test_no_call_follows_a_failed_login(clerk, code):
    assert clerk.reply(ErrorReply(code, "no"), b"a:1") == ["disconnect"]
    connect_next(clerk)
    assert clerk.reply(OK, b"b:1") == ["> GET k"]


def test_delayed_login_is_awaited(clerk):
    clerk.wait(2.3)
    assert "> GET k" in clerk.reply(OK, b"a:1", connection="a:1")


def test_wrong_password_ends_call_when_all_servers_were_tried(clerk):
    clerk.refuse("WRONGPASS no")
    connect_next(clerk)
    assert clerk.lost() == ["disconnect"]
    connect_next(clerk)
    assert clerk.lost() == ["disconnect", "1 = AuthenticationError"]
    assert str(clerk.errors[1]) == "a:1: WRONGPASS no"
    clerk.call(get("k"))
    connect_next(clerk)
    assert clerk.reply(OK, None) == ["> GET k"]


def test_only_a_majority_of_bad_certificates_ends_call(clerk):
    for _ in range(7):
        is_bad = clerk.servers[clerk.connection] == "a:1"
        assert (distrust(clerk) if is_bad else clerk.lost()) == ["disconnect"]
        connect_next(clerk)
    assert distrust(clerk) == ["disconnect", "1 = TlsError"]


def test_refused_permission_keeps_connection_and_session():
    clerk = clerk_with_session()
    clerk.call(put("k", "v"))
    assert clerk.refuse("NOPERM no") == ["3 = NoPermissionError"]
    assert clerk.call(put("k", "v")) == ["> ONCE 7 3 2 SET k v"]


def test_lost_login_leads_to_new_connection():
    clerk = clerk_with_session()
    clerk.call(put("k", "v"))
    assert clerk.refuse("NOAUTH no") == ["disconnect", "3 = AuthenticationError"]
    assert clerk.call(get("k")) == ["connect b:1"]


def test_refusal_settles_no_earlier_sending():
    clerk = clerk_with_resent_write()
    fence = "> ONCE 7 2 2 APPEND k x"
    assert clerk.refuse("NOPERM no") == [fence, "3 = OutcomeUnknownError"]
    assert clerk.refuse("NOPERM no") == []
    assert clerk.call(get("k")) == [fence]
    assert clerk.refuse("NOPERM no") == ["4 = NoPermissionError"]
    assert clerk.call(get("k")) == [fence]
    assert clerk.refuse("STALE") == ["> GET k"]


def test_refused_login_leaves_a_sent_write_unknown():
    clerk = clerk_with_session()
    clerk.call(put("k", "sent"))
    clerk.lost()
    clerk.call(put("k", "not sent"))
    for _ in range(3):
        connect_next(clerk)
        lines = clerk.refuse("NOAUTH no")
    assert lines == ["disconnect", "3 = OutcomeUnknownError", "4 = AuthenticationError"]
    assert clerk.core.deadline() is None
