"""Each client logs in as itself."""

import pytest
from tests.proxy.rig import Rig, crash_before_reply


@pytest.fixture
def rig():
    rig = Rig()
    rig.admin, rig.user = rig.connect(), rig.connect()
    rig.admin.call("AUTH default a; ACL SETUSER default >a; ACL SETUSER u on >p ~u* +@all")
    assert rig.user.call("AUTH u p; SET u 1") == [b"OK", b"OK"]
    return rig


@pytest.mark.long
def test_open_link_admits_no_client_with_an_outdated_password(rig):
    rig.admin.call("ACL SETUSER u <p >q")
    replies = rig.connect().call("AUTH u p; GET u; AUTH u q; GET u")
    assert replies == ["WRONGPASS", "NOAUTH", b"OK", b"1"]
    assert rig.user.call("GET u") == [b"1"]


def test_login_that_is_refused_after_a_failover_closes_its_client(rig):
    rig.admin.call("ACL SETUSER u <p >q")
    rig.user.begin("INCR u; KEYS *")
    rig.run(0.000_001)
    rig.links.break_connections()
    assert rig.user.replies(2) == ["UNKNOWN"]


@pytest.mark.parametrize("command", ["GET u", "SUBSCRIBE c"])
def test_replaced_password_is_named_as_the_cause_of_closing(rig, command):
    """The log blamed a failed node."""
    rig.admin.call("ACL SETUSER u &c <p >q")
    rig.links.break_connections()
    rig.run(0.01)
    assert rig.user.call(command) == ["WRONGPASS"]
    rig.until(lambda: rig.user.is_closed)
    (warning,) = rig.host.warnings
    assert "no longer accept its login" in warning


def test_clients_of_a_deleted_user_are_closed(rig):
    rig.admin.call("ACL DELUSER u")
    assert rig.user.is_closed


def test_user_that_is_made_again_can_write(rig):
    rig.admin.call("ACL DELUSER u; ACL SETUSER u on >p ~u* +@all")
    assert rig.connect().call("AUTH u p; INCR u") == [b"OK", 2]


def test_transaction_without_a_permission_executes_nothing(rig):
    assert rig.user.call("MULTI; INCR u; INCR v; EXEC; GET u")[3:] == ["EXECABORT", b"1"]


@pytest.mark.long
def test_failed_logins_are_delayed_but_clients_with_a_login_are_not(rig):
    for number in range(40):
        rig.connect().begin(f"AUTH u wrong{number}")
    rig.run(2)
    assert 5 <= rig.metric('errors_total{code="WRONGPASS"}') < 20
    assert rig.user.call("INCR u") == [2]
    assert rig.user.waited_s < 0.1
    assert "wrong" not in "".join(rig.host.warnings)


def test_links_from_before_the_first_password_admit_no_client():
    rig = Rig()
    admin = rig.connect()
    admin.call("SELECT 0; SET k 1; AUTH default a; ACL SETUSER default >a")
    assert rig.connect().call("INCR k; GET k; MULTI; CLIENT LIST") == ["NOAUTH"] * 4


@pytest.mark.parametrize("command", ["SET u 2", "BLPOP u:l 0.01", "SUBSCRIBE c"])
def test_login_keeps_a_database_that_the_new_user_may_not_select(rig, command):
    """New links logged in first, and were refused when they selected the database."""
    rig.admin.call("ACL SETUSER u allchannels -select; SELECT 9; SET u 9")
    assert rig.admin.call("AUTH u p; GET u") == [b"OK", b"9"]
    assert not isinstance(rig.admin.call(command)[0], str)
    assert rig.user.call("GET u") == [b"1"]


def test_remembered_login_is_checked_before_its_first_command(rig):
    rig.admin.call("ACL SETUSER u <p >q")
    rig.leader.pause(1_000_000)
    client = rig.connect()
    assert client.call("AUTH u p") == [b"OK"]
    assert client.call("GET u") == ["WRONGPASS"]
    assert rig.connect().call("AUTH u p") == ["WRONGPASS"]


def test_element_that_an_outdated_password_cannot_put_back_is_reported_as_lost(rig):
    rig.admin.call("RPUSH u:l a; ACL SETUSER u <p >q")
    crash_before_reply(rig, rig.user, "LPOP u:l")
    assert rig.user.replies(1) == ["UNKNOWN"]
    rig.restart()
    rig.run(3)
    assert rig.connect().call("AUTH u q; LLEN u:l") == [b"OK", 0]
    assert rig.metric("lost_elements_total") == 1
