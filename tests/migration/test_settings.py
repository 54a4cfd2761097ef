"""An import names the settings and users that differ, and `--copy-settings` copies them."""

import re

import pytest
from tests.migration.live.test_shards import TAGS, redis_cluster
from tests.migration.sources import KINDS, Client, Import, running_source
from tests.support.in_process import quorate_text

from quorate.cli.shell.text import split_line
from quorate.migration.settings.configuration import Configuration, from_redis_6
from quorate.migration.settings.users import differing_users

pytestmark = [pytest.mark.processes, pytest.mark.long]
CACHE = ("--maxmemory-policy", "allkeys-lru", "--notify-keyspace-events", "Exm")
ODD_NAME = b"o'd\"d\xff\x1b"


@pytest.fixture(autouse=True)
def _default_settings(target):
    yield
    target.must("ACL", "SETUSER", "default", "nopass")
    target.must("ACL", "DELUSER", "nobody", *set(target.must("ACL", "USERS")) - {b"default"})
    target.must("CONFIG", "SET", "maxmemory-policy", "noeviction", "notify-keyspace-events", "")


def run(url, target, *options, status=0):
    ended = quorate_text("import", url, *options, "--servers", ",".join(target.servers))
    output = ended.stdout + ended.stderr
    assert ended.returncode == status, output
    assert not re.search(r"secret|[0-9a-f]{64}", output)
    return output


def setting(server, name):
    return server.must("CONFIG", "GET", name)[1].decode()


def add_user(server, line):
    server.must("ACL", "SETUSER", *line.split())


def allows(server, user, command):
    return "permissions" not in str(server.must("ACL", "DRYRUN", user, *command.split()))


def test_printed_commands_remove_the_differences(target):
    """An import used to drop the policy and the events, and then say that both sides are equal."""
    with running_source(*CACHE, "--maxmemory", "200mb", "--timeout", 300) as source:
        source.must("CONFIG", "SET", "slowlog-max-len", 100_000)
        source.must("ACL", "SETUSER", ODD_NAME, "on", ">secret", "~a'*", "+get", "(~b) &c +set)")
        add_user(source, "old on >secret ~old:* +@read")
        add_user(target, "old on nopass ~* &* +@all (~x +get)")
        output = run(source.url, target, "--switch")
        assert setting(target, "maxmemory-policy") == "noeviction"
        for text in ("maxmemory is", "timeout is", "notify-keyspace-events includes 'm'"):
            assert f"not copied: {text}" in output
        for line in re.findall(r"^    .*", output, re.MULTILINE):
            target.must(*split_line(line.encode() + b" >secret" * ("SETUSER" in line)))
        assert setting(target, "maxmemory-policy") == "allkeys-lru"
        assert allows(target, ODD_NAME, "SET b) v")
        assert not allows(target, "old", "GET x")
        source.must("CONFIG", "SET", "slowlog-max-len", setting(target, "slowlog-max-len"))
        assert "\n    " not in run(source.url, target, "--check")


@pytest.mark.parametrize("kind", [*KINDS, pytest.param("debian", marks=pytest.mark.soak)])
def test_settings_and_users_are_copied_at_the_switch(one_node, target, kind):
    with running_source(*CACHE, "--rename-command", "FLUSHALL", "", kind=kind) as source:
        with Import(source.url, target.servers, "--copy-settings") as running:
            running.await_caught_up()
            assert setting(target, "maxmemory-policy") == "noeviction"
            add_user(source, "shop on >secret ~shop:* +@all -acl (%R~prices:* +get)")
            running.switch()
        assert "'shop'" not in run(source.url, target, "--check")
    assert setting(target, "maxmemory-policy") == "allkeys-lru"
    assert setting(target, "notify-keyspace-events") == "xE"
    with Client(one_node.address(1)) as shop:
        shop.must("AUTH", "shop", "secret")
        shop.must("GET", "prices:tea")
        for command in ("SET prices:tea 1", "FLUSHALL", "QUORATE.STATUS", "PUBLISH c m"):
            assert "NOPERM" in str(shop.call(*command.split()))


@pytest.mark.parametrize("kind", [*KINDS, pytest.param("debian", marks=pytest.mark.soak)])
def test_categories_mean_the_same_as_in_the_source(target, kind):
    """Rules for categories are copied unchanged. The manual names the exception for `WAIT`."""
    with running_source(kind=kind) as source:
        categories = source.must("ACL", "CAT")
        theirs, ours = (
            {(name, each) for name in categories for each in side.must("ACL", "CAT", name)}
            for side in (source, target)
        )
    common = {command for _, command in theirs} & {command for _, command in ours}
    common -= {command.partition(b"|")[0] for command in common if b"|" in command}
    differing = {(name, command) for name, command in theirs ^ ours if command in common}
    assert differing <= {(b"blocking", b"wait"), (b"blocking", b"waitaof")}


