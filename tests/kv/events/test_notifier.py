"""Key-space events that depend on time, limits and snapshots; `like_redis` has the others."""

import pytest
from tests.kv.events.key_events import subscribe, take_messages
from tests.kv.server import Server

from quorate.kv.data.events.notifier import parse_classes
from quorate.kv.data.events.records import MessagesDropped
from quorate.kv.data.keyspace import MAX_FREED
from quorate.kv.errors import RefusedError
from quorate.protocol.replies import OK


@pytest.fixture
def server():
    server = Server()
    subscribe(server, "AnK")
    return server


def events(server, key=b"k"):
    return b" ".join(name for channel, name in take_messages(server) if channel.endswith(key))


def pass_time(server):
    take_messages(server)
    server.now_ms += 100


def test_expired_is_published_when_the_key_is_freed(server):
    server.write("SET", "k", "v", "PX", 5)
    server.write("SWAPDB", 0, 3)
    pass_time(server)
    server.enter()
    assert take_messages(server) == [(b"__keyspace@3__:k", b"expired")]


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("SET k v", b"expired new set"),
        ("APPEND k v", b"expired new append"),
        ("RPUSH k v", b"expired new rpush"),
        ("RENAME other k", b"expired new rename_to"),
        ("DEL k", b"expired"),
    ],
)
@pytest.mark.long
def test_expired_is_published_once_if_the_key_is_replaced_before_that(server, command, expected):
    server.write("SET", "other", "v")
    server.transact(*[("SET", number, "v", "PX", 1) for number in range(MAX_FREED)])
    server.write("SET", "k", "v", "PX", 5)
    pass_time(server)
    server.write(*command.split())
    assert events(server) == expected
    pass_time(server)
    server.enter()
    assert events(server) == b""


def test_shortcut_of_set_publishes_expired(server):
    subscribe(server, "Kx")
    server.transact(*[("SET", number, "v", "PX", 1) for number in range(MAX_FREED)])
    server.write("SET", "k", "v", "PX", 5)
    pass_time(server)
    server.write("SET", "k", "v")
    assert events(server) == b"expired"


def test_fields_expire_as_in_redis(server):
    server.write("HSET", "k", "a", 1, "b", 2)
    server.write("HPEXPIRE", "k", 50, "FIELDS", 1, "a")
    server.write("HPEXPIRE", "k", 150, "FIELDS", 1, "b")
    for expected in (b"hexpired", b"hexpired del"):
        pass_time(server)
        server.enter()
        assert events(server) == expected


def test_field_that_is_set_again_before_it_is_freed_has_expired(server):
    server.transact(*[("SET", number, "v", "PX", 1) for number in range(MAX_FREED)])
    server.write("HSET", "k", "a", 1, "b", 2)
    server.write("HPEXPIRE", "k", 5, "FIELDS", 1, "a")
    pass_time(server)
    server.write("HSET", "k", "a", 3)
    assert events(server) == b"hexpired hset"


def test_script_that_is_undone_publishes_nothing(server):
    server.configure("max-work-ms", 10)
    server.write("EVAL", "redis.call('SET', 'k', 1) while true do end", 0)
    assert take_messages(server) == []


def test_restored_keys_are_not_new_and_later_ones_are(server):
    server.write("SET", "k", "v")
    sections = list(server.machine.snapshot())
    restored = Server()
    restored.machine.listen()
    for section in [*sections, *sections[:1]]:  # the keys come again, after the setting
        restored.machine.restore(section)
    assert take_messages(restored) == []
    restored.write("SET", "2k", "v")
    assert events(restored) == b"new set"


def test_work_is_equal_whether_or_not_a_node_listens(server):
    server.write("SET", "k", "v", "PX", 5)
    restored, plain = server.restart(), Server()
    for each in (server, restored, plain):
        each.now_ms += 10
        each.write("MSET", "a", 1, "b", 2)
    assert server.machine.entry_steps == restored.machine.entry_steps > plain.machine.entry_steps


def test_patterns_that_take_too_long_drop_events_and_not_the_command():
    server = Server()
    server.configure("max-work-ms", 10)
    subscribe(server, "K$", *[b"*%d*" % number for number in range(100)])
    assert server.write("MSET", *range(2_000)) is OK
    assert server.read("DBSIZE") == 1_000
    assert server.machine.take_events()[-1] == MessagesDropped()
    assert server.machine.is_entry_spent
    server.write("SET", "k1", "v")
    assert events(server, b"k1") == b"set"


@pytest.mark.parametrize(("text", "reason"), [(b"KEm", "'m' is not supported"), (b"k", "Invalid")])
def test_misses_and_unknown_classes_are_refused(text, reason):
    with pytest.raises(RefusedError, match=reason):
        parse_classes(text)


@pytest.mark.parametrize(("level", "left"), [(7, 300), (8, 0)])
@pytest.mark.long
def test_events_that_cannot_be_held_back_do_not_undo_a_removal(level, left):
    server, keys = Server(level), [b"%060000d" % number for number in range(300)]
    server.transact(*[("SET", key, 1) for key in keys])
    server.configure("maxmemory", "60mb")
    subscribe(server, "Kg")
    server.transact(*[("DEL", key) for key in keys])
    assert server.read("DBSIZE") == left
    assert (MessagesDropped() in server.machine.take_events()) == (level == 8)
