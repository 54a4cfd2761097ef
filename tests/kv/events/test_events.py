"""What the state machine reports to its node."""

import pytest
from tests.kv.server import Server

from quorate.kv.acl.user_changes import SetAdmin
from quorate.kv.acl.users import FIRST_USERS, UsersChanged, hash_password
from quorate.kv.commands.keys import INTERNAL
from quorate.kv.data.events.records import (
    AllKeysChanged,
    KeyChanged,
    ScriptLogged,
    SettingsChanged,
    StateChange,
    WorkMeasured,
)
from quorate.kv.data.events.stream import KeyInterest
from quorate.kv.data.keyspace import Keyspace
from quorate.kv.data.settings import ClusterSettings
from quorate.kv.machine import KeyValueMachine
from quorate.kv.reads import Query

LOGGING = "redis.log(redis.LOG_DEBUG, 'dropped') redis.log(redis.LOG_NOTICE, 'kept') "
FIRST_EVENTS = [UsersChanged(FIRST_USERS), SettingsChanged(ClusterSettings())]
NEW_PERIOD = SettingsChanged(ClusterSettings(compare_period_s=5))


@pytest.fixture
def server():
    server = Server()
    server.machine.listen()
    assert server.machine.take_events() == FIRST_EVENTS
    return server


def test_no_event_is_kept_without_a_listener():
    server = Server()
    server.write("EVAL", LOGGING, 0)
    assert not server.machine.take_events()


def test_events_come_once_and_in_the_order_of_the_log(server):
    server.configure("compare-period-s", 5)
    server.write("SET", "k", "v")
    server.write("EVAL", LOGGING, 0)
    server.apply(SetAdmin(hash_password(b"secret"), False))
    settings, line, work, users = server.machine.take_events()
    assert (settings, line) == (NEW_PERIOD, ScriptLogged(b"kept"))
    assert isinstance(work, WorkMeasured)
    assert users == UsersChanged(server.machine.users)
    assert not server.machine.take_events()


def test_undone_script_reports_its_lines_and_its_work(server):
    server.configure("max-work-ms", 10)
    assert "undone" in server.write("EVAL", LOGGING + "while true do end", 0).text
    _, line, work = server.machine.take_events()
    assert line == ScriptLogged(b"kept")
    assert work.steps > 90_000


@pytest.mark.parametrize("is_undone", [False, True])
def test_change_waits_for_the_end_of_its_recording(is_undone):
    keyspace = Keyspace()
    keyspace.events.has_listener = True
    keyspace.begin_recording()
    keyspace.events.add(NEW_PERIOD)
    assert not keyspace.events.take()
    if is_undone:
        keyspace.undo()
    keyspace.end_recording()
    assert [*keyspace.events.take()] == ([] if is_undone else [NEW_PERIOD])


def test_restored_machine_reports_what_its_snapshot_has(server):
    server.configure("compare-period-s", 5)
    server.apply(SetAdmin(hash_password(b"secret"), False))
    restored = KeyValueMachine()
    restored.listen()
    restored.enter(index=server.index, date_ms=server.now_ms, level=server.level)
    for section in filter(None, server.machine.snapshot()):
        restored.restore(section)
    latest = {type(event): event for event in restored.take_events()}
    assert [*latest.values()] == [UsersChanged(server.machine.users), NEW_PERIOD]


def changes_after(server, *command):
    server.write(*command)
    return [event for event in server.machine.take_events() if isinstance(event, StateChange)]


@pytest.fixture
def interest(server):
    server.machine.report_keys(interest := KeyInterest())
    interest.add(b"k")
    return interest


@pytest.mark.usefixtures("interest")
@pytest.mark.parametrize(
    "command", ["SET k v", "MSET a 1 k 2", "APPEND k v", "RPUSH k a b", "RENAME other k"]
)
def test_change_of_a_wanted_key_is_one_event(server, command):
    assert not changes_after(server, "SET", "other", "v")
    assert changes_after(server, *command.split()) == [KeyChanged(b"k")]


@pytest.mark.usefixtures("interest")
def test_removal_expiry_and_flush_are_changes(server):
    assert not changes_after(server, "DEL", "k")
    changes_after(server, "SET", "k", "v")
    assert changes_after(server, "DEL", "k") == [KeyChanged(b"k")]
    changes_after(server, "SET", "k", "v", "PX", 5)
    server.now_ms += 10
    assert changes_after(server, "SET", "other", "v") == [KeyChanged(b"k")]
    assert changes_after(server, "SWAPDB", 0, 1) == [AllKeysChanged()]
    assert changes_after(server, "FLUSHALL") == [AllKeysChanged()]


def test_key_is_reported_until_each_request_for_it_is_removed(server, interest):
    interest.add(None)
    interest.remove(b"k")
    assert changes_after(server, "SET", "k", "v") == [KeyChanged(b"k")]
    interest.remove(None)
    assert not changes_after(server, "SET", "k", "v")


@pytest.mark.usefixtures("interest")
def test_author_of_a_write_changes_nothing_that_is_replicated(server):
    """With `NOLOOP`, the client's node counted more work for a `SET` than the other nodes did.

    It would have ended an entry at another command.
    """
    other = Server()
    server.machine.query(Query(INTERNAL.commands[b"AUTHOR"], [b"AUTHOR", b"0", b"7"]))
    assert changes_after(server, "SET", "k", "v" * 500) == [KeyChanged(b"k", 7)]
    other.write("SET", "k", "v" * 500)
    assert server.machine.entry_steps == other.machine.entry_steps
    assert changes_after(server, "SET", "k", "v") == [KeyChanged(b"k")]
