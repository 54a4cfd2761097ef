"""A value never reaches a user who may not read its key."""

import pytest
from tests.node.features.logins.test_users import Talk
from tests.node.memory_cluster import SECOND, Cluster

from quorate.wire.announcement import LEVELS, Levels

STREAM = "quorate:feed:order:t1"
CALL = "EVAL return(redis.call(unpack(ARGV))) 0 "
LEAKS = [
    "QUORATE.FEED ADD quorate:feed:new:t1 order: 10",
    f"QUORATE.FEED ADD {STREAM} order: 20",
    f"XRANGE {STREAM} - +",
    f"XREAD STREAMS {STREAM} 0",
    f"XREADGROUP GROUP g c STREAMS {STREAM} >",
    f"XAUTOCLAIM {STREAM} g c 0 0",
    f"XINFO STREAM {STREAM}",
    f"DUMP {STREAM}",
    f"COPY {STREAM} copy:t1",
    "XCLAIM inbox g c 0 1-1",
    "XAUTOCLAIM inbox g JUSTID 0 0",
    "ZADD inbox:scores XX INCR 0 ann",
]


def tenant_of(*rules, levels=LEVELS):
    """Returns the connections of the administrator and of a tenant."""
    cluster = Cluster(1, levels=levels)
    cluster.run_until_led()
    cluster.run(SECOND)
    admin = Talk(cluster, cluster.leader)
    assert admin(
        f"ACL SETUSER t1 on >pw +@all -acl {' '.join(rules)}",
        f"QUORATE.FEED ADD {STREAM} order: 10",
        f"XGROUP CREATE {STREAM} g 0",
        "XGROUP CREATE inbox g 0 MKSTREAM",
        "SET order:t2 secret",
        "ZADD inbox:scores 7 ann",
    ) == [b"OK", 1, b"OK", b"OK", b"OK", 1]
    return admin, Talk(cluster, cluster.leader, "t1 pw")


@pytest.mark.long
@pytest.mark.parametrize("levels", [Levels(1, 10), LEVELS], ids=["level 10", "latest"])
def test_a_leak_is_rejected_before_it_is_proposed(levels):
    _, tenant = tenant_of("~*:t1", "%W~inbox*", levels=levels)
    state = tenant.cluster.leader.node.state
    applied = state.last_applied
    for call in LEAKS:
        assert tenant(call) == ["NOPERM"], call
        assert tenant("MULTI", call, "EXEC") == [b"OK", "NOPERM", "EXECABORT"], call
        assert tenant(f"QUORATE.EXEC 0 {len(call.split())} {call}") == ["NOPERM"], call
    assert tenant(f"XREAD BLOCK 0 STREAMS {STREAM} $") == ["NOPERM"]
    assert state.last_applied == applied


@pytest.mark.long
@pytest.mark.parametrize(("levels", "is_denied"), [(Levels(1, 10), False), (LEVELS, True)], ids=str)
def test_scripts_are_checked_since_level_11(levels, is_denied):
    _, tenant = tenant_of("~*:t1", "%W~inbox*", levels=levels)
    for call in LEAKS:
        assert (tenant(CALL + call, wait=SECOND) == ["ERR"]) == is_denied, call


@pytest.mark.long
@pytest.mark.parametrize(
    ("rules", "may_add", "may_read"),
    [
        ("~*", True, True),
        ("~*:t1 %R~order:*", True, True),
        ("~*:t1 %R~[no]r?e*", True, True),
        (f"~{STREAM}", False, True),
        ("~quorate:feed:*", False, True),
        ("~quorate:*", False, False),
        ("~*:t1 %W~order:*", False, False),
        ("~*:t1 ~order:", False, False),
        ("~*:t1 ~order:t1*", False, False),
        ("~*:t1 ~order[:*", False, False),
    ],
)
def test_a_feed_needs_its_whole_prefix_or_a_rule_for_feeds(rules, may_add, may_read):
    _, tenant = tenant_of(rules)
    added, entries = tenant(f"QUORATE.FEED ADD {STREAM} order: 20", f"XRANGE {STREAM} - +")
    assert (added != "NOPERM", "secret" in str(entries)) == (may_add, may_read)


def test_calls_that_reveal_nothing_need_only_the_rights_of_redis():
    _, tenant = tenant_of("~*:t1", "%W~inbox*")
    assert tenant("XCLAIM inbox g c 0 1-1 justid", "ZADD inbox:scores 1 INCR 2 bob") == [[], 2]
    assert tenant("SET quorate:feed:own:t1 v", "GET quorate:feed:own:t1") == [b"OK", b"v"]


@pytest.mark.parametrize(("rule", "may_read"), [("~*:t1", False), ("%R~*", True)])
def test_commands_of_others_are_shown_only_to_readers_of_all_keys(rule, may_read):
    admin, tenant = tenant_of(rule)
    admin("CONFIG SET slowlog-log-slower-than 0")
    admin("SET order:t2 secret")
    shown = str(tenant("SLOWLOG GET"))
    assert ("SET" in shown, "secret" in shown) == (True, may_read)
    assert tenant("MONITOR") == [b"OK" if may_read else "NOPERM"]


def test_dry_run_knows_the_feeds():
    admin, _ = tenant_of("~*:t1")
    admin("QUORATE.FEED ADD quorate:feed:later:t1 order: 10")
    assert "no permissions" in str(admin("ACL DRYRUN t1 XRANGE quorate:feed:later:t1 - +"))