def test_copies_keep_bgsave_and_cannot_manage_feeds(source, target):
    """A feed would show a tenant the keys of all other tenants."""
    add_user(source, "tenant on >secret ~*:one +@read +@write")
    add_user(source, "cron on >secret +bgsave")
    add_user(source, "operator on >secret +@admin -acl")
    run(source.url, target, "--switch", "--copy-settings")
    assert not allows(target, "tenant", "QUORATE.FEED ADD quorate:feed:one other 10")
    assert not allows(target, "tenant", "QUORATE.FEED DEL quorate:feed:one")
    for user in ("cron", "operator"):
        assert allows(target, user, "BGSAVE")
        assert not allows(target, user, "QUORATE.STATUS")
    assert "the user" not in run(source.url, target, "--check")


def test_printed_command_never_removes_a_password():
    source = Configuration(users={b"app": b"on nopass ~* +get".split()})
    cluster = Configuration(users={b"app": [b"on", b"#" + b"0" * 64]})
    (difference,) = differing_users(source, cluster, None)
    assert not {b"nopass", b"resetpass"} & set(difference.shown)
    assert "keeps the cluster's password" in difference.text


def test_rules_for_module_commands_are_dropped():
    rules = b"on nopass ~* +@all -@admin -@search -ft.dropindex (~a -@all +get +json.get)"
    source = Configuration(users={b"app": rules.split()})
    (difference,) = differing_users(source, Configuration(), None)
    assert b" ".join(difference.copy[3:]) == b"reset on nopass +@all -@admin ~* (-@all +get ~a)"


@pytest.mark.parametrize(
    ("rules", "release", "added"),
    [
        (b"+@all -@admin", "Redis 6.0.9", b"&*"),
        (b"-@all +@keyspace", "Redis 6.2.6", b"+select"),
        (b"-@all +@connection +select|1", "Redis 6.2.6", b"-select +select|1"),
    ],
)
def test_rules_of_redis_6_keep_their_meaning(rules, release, added):
    assert from_redis_6(rules.split(), release) == rules.split() + added.split()


def test_only_users_that_all_shards_share_are_copied(target):
    with redis_cluster(3) as nodes:
        for node, tag in zip(nodes, TAGS, strict=True):
            node.must("SET", tag, "v")
            add_user(node, "shared on >secret")
        add_user(nodes[0], "local on >secret ~* +@all")
        assert "(string 3)" in run(nodes[0].url, target, "--check", status=4)
        output = run(nodes[0].url, target, "--switch", "--copy-settings")
    assert "'local': it differs between the shards" in output
    assert "--cluster-enabled" in output
    assert target.must("ACL", "USERS") == [b"default", b"shared"]


def test_copying_neither_locks_out_nor_opens_the_cluster(target):
    with running_source(kind="valkey") as source:
        for line in ("mover off", "operator off", "guest on nopass +@all", "one on >secret db=1"):
            add_user(source, line)
        for line in ("mover on nopass ~* +@all", "operator on >other +@all", "default >admin"):
            add_user(target, line)
        before = target.must("ACL", "LIST")
        output = run(source.url, target, "--switch", "--copy-settings", "--user", "mover")
    assert target.must("ACL", "LIST") == before
    for name in ("default", "mover", "operator", "guest", "one"):
        assert f"not copied: the user '{name}'" in output
    assert not re.search(r"    ACL SETUSER (default|mover|one)", output)


def test_no_key_is_evicted_during_the_import(target):
    target.must("CONFIG", "SET", "maxmemory", "1mb", "maxmemory-policy", "allkeys-random")
    with running_source(*CACHE) as source:
        source.must("EVAL", "for i = 1, 400 do redis.call('SETRANGE', i, 10000, 'v') end", 0)
        dump = source.save()
        output = run(source.url, target, "--switch", "--copy-settings", status=1)
        assert "has reached its maxmemory" in output
        assert setting(target, "maxmemory-policy") == "allkeys-random"
        output = run(dump, target, "--replace")
    assert "imported keys are evicted" in output
    assert "files contain no users or settings" in output


def test_missing_permission_stops_copying_before_any_write(source, target):
    source.must("SET", "k", "v")
    add_user(target, "mover on nopass ~* +@all -acl|setuser")
    output = run(source.url, target, "--switch", "--copy-settings", "--user", "mover", status=1)
    assert "+acl|setuser. Nothing was written" in output
    add_user(target, "mover -@admin")
    add_user(source, "default -config -acl")
    output = run(source.url, target, "--switch", "--user", "mover")
    assert output.count("not compared: ") == 4


def test_failure_at_the_switch_keeps_the_data(source, target):
    source.must("SET", "k", "v")
    add_user(source, "shop on >secret")
    add_user(target, "mover on nopass ~* +@all")
    with Import(source.url, target.servers, "--copy-settings", "--user", "mover") as running:
        running.await_caught_up()
        add_user(target, "mover -acl|setuser")
        running.press_enter()
        assert "the data is complete" in running.error()
    assert target.must("GET", "k") == b"v"
