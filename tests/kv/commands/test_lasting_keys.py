"""Flushes and swaps leave locks in their database. They used to give a lock a second holder."""

import pytest
from tests.kv.server import Server

HOLDERS, QUEUE, NAMES = "quorate:lock:a:holders", "quorate:lock:a:queue", "quorate:locks"
LOCK_KEYS = sorted(key.encode() for key in (HOLDERS, QUEUE, NAMES))
COMMANDS = [("FLUSHALL",), ("FLUSHDB",), ("SWAPDB", 0, 1)]
CALL = "redis.call(unpack(ARGV))"


def add_lock(server):
    server.write("HSET", HOLDERS, "ann:1", 7)
    server.write("RPUSH", QUEUE, *range(2000))
    server.write("ZADD", NAMES, 1, "a")
    return server


def with_lock(*arguments):
    server = add_lock(Server(*arguments))
    server.write("MSET", "cached", 1, "quorate:locksmith", 1)
    return server


def keys(server, database=0):
    return sorted(server.read("KEYS", "*", database=database))


@pytest.mark.long
@pytest.mark.parametrize("command", COMMANDS)
def test_only_locks_stay(command):
    direct, scripted, transacted = with_lock().restart(), with_lock(), with_lock()
    direct.write(*command)
    scripted.write("EVAL", CALL, 0, *command)
    transacted.transact(command, ("RPUSH", QUEUE, "bob:1"), ("RPOP", QUEUE))
    for server in (direct, scripted, transacted):
        assert (keys(server), server.read("LLEN", QUEUE)) == (LOCK_KEYS, 2000)
        assert not set(LOCK_KEYS) & set(keys(server, 1))
        assert server.restart().machine.digest() == server.machine.digest()


@pytest.mark.parametrize("command", COMMANDS)
def test_level_10_keeps_nothing(command):
    server = with_lock(10)
    server.write(*command)
    assert keys(server) == []


def test_swap_leaves_each_database_its_own_locks():
    server = with_lock()
    server.write("HSET", HOLDERS, "bob:1", 8, database=1)
    server.write("SWAPDB", 0, 1)
    assert [server.read("HKEYS", HOLDERS, database=n) for n in (0, 1)] == [[b"ann:1"], [b"bob:1"]]


@pytest.mark.parametrize("command", COMMANDS)
def test_rollback_restores_the_keys_and_the_next_flush_finds_the_locks(command):
    server = with_lock()
    server.configure("max-work-ms", 100)
    before = keys(server)
    script = f"{CALL} redis.call('DEL', '{QUEUE}') return ('x'):rep(2^30)"
    assert "undone" in server.write("EVAL", script, 0, *command).text
    assert keys(server) == before
    server.write(*command)
    assert (keys(server), server.read("LLEN", QUEUE)) == (LOCK_KEYS, 2000)


def test_snapshot_that_began_before_a_flush_has_the_earlier_locks():
    server = with_lock()
    digest, sections = server.machine.digest(), server.machine.snapshot()
    server.write("SWAPDB", 0, 1)
    server.write("FLUSHALL")
    server.write("LPOP", QUEUE)
    assert server.restored(list(sections)).machine.digest() == digest


def test_memory_after_a_flush_is_that_of_the_locks():
    flushed, other = with_lock(), add_lock(Server())
    flushed.write("FLUSHALL")
    assert size_of(flushed) == size_of(other)


def size_of(server):
    return server.machine.figures(is_entry_open=False).data_bytes


@pytest.mark.long
@pytest.mark.parametrize("command", COMMANDS)
def test_node_that_has_restarted_moves_the_locks_alike(command):
    """A snapshot lists the keys in another order than that of their creation."""
    server = with_lock()
    for number in range(300):
        server.write("HSET", f"quorate:lock:{number}:holders", "ann:1", 7, database=number % 2)
    restarted = server.restart()
    for each in (server, restarted):
        each.write(*command)
    assert server.read("KEYS", "*") == restarted.read("KEYS", "*")
    assert server.machine.digest() == restarted.machine.digest()


@pytest.mark.parametrize("command", COMMANDS)
def test_watch_still_sees_a_change_before_a_flush(command):
    server = with_lock()
    watched = [(0, HOLDERS.encode(), *server.watch(HOLDERS.encode())[0])]
    server.write("HSET", HOLDERS, "bob:1", 8)
    server.write(*command)
    assert server.transact(watched=watched) != []


@pytest.mark.parametrize("command", COMMANDS)
def test_position_that_was_changed_in_place_advances_on_every_node(command):
    """Only a node that had restored the position from a snapshot advanced it."""
    server, stream, key = Server(), "quorate:feed:c", "quorate:consumer:a:c:"
    server.write("QUORATE.FEED", "ADD", stream, "c:", 100)
    server.write("APPEND", key, server.read("QUORATE.FEED", "POSITION", stream)[0])
    server.write("SET", "c:a", 1)
    end = server.read("QUORATE.FEED", "POSITION", stream)[0]
    for each in (server.restart(), server):
        each.write(*command)
        assert each.read("GET", key) == end
