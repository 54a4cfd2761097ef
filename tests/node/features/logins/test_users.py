"""Users in a cluster: a change applies to all later requests, even on nodes that lag behind."""

from types import SimpleNamespace

import hiredis
import msgspec
import pytest
from tests.node.memory_cluster import SECOND, Cluster, encode

from quorate.kv.acl.users import hash_password
from quorate.node.features.logins.authorizer import (
    FREE_REFUSALS,
    MAX_WAITING_UNAUTHENTICATED,
    REFUSALS_PER_S,
)
from quorate.node.features.logins.failures import FREE_FAILURES
from quorate.node.limits import NodeLimits
from quorate.raft.messages import AppendEntries
from quorate.raft.settings import Settings
from quorate.replica.settings import SnapshotSettings
from quorate.server.clients.clients import UNAUTHENTICATED_SLICE_BYTES, Clients
from quorate.wire.announcement import LEVELS, Levels


class Talk:
    """A connection that takes commands as lines, and answers errors with their codes."""

    def __init__(self, cluster, server, login=None, address="10.0.0.1:5000"):
        self.cluster, self.client = cluster, server.connect(address)
        if login:
            assert self(f"AUTH {login}", wait=SECOND // 2) == [b"OK"]

    def send(self, *lines):
        self.client.send_raw(b"".join(encode(*line.split(" ")) for line in lines))

    def replies(self):
        return [
            str(each).split()[0] if isinstance(each, hiredis.ReplyError) else each
            for each in self.client.take_replies()
        ]

    def __call__(self, *lines, wait=SECOND // 10):
        self.send(*lines)
        self.cluster.run(wait)
        return self.replies()


def secure_cluster(**options):
    cluster = Cluster(admin_password=b"secret", **options)
    cluster.run_until_led()
    cluster.run(SECOND)
    return cluster


@pytest.fixture
def secure():
    return secure_cluster()


@pytest.fixture
def admin(secure):
    admin = Talk(secure, secure.leader, "secret")
    assert admin("ACL SETUSER app on >pw ~app:* +@all -@dangerous") == [b"OK"]
    secure.run(SECOND)
    return admin


def restart(cluster, server, **settings):
    cluster.node_settings = msgspec.structs.replace(cluster.node_settings, **settings)
    cluster.crash(server)
    cluster.restart(server)


def hold_back(cluster):
    """Returns a follower that gets no message until `release`."""
    behind = cluster.followers[0]
    cluster.holds = lambda packet: packet.to == behind.id
    return behind


def test_a_stranger_can_only_log_in(secure):
    stranger = Talk(secure, secure.followers[0])
    lines = ["PING", "GET k", "SET k v", "HELLO 3", "MULTI", "QUORATE.STATUS", "QUORATE.SESSION"]
    assert stranger(*lines) == ["NOAUTH"] * len(lines)
    assert stranger("AUTH x", "AUTH secret", "SET k v", "RESET", "GET k") == [
        "WRONGPASS",
        b"OK",
        b"OK",
        b"RESET",
        "NOAUTH",
    ]


def test_the_password_holds_before_the_first_leader():
    cluster = Cluster(admin_password=b"secret")
    assert Talk(cluster, cluster[1])("SET k v") == ["NOAUTH"]
    assert Talk(cluster, cluster[1])("AUTH secret", "SET k v", wait=3 * SECOND) == [b"OK", b"OK"]


def test_login_at_a_new_cluster_that_stays_at_level_1():
    """A follower with only the first entry assumed that the cluster supports users.

    It confirmed a login. Then the first leader crashed, and its level entry was lost. The
    connection's writes named a user, so level 1 answered them all with `malformed command`.
    """
    cluster = Cluster(settings=Settings(max_append_bytes=1))
    cluster.loses = lambda packet: (
        isinstance(packet.message, AppendEntries)
        and any(entry.index > 1 for entry in packet.message.entries)
    )
    leader, follower = cluster.run_until_led(), cluster.followers[0]
    client = Talk(cluster, follower)
    client.send("AUTH default anything")
    hold_back(cluster)  # the follower keeps asking the leader, so each answer must take time
    for _ in range(10):
        cluster.run(SECOND // 20)
        for packet in cluster.take_held():
            cluster.hand_over(packet)
    assert client.replies() == [b"OK"]
    assert follower.raft.last_index == follower.node.state.last_applied == 1
    cluster.crash(leader)
    cluster.heal()
    cluster.run_until_led()
    assert client("SET k v") == [b"OK"]
    assert follower.node.state.level == 1


def test_a_node_without_the_option_has_the_password_too(secure):
    node = secure.followers[0]
    restart(secure, node, admin_password=None)
    assert Talk(secure, node)("PING", wait=SECOND) == ["NOAUTH"]


def test_requirepass_does_not_pretend_to_remove_the_password(admin):
    assert admin("CONFIG SET requirepass ", "CONFIG SET requirepass new") == ["ERR", "ERR"]


def test_default_cannot_be_opened_while_nodes_have_a_password(admin):
    assert admin("ACL SETUSER default nopass") == ["ERR"]


@pytest.mark.long
@pytest.mark.parametrize(
    "line",
    [
        "SET app:k v",
        "GET app:k",
        "WATCH app:k",
        "QUORATE.READ app:k",
        "QUORATE.EXEC 0 3 SET app:k v",
        "QUORATE.EXEC 1 0 0 app:k",
    ],
)
def test_a_node_that_is_behind_grants_nothing_that_was_taken(secure, admin, line):
    app = Talk(secure, secure.followers[0], "app pw")
    hold_back(secure)
    assert admin("ACL SETUSER app resetkeys") == [b"OK"]
    assert app(line) == []
    secure.release()
    assert app.replies() == ["NOPERM"]
    assert admin("DBSIZE") == [0]


def test_a_node_that_is_behind_refuses_nothing_that_was_granted(secure, admin):
    app = Talk(secure, secure.followers[0], "app pw")
    new = Talk(secure, hold_back(secure))
    assert admin("ACL SETUSER app ~other <pw >new") == [b"OK"]
    assert app("SET other v") == new("AUTH app pw", "AUTH app new") == []
    secure.release()
    assert app.replies() == [b"OK"]
    assert new.replies() == ["WRONGPASS", b"OK"]


def test_the_first_password_shuts_out_open_connections(cluster):
    first = Talk(cluster, cluster.leader)
    right, wrong = (Talk(cluster, cluster.leader, f"default {word}") for word in ("pw", "any"))
    anonymous = Talk(cluster, hold_back(cluster))
    assert first("ACL SETUSER default >pw", "SET a 1") == [b"OK", b"OK"]
    assert anonymous("SET b 1", "APPEND b 1", "MSET b 1", "DEL a", "INCR b", "GET a") == []
    cluster.release()
    assert anonymous.replies() == ["NOAUTH"] * 6
    assert right("KEYS *") == [[b"a"]]
    assert wrong.client.is_closed


@pytest.mark.long
def test_an_old_password_on_a_node_without_a_leader_reaches_no_data(secure, admin):
    alone = secure.followers[0]
    secure.isolate(alone.id)
    assert admin("ACL SETUSER app <pw >new") == [b"OK"]
    assert Talk(secure, alone)("AUTH app new", wait=SECOND) == ["UNAVAILABLE"]
    secure.run_until_shed(alone)
    app = Talk(secure, alone, "app pw")
    assert app("PING", "SET app:k v", "GET app:k", wait=3 * SECOND) == [
        b"PONG",
        "NOTEXECUTED",
        "UNAVAILABLE",
    ]
    assert app("SET app:k v") == []
    secure.heal()
    secure.run(2 * SECOND)
    assert app.replies() == ["NOAUTH"]
    assert app.client.is_closed
    assert admin("DBSIZE") == [0]


def test_a_new_user_of_the_same_name_inherits_no_connection(secure, admin):
    app = Talk(secure, secure.followers[0], "app pw")
    hold_back(secure)
    assert admin("ACL DELUSER app", "ACL SETUSER app on >pw ~* +@all") == [1, b"OK"]
    assert app("SET app:k v") == []
    secure.release()
    secure.run(SECOND)
    assert app.replies() == ["NOAUTH"]
    assert app.client.is_closed


@pytest.mark.long
def test_a_login_outlasts_its_password_as_in_redis(secure, admin):
    app = Talk(secure, secure.leader, "app pw")
    assert admin("ACL SETUSER app off resetpass") == [b"OK"]
    assert app("SET app:k v") == [b"OK"]
    assert admin("CLIENT KILL USER app") == [1]
    secure.run(SECOND)
    assert app.client.is_closed


def test_a_client_sees_its_own_change_at_once(secure):
    admin = Talk(secure, secure.followers[0], "secret")
    assert admin("PING", "ACL SETUSER default -ping", "PING") == [b"PONG", b"OK", "NOPERM"]


def test_a_transaction_is_refused_as_a_whole(secure, admin):
    app = Talk(secure, secure.leader, "app pw")
    assert app("MULTI", "SET app:k v", "SET k v", "EXEC") == [
        b"OK",
        b"QUEUED",
        "NOPERM",
        "EXECABORT",
    ]
    app("MULTI", "SET app:k v", "INCR app:n")
    assert admin("ACL SETUSER app -incr") == [b"OK"]
    assert app("EXEC", "DBSIZE") == ["NOPERM", 0]


@pytest.mark.long
def test_sessions_belong_to_their_user(secure, admin):
    assert admin("ACL SETUSER app -@all +set") == [b"OK"]
    app = Talk(secure, secure.leader, "app pw")
    (own,), (other,) = app("QUORATE.SESSION"), admin("QUORATE.SESSION")
    assert app(f"ONCE {own} 2 0 SET app:k v", f"ONCE {own} 1 0 SET k v") == [b"OK", "NOPERM"]
    assert app(f"ONCE {own} 1 1 SET k v") == ["STALE"], "a fence needs no permission"
    assert app(f"ONCE {other} 9 8 SET app:k v") == ["SESSIONEXPIRED"]
    assert admin(f"ONCE {other} 1 0 INCR n", f"ONCE {own} 3 0 INCR n") == [1, "SESSIONEXPIRED"]


@pytest.mark.long
@pytest.mark.parametrize("write", ["APPEND k x", "INCR k", "QUORATE.EXEC 0 2 INCR k"])
def test_a_write_is_repeated_across_the_raise_to_level_4(write):
    cluster = secure_cluster(levels=Levels(1, 3))
    assert Talk(cluster, cluster.leader)("GET k") == ["NOAUTH"]
    before = Talk(cluster, cluster.leader, "secret")
    once = f"ONCE {before('QUORATE.SESSION')[0]} 1 0"
    reply = before(f"{once} {write}")
    for server in cluster.up:
        restart(cluster, server, levels=LEVELS)
    cluster.run(3 * SECOND)
    after = Talk(cluster, cluster.leader, "secret")
    assert after("QUORATE.LEVEL RAISE", wait=5 * SECOND) == [b"OK"]
    assert not cluster.leader.node.state.machine.users.is_open
    assert after(f"{once} {write}", f"{once} SET k other") == [*reply, "MISMATCH"]


@pytest.mark.long
@pytest.mark.parametrize("has_snapshot", [False, True])
def test_a_node_that_starts_alone_answers_its_administrator(secure, admin, has_snapshot):
    if has_snapshot:
        admin("BGSAVE", wait=SECOND)
    assert admin("ACL SETUSER default resetpass >new") == [b"OK"]
    alone = secure.leader
    secure.isolate(alone.id)
    restart(secure, alone)
    secure.run(SECOND)
    assert Talk(secure, alone)("AUTH secret", "QUORATE.STATUS") == ["UNAVAILABLE", "NOAUTH"]
    assert Talk(secure, alone, "app pw")("QUORATE.STATUS") == ["NOPERM"]
    assert b'"role"' in Talk(secure, alone, "new")("QUORATE.STATUS")[0]
    secure.heal()
    secure.run(3 * SECOND)
    assert len({server.node.state.digest() for server in secure.up}) == 1


@pytest.mark.long
def test_a_snapshot_from_the_leader_brings_users_and_settings():
    cluster = secure_cluster(snapshots=SnapshotSettings(max_raft_state=4096))
    admin, behind = Talk(cluster, cluster.leader, "secret"), cluster.followers[0]
    assert admin("ACL SETUSER old on >pw +@all", wait=SECOND) == [b"OK"]
    old, old_state = Talk(cluster, behind, "old pw"), behind.node.state
    cluster.isolate(behind.id)
    changes = ("ACL DELUSER old", "ACL SETUSER new on >pw +@all", "CONFIG SET compare-period-s 7")
    assert admin(*changes) == [1, b"OK", b"OK"]
    assert admin("SET large " + "x" * 5000, wait=2 * SECOND) == [b"OK"]
    cluster.heal()
    cluster.run(5 * SECOND)
    assert behind.node.state is not old_state
    assert [*behind.store.users.by_name] == [b"default", b"new"]
    assert old.client.is_closed
    assert Talk(cluster, behind, "new pw")("PING") == [b"PONG"]
    assert behind.node.status().comparison.period_s == 7


@pytest.mark.usefixtures("admin")
def test_a_damaged_copy_of_the_users_is_made_anew(secure):
    node = secure.followers[0]
    node.disk.files.open("users").write_at(10, b"damage")
    restart(secure, node)
    assert "users is damaged" in node.store.warnings[0]
    secure.run(SECOND)
    restart(secure, node)
    assert b"app" in node.store.users.by_name


@pytest.mark.long
def test_a_lost_password_is_reset_once(secure, admin):
    assert admin("ACL SETUSER default reset") == [b"OK"]
    restart(secure, secure.followers[0], admin_password=b"again", resets_admin=True)
    secure.run(SECOND)
    again = Talk(secure, secure.leader, "again")
    assert again("ACL USERS", "ACL SETUSER default resetpass >third", wait=9 * SECOND) == [
        [b"app", b"default"],
        b"OK",
    ]
    assert Talk(secure, secure.followers[0])("AUTH again", "AUTH third") == ["WRONGPASS", b"OK"]


def test_denial_keeps_its_timestamps(secure, admin):
    """They were computed from two rounded clocks for each reply, and so moved by a millisecond."""
    secure.run(500)  # to the middle of a millisecond
    assert admin("AUTH app wrong") == ["WRONGPASS"]
    shown = set()
    for _ in range(5):
        ((entry,),) = admin("ACL LOG", wait=SECOND // 10 + 300)
        fields = dict(zip(entry[::2], entry[1::2], strict=True))
        shown.add((fields[b"timestamp-created"], fields[b"timestamp-last-updated"]))
    assert len(shown) == 1


def test_passwords_reach_no_disk_no_error_and_no_line_of_the_log(secure, admin):
    assert admin("ACL SETUSER a\x1b >hunter2", "ACL SETUSER b hunter2") == [b"OK", "ERR"]
    admin.send(
        "ACL SETUSER b <hunter2", "ACL SETUSER b (+get >hunter2)", "AUTH a hunter2", "ACL LOG"
    )
    secure.settle()
    assert b"hunter2" not in admin.client.take()
    files = secure.leader.disk.files
    stored = b"".join(files.open(name).read_all() for name in files.names())
    assert hash_password(b"hunter2") in stored
    assert b"hunter2" not in stored
    assert (
        secure.leader.audit[-1] == r"user default at 10.0.0.1:5000 sent: ACL SETUSER 'a\x1b' #..."
    )


def test_changes_of_members_are_logged(secure, admin):
    leader, other = secure.leader, secure.followers[0].id
    assert Talk(secure, leader, "app pw")(f"QUORATE.MEMBER REMOVE {other}") == ["NOPERM"]
    assert admin(f"QUORATE.MEMBER REMOVE {other}") == [b"OK"]
    assert leader.audit[-1] == f"user default at 10.0.0.1:5000 sent: QUORATE.MEMBER REMOVE {other}"


# ---------------------------------------------------------------------- refusals cost little


@pytest.mark.long
@pytest.mark.parametrize("address", ["10.0.0.9:{}", "[2001:db8::{}]:5000"])
def test_guesses_are_slow_from_any_number_of_connections(secure, admin, address):
    guessers = [Talk(secure, secure.leader, address=address.format(n)) for n in range(20)]
    for number, guesser in enumerate(guessers):
        guesser.send(*[f"AUTH guess-{number}-{n}" for n in range(50)])
    secure.run(10 * SECOND)
    checked = [each for guesser in guessers for each in guesser.replies()].count("WRONGPASS")
    assert FREE_FAILURES < checked < 25
    assert b"acl_access_denied_auth:%d\r" % checked in admin("INFO stats")[0]
    assert Talk(secure, secure.leader)("AUTH secret", wait=0) == [b"OK"], (
        "other addresses do not wait"
    )


@pytest.mark.usefixtures("admin")
def test_a_transaction_does_not_speed_up_guesses(secure):
    app = Talk(secure, secure.leader, "app pw")
    replies = app("MULTI", *[f"AUTH guess-{n}" for n in range(50)], "AUTH secret", "EXEC")[-1]
    assert [str(each).split()[0] for each in replies[FREE_FAILURES:]] == ["TRYAGAIN"] * 46


@pytest.mark.long
def test_an_outdated_program_does_not_hold_up_its_neighbours(secure):
    outdated = Talk(secure, secure.leader)
    assert len(outdated(*["AUTH old"] * 100, wait=10 * SECOND)) < 25
    assert Talk(secure, secure.leader)("AUTH secret") == [b"OK"]


@pytest.mark.long
@pytest.mark.parametrize("line", ["GET k", "NONSENSE", "RESET"])
def test_strangers_share_a_limit_on_replies(secure, admin, line):
    strangers = [Talk(secure, secure.leader) for _ in range(3)]
    for stranger in strangers:
        stranger.send(*[line] * REFUSALS_PER_S)
    secure.run(SECOND // 10)
    answered = sum(len(stranger.replies()) for stranger in strangers)
    assert REFUSALS_PER_S < answered <= 1.1 * REFUSALS_PER_S + 3 * (FREE_REFUSALS + 1)
    assert admin("NONSENSE", "SET k v") == ["ERR", b"OK"]


def test_a_stranger_cannot_send_a_large_request(secure):
    large = encode("SET", "k", bytes(100_000))
    stranger, known = Talk(secure, secure.leader), Talk(secure, secure.leader)
    stranger.client.send_raw(large[:50_000])
    known.client.send_raw(encode("AUTH", "secret") + large[:50_000], large[50_000:])
    secure.settle()
    assert stranger.replies() == ["NOAUTH"]
    assert stranger.client.is_closed
    assert known.replies() == [b"OK", b"OK"]


def test_strangers_make_room_for_new_connections():
    cluster = secure_cluster(limits=NodeLimits(max_connections=3))
    first = Talk(cluster, cluster.leader, "secret")
    strangers = [Talk(cluster, cluster.leader) for _ in range(5)]
    assert Talk(cluster, cluster.leader, "secret")("PING") == first("PING") == [b"PONG"]
    assert [each.client.is_closed for each in strangers] == [True] * 4 + [False]


def test_connections_from_before_the_first_password_make_room_too():
    cluster = Cluster(limits=NodeLimits(max_connections=2))
    leader = cluster.run_until_led()
    idle = Talk(cluster, leader)
    assert Talk(cluster, leader)("ACL SETUSER default >pw") == [b"OK"]
    Talk(cluster, leader, "pw")
    assert idle.client.is_closed


def test_errors_of_strangers_delay_no_user(secure, admin):
    Talk(secure, secure.leader)(*["NONSENSE"] * 2 * REFUSALS_PER_S, wait=0)
    assert len(admin(*["NONSENSE"] * 100, wait=0)) == 100


# ---------------------------------------------------------------------- ways around a check


def test_any_password_ends_with_the_first_one_on_a_node_that_is_behind(cluster):
    """Its requests named the user `default`, so the log took them for the administrator's."""
    right, wrong = (Talk(cluster, cluster.followers[0], f"default {word}") for word in ("pw", "x"))
    assert right("GET a") == wrong("GET a") == [None]
    hold_back(cluster)
    assert Talk(cluster, cluster.leader)("ACL SETUSER default >pw") == [b"OK"]
    assert right("SET a 1") == wrong("SET b 1") == []
    cluster.release()
    assert (right.replies(), wrong.replies()) == ([b"OK"], ["NOAUTH"])


@pytest.mark.long
@pytest.mark.parametrize("line", ["ACL SETUSER", "ACL DELUSER none", "ACL SETUSER other"])
def test_only_setting_the_first_password_keeps_a_client_in(cluster, line):
    early = Talk(cluster, cluster.leader)
    early(line)
    assert Talk(cluster, cluster.leader)("ACL SETUSER default >pw") == [b"OK"]
    assert early("GET k") == ["NOAUTH"]


def test_a_read_index_does_not_count_for_later_requests(secure, admin):
    """A transport may deliver data after it was asked to pause."""
    behind = hold_back(secure)
    late = Talk(secure, behind)
    late("PING", wait=0)
    earlier = secure.take_held()
    assert admin("ACL SETUSER app resetpass", wait=SECOND // 20) == [b"OK"]
    data = encode("AUTH", "app", "pw") + encode("SET", "app:k", "v")
    behind.node.gateway.clients.client_data(late.client.id, data, secure.now)
    for packet in earlier:
        secure.hand_over(packet)
    secure.settle()
    secure.release()
    assert late.replies() == ["NOAUTH", "WRONGPASS", "NOAUTH"]


def test_a_right_login_outlasts_changes_from_before_it(secure, admin):
    alone = secure.followers[0]
    secure.isolate(alone.id)
    assert admin("ACL DELUSER app", "ACL SETUSER app on >pw ~* +@all") == [1, b"OK"]
    app = Talk(secure, alone, "app pw")
    secure.heal()
    assert app("SET k v", wait=2 * SECOND) == [b"OK"]


def test_a_login_in_a_transaction_is_checked_by_the_present_users(secure):
    """A wrong one was answered `UNAVAILABLE` in a healthy cluster."""
    (reply,) = Talk(secure, secure.leader, "secret")("MULTI", "AUTH app wrong", "EXEC")[-1]
    assert str(reply).startswith("WRONGPASS")


def test_a_question_needs_the_permission_for_its_command(secure, admin):
    assert admin("ACL SETUSER app +quorate.ask") == [b"OK"]
    app = Talk(secure, secure.leader, "app pw")
    assert app("QUORATE.ASK 1 QUORATE.MEMBER REMOVE 2", "QUORATE.READ app:k k") == ["NOPERM"] * 2


def test_the_log_shows_whole_rules_and_errors_show_no_hash(secure, admin):
    assert admin("ACL SETUSER b (~(> ~* +@all)") == [b"OK"]
    assert "+@all" in secure.leader.audit[-1]
    admin.client.send("ACL", "SETUSER", "b", b"on #" + hash_password(b"pw"))
    secure.settle()
    assert b"'on #...'" in admin.client.take()


# ---------------------------------------------------------------------- input without a login


@pytest.mark.parametrize("filler", [b"\n", b"*0\r\n"])
def test_input_without_a_request_counts_as_a_refusal(secure, filler):
    """Empty lines have no reply, so one stranger could keep a node parsing them for ever."""
    stranger, admin = Talk(secure, secure.leader), Talk(secure, secure.leader, "secret")
    for talk in (stranger, admin):
        talk.client.send_raw(*[filler] * (FREE_REFUSALS + REFUSALS_PER_S + 1))
    assert (stranger("PING", wait=0), admin("PING", wait=0)) == ([], [b"PONG"])
    assert stranger() == ["NOAUTH"]


def test_little_is_parsed_before_the_login(secure):
    """A node parsed 2,000 short lines for each new connection, which took 10 ms and 190 KiB."""
    clients = Clients(secure.leader.node.gateway, on_data=lambda: None, on_event=lambda: None)
    data = b"AUTH wrong\n" + b"a\n" * UNAUTHENTICATED_SLICE_BYTES
    clients.read_buffer()[: len(data)] = data
    clients.data(clients.connected(SimpleNamespace(pause_reading=lambda: None)), len(data))
    assert clients.has_unprocessed_data


@pytest.mark.long
def test_only_some_strangers_wait_after_their_errors(secure, admin):
    """Each turn looks at all paused connections: 900 strangers added 8 ms to every command."""
    Talk(secure, secure.leader)(*["PING"] * 2 * REFUSALS_PER_S, wait=0)
    strangers = [Talk(secure, secure.leader) for _ in range(MAX_WAITING_UNAUTHENTICATED + 4)]
    for stranger in strangers:
        stranger.send(*["PING"] * 2 * FREE_REFUSALS)
    assert admin("PING", wait=0) == [b"PONG"]
    ended = [stranger for stranger in strangers if stranger.client.is_closed]
    assert [stranger.replies() for stranger in ended] == [["NOAUTH"] * (FREE_REFUSALS + 1)] * 5
    assert Talk(secure, secure.leader, "secret")("PING") == [b"PONG"]
    secure.run(3 * SECOND)
    late = Talk(secure, secure.leader)
    assert len(late(*["PING"] * 2 * REFUSALS_PER_S, wait=3 * SECOND)) == 2 * REFUSALS_PER_S


def test_only_some_logins_wait_after_wrong_passwords(secure):
    Talk(secure, secure.leader)(*["AUTH old"] * 2 * FREE_FAILURES, wait=SECOND)
    outdated = [Talk(secure, secure.leader) for _ in range(MAX_WAITING_UNAUTHENTICATED + 1)]
    replies = [each("AUTH old", wait=0) for each in outdated]
    assert replies == [[]] * MAX_WAITING_UNAUTHENTICATED + [["TRYAGAIN"]]
    assert Talk(secure, secure.leader)("AUTH secret", wait=0) == [b"OK"]


def test_users_of_valkey_are_accepted_unless_limited_to_databases():
    cluster = Cluster(1)
    client = cluster.run_until_led().connect()
    listed = "on ~* alldbs +@all -commandlog|get -script|show (~a resetchannels alldbs -@all +get)"
    client.send("ACL", "SETUSER", "app", *listed.split())
    for rule in ("db=0,1", "resetdbs", "(~a DB=0 +get)"):
        client.send("ACL", "SETUSER", "app", rule)
    cluster.settle()
    accepted, *refused = client.take_replies()
    assert accepted == b"OK"
    assert [str(reply).count("for single databases") for reply in refused] == [1, 1, 1]


def test_a_password_without_a_name_may_be_that_of_a_restricted_user(secure, admin):
    admin("ACL SETUSER password-only on >plain ~app:* +@read +acl|whoami")
    client = Talk(secure, secure.followers[0], "plain")
    assert client("ACL WHOAMI", "GET app:k", "GET k") == [b"password-only", None, "NOPERM"]
    assert client("AUTH pw") == ["WRONGPASS"], "the password of another user"
    admin("ACL SETUSER password-only nopass")
    assert client("AUTH typo") == ["WRONGPASS"]
