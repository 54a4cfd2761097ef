"""Rules, refusals, categories and rights on keys are those of an unmodified Redis."""

from contextlib import closing

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.examples import few_examples
from tests.kv.lua.script_calls import LIBRARY, PCALL
from tests.kv.redis_server import VERSION, needs_redis, running_redis
from tests.node.commands.both import Both, calls_of
from tests.node.memory_cluster import Cluster

from quorate.kv.acl.users import hash_password
from quorate.kv.definitions.access import CATEGORIES
from quorate.node.calls.traits import Trait
from quorate.node.parts import COMMAND_TABLE
from quorate.wire.announcement import LEVELS

pytestmark = [needs_redis(7, 2), pytest.mark.long]

COMMANDS = COMMAND_TABLE.at(LEVELS.highest).values()


@pytest.fixture(scope="module")
def both():
    cluster = Cluster(1)
    cluster.run_until_led()
    with running_redis() as connect:
        yield lambda: closing(Both(cluster, connect))


@pytest.fixture(scope="module")
def admin(both):
    with both() as admin:
        yield admin


# ---------------------------------------------------------------------- every command


@pytest.fixture(scope="module")
def shared(admin):
    """What Redis says of each command and subcommand that both have."""
    names = [name for command in COMMANDS for name in command.subcommand_rules() or [command.name]]
    infos = admin.redis.execute("COMMAND", "INFO", *names)
    return {name: info for name, info in zip(names, infos, strict=True) if info}


@pytest.mark.parametrize("category", [each for each in CATEGORIES if each != "quorate"])
def test_each_command_of_a_category_is_refused(both, admin, shared, category):
    ours, theirs = (
        {name.decode() for name in names} & shared.keys()
        for names in admin.each("ACL", "CAT", category)
    )
    if category == "blocking" and VERSION > (7, 2):
        theirs -= {"wait", "waitaof"}
    assert ours == theirs
    admin("ACL", "SETUSER", "u", "reset", "on", "nopass", "~*", "+@all", f"-@{category}")
    with both() as user:
        user("AUTH", "u", "any")
        for name in sorted(ours - {"multi"}):  # `EXEC` reports that denial
            if b"no_auth" not in shared[name][2]:
                words = next(calls_of(admin.redis, name))
                words += ["1"] * (abs(shared[name][1]) - len(words))
                # Redis forbids DEBUG by its configuration first.
                reply = user.ours(*words) if name == "debug" else user(*words)
                assert f"NOPERM User u has no permissions to run the '{name}' command" in reply


def test_categories_and_commands_of_quorate(both, admin):
    ours, theirs = admin.each("ACL", "CAT")
    assert ours == [*theirs, b"quorate"]
    admin.ours("ACL", "SETUSER", "u", "reset", "on", "nopass", "~*", "+@all", "-@quorate")
    with both() as user:
        user.ours("AUTH", "u", "any")
        for command in COMMANDS:
            if command.name == "quorate.feed":  # it works on streams, and has their categories
                continue
            if command.group == "quorate" and Trait.NO_RULE not in command.traits:
                arguments = ["1"] * (abs(command.syntax.arity) - 1)
                assert user.ours(command.name, *arguments).startswith("NOPERM")


def test_each_key_of_each_command_needs_the_same_rights(admin, shared):
    for name, rule in {
        "none": "",
        "reader": "%R~tested",
        "writer": "%W~tested",
        "full": "~tested",
    }.items():
        admin("ACL", "SETUSER", name, "+@all", "~key-*", rule)
    replies = {
        words: admin.each("ACL", "DRYRUN", *words)
        for name in shared
        for call in calls_of(admin.redis, name)
        for position, word in enumerate(call)
        if word.startswith("key-") and (name, len(call)) != ("pfmerge", 2)  # Redis misses that key
        for user in ("none", "reader", "writer", "full")
        for words in [(user, *call[:position], "tested", *call[position + 1 :])]
    }
    assert len(replies) > 500
    differing = {words[:2] for words, pair in replies.items() if pair[0] != pair[1]}
    # Redis lets a user who may only write a key read it with these commands.
    assert {(user, name.lower()) for user, name in differing} - {("writer", "zadd")} == {
        ("writer", "xautoclaim"),
        ("writer", "xclaim"),
    }


# ---------------------------------------------------------------------- generated rules


def one_of(text):
    return st.sampled_from(text.split())


