"""A rejected command does not change what later ones mean, on a node or through the proxy.

Behind a denied `MULTI`, the writes ran although `EXEC` failed. Behind a denied `SELECT`, they went
to the previous database.
"""

import hiredis
import pytest
from tests.proxy.rig import Direct, Rig, inline

pytestmark = pytest.mark.long

USER = "ACL SETUSER u on >p ~* &* +@read +@write +@pubsub"


def on_node(rig, commands):
    direct, reader = Direct(rig, inline(f"{commands}; QUIT")), hiredis.Reader(notEnoughData=...)
    rig.until(lambda: direct.is_closed)
    reader.feed(direct.received)
    *replies, _ = iter(reader.gets, ...)
    return [str(r).split()[0] if isinstance(r, hiredis.ReplyError) else r for r in replies]


def through_proxy(rig, commands):
    return rig.connect().call(commands)


@pytest.mark.parametrize("send", [on_node, through_proxy])
@pytest.mark.parametrize(
    ("rules", "commands", "last_reply"),
    [
        ("", "SELECT 3; INCR n", "ERR"),
        ("", "SELECT 0; INCR n", 1),
        ("", "SELECT 3; SELECT 0; INCR n", 1),
        ("", "SELECT 3; PUBLISH c m", 0),
        ("+select|2", "SELECT 2; SELECT 3; SELECT 0; INCR n", "ERR"),
        ("+select", "SELECT undefined; INCR n", 1),
        ("+select", "SELECT 3 4; INCR n", "ERR"),
        ("+select", "SUBSCRIBE c; SELECT 3; UNSUBSCRIBE; INCR n", "ERR"),
        ("+@transaction", "SELECT 3; MULTI; INCR n; EXEC", "EXECABORT"),
        ("+@transaction", "MULTI; INCR n; SELECT 3; INCR n; EXEC", "EXECABORT"),
        ("+@transaction", "SELECT 3; WATCH n; SELECT 0; MULTI; INCR n; EXEC", "EXECABORT"),
        ("+@transaction", "MULTI; INCR n; DISCARD x; EXEC", "EXECABORT"),
        ("+multi +exec", "WATCH n; MULTI; INCR n; EXEC", "EXECABORT"),
        ("+multi +exec", "WATCH n; MULTI; EXEC; MULTI; INCR n; EXEC", [1]),
        ("", "MULTI; INCR n; DISCARD; INCR n", 1),
    ],
)
def test_commands_behind_a_rejected_one(send, rules, commands, last_reply):
    rig = Rig()
    on_node(rig, f"{USER} {rules}")
    assert send(rig, f"AUTH u p; {commands}")[-1] == last_reply
    assert on_node(rig, "GET n") == [b"1" if last_reply in (1, [1]) else None]


@pytest.mark.parametrize("send", [on_node, through_proxy])
def test_select_before_the_login_selects_no_database(send):
    rig = Rig()
    on_node(rig, "AUTH default a; ACL SETUSER default >a")
    replies = send(rig, "SELECT 3; AUTH default a; INCR n; SELECT 3; INCR n")
    assert replies == ["NOAUTH", b"OK", "ERR", b"OK", 1]


@pytest.mark.parametrize("rules", ["", "+exec"])
def test_exec_reports_a_denied_multi(rules):
    rig = Rig()
    on_node(rig, f"{USER} {rules}")
    replies = on_node(rig, "AUTH u p; MULTI; INCR n; EXEC; INCR n")
    assert replies[1:] == [b"OK", b"QUEUED", "EXECABORT", 1]
    (entry,), verdict = on_node(rig, "ACL LOG; ACL DRYRUN u MULTI")
    assert entry[entry.index(b"object") + 1] == b"multi"
    assert b"no permissions to run the 'multi' command" in verdict