selector_rules = st.one_of(
    st.tuples(
        one_of("+ + -"),
        one_of(
            "@all @read @write @STRING @fast @keyspace @dangerous get SET del copy mset incr "
            "client client|getname client|setname object object|encoding echo echo|a echo|B get|a"
        ),
    ).map("".join),
    st.tuples(one_of("~ ~ %R~ %w~ %RW~"), one_of(r"* a b a* ?b [ab] [^a]* *:1 \a")).map("".join),
    one_of("allkeys resetkeys allcommands nocommands allchannels resetchannels &* &a &b*"),
)
rules = st.one_of(
    selector_rules,
    st.lists(selector_rules, max_size=4).map(lambda inner: f"({' '.join(inner)})"),
    one_of(
        f"on OFF nopass resetpass reset clearselectors >p >q <p #{hash_password(b'q').decode()} "
        f"!{hash_password(b'q').decode()} sanitize-payload skip-sanitize-payload"
    ),
    one_of(
        "x + - ~ & +none +@none -@ +get| +none|a +client|none +client|id|a +get|a|b %X~a %RR~a "
        "#1 ( ) (+get ~a) (on) ((+get))"
    ),
)
keys = one_of("a b ab b:1")
calls = st.one_of(
    st.tuples(one_of("GET DEL INCR STRLEN EXISTS GETDEL ECHO TYPE PERSIST"), keys),
    st.tuples(one_of("MGET DEL COPY RENAME"), keys, keys),
    st.tuples(st.just("SET"), keys, st.just(1), one_of("GET NX")),
    st.tuples(st.just("MSET"), keys, st.just(1), keys, st.just(2)),
    st.sampled_from([("CLIENT", "GETNAME"), ("OBJECT", "ENCODING", "a"), ("FLUSHDB",), ("GET",)]),
    st.sampled_from([("ACL", "WHOAMI"), ("DBSIZE",)]),
)


def set_user(admin, change):
    ours, theirs = admin.each("ACL", "SETUSER", "u", *change)
    if "...'" in str(ours):  # in place of a password
        ours, theirs = ours.rpartition("'")[2], theirs.rpartition("'")[2]
    assert ours == theirs, change


@few_examples
@given(st.lists(st.lists(rules, max_size=4), max_size=6), st.lists(calls, max_size=4))
def test_rules_are_read_and_shown_alike(both, admin, changes, tried):
    admin.each("ACL", "DELUSER", "u")
    for change in changes:
        set_user(admin, change)
        admin("ACL", "GETUSER", "u")
    admin("ACL", "LIST")
    admin("ACL", "USERS")
    for call in (*tried, ("CLIENT", "NONE")):
        admin("ACL", "DRYRUN", "u", *call)
    with both() as user:
        user("AUTH", "u", "p")
        user("AUTH", "u", "q")


@few_examples
@given(
    one_of("+@all +@read +@write"),
    st.lists(st.lists(selector_rules, min_size=2, max_size=5), min_size=1, max_size=3),
    st.lists(st.lists(calls, min_size=1, max_size=3), min_size=1, max_size=3),
)
def test_calls_are_refused_and_logged_alike(both, admin, first, selectors, groups):
    admin("FLUSHALL")
    admin("ACL", "LOG", "RESET")
    set_user(admin, ["reset", "on", ">p", first, "~a", "(+multi +exec)"])
    for rule in (*selectors[0], *(f"({' '.join(each)})" for each in selectors[1:])):
        set_user(admin, [rule])
    with both() as user:
        user("AUTH", "u", "wrong")
        user("AUTH", "u", "p")
        for group in groups:
            for call in group if len(group) == 1 else [("MULTI",), *group, ("EXEC",)]:
                user(*call)
    ours, theirs = (
        [(entry[::2], entry[:10]) for entry in log]  # the other values are times and addresses
        for log in admin.each("ACL", "LOG")
    )
    assert ours == theirs


# ---------------------------------------------------------------------- scripts


def test_each_call_of_a_script_is_checked(admin, both):
    admin("ACL", "SETUSER", "lua", "on", "nopass", "+eval", "+@string", "+@transaction", "~lua:*")
    with both() as user:
        user("AUTH", "lua", "any")
        user("EVAL", PCALL, 1, "other", "PING")
        for call in ("SET lua:a 1", "GET other", "DEL lua:a", "PING", "TIME", "SELECT 1"):
            user("EVAL", PCALL, 0, *call.split())
            user("EVAL", "return redis.acl_check_cmd(unpack(ARGV))", 0, *call.split())
            admin("EVAL", PCALL, 0, "ECHO", "allowed")
            for words in (["MULTI"], ["EVAL", PCALL, 0, *call.split()], ["EXEC"]):
                user(*words)
    admin("ACL", "DELUSER", "lua")


def test_scripts_at_maxmemory(admin):
    admin("SET", "lua:full", 1)
    admin("CONFIG", "SET", "maxmemory", 1)
    try:
        admin("FUNCTION", "LOAD", LIBRARY)
        shebangs = [f"#!lua flags={flags}\n" for flags in ("allow-oom", "no-writes")]
        # Redis refuses other scripts before they write, and we by their growth.
        for beginning in ("redis.call('DEL', 'none') ", *shebangs):
            for name in ("GET", "INCR"):
                admin("EVAL", beginning + PCALL, 0, name, "lua:full")
    finally:
        admin("CONFIG", "SET", "maxmemory", 0)
