"""Which keys the policies evict, when, and that all nodes decide alike."""

from zlib import crc32

import pytest
from tests.kv.events.key_events import subscribe
from tests.kv.server import Server
from tests.support.slice_timers import run_in_slices

from quorate.kv.catalogue import COMMANDS
from quorate.kv.commands.keys import INTERNAL
from quorate.kv.data.events.records import KeyChanged, KeysRead
from quorate.kv.data.events.stream import KeyInterest
from quorate.kv.data.events.subscribers import CHANNEL
from quorate.kv.data.keyspace import KeyCounts, Keyspace
from quorate.kv.data.packing import KEY_BYTES
from quorate.kv.data.settings import EvictionPolicy
from quorate.kv.data.use_counters import LEAST_SLOTS
from quorate.kv.definitions.context import Random
from quorate.kv.definitions.settings import with_changes
from quorate.kv.eviction import SHRINK_STEPS, WRITE_STEPS, Victims
from quorate.kv.formats.entries import MarkReads, Shrink
from quorate.kv.formats.section import KeyspaceHash
from quorate.kv.reads import Query
from quorate.protocol.replies import NULL_ARRAY, OK, ErrorReply

KIB, MIB = 1024, 1024 * 1024
LIMIT = 100 * KIB
VALUE = b"v" * 800
"""About 100 keys with this value fit into `LIMIT`."""
POLICIES = [str(policy) for policy in EvictionPolicy if policy is not EvictionPolicy.NO_EVICTION]
VOLATILE = [policy for policy in POLICIES if policy.startswith("volatile")]


def cache(policy, limit=LIMIT):
    server = Server(max_value_bytes=64 * MIB)
    assert server.configure("maxmemory", limit, "maxmemory-policy", policy) == OK
    return server


def figures(server):
    return server.machine.figures(is_entry_open=False)


def fill(server, prefix, count, *options, value=VALUE, database=0):
    """Writes keys, and returns their names."""
    keys = [f"{prefix}{number}" for number in range(count)]
    for key in keys:
        assert server.write("SET", key, value, *options, database=database) == OK
    return keys


def contents(server):
    hashed = KeyspaceHash()
    for section in server.machine.snapshot():
        list(hashed.add(section))
    return hashed.digest()


def reported(server, *words, touches=True):
    """Returns the hashes that a client's read reports to the node."""
    server.machine.take_events()
    arguments = [word.encode() for word in words]
    server.machine.query(Query(COMMANDS[arguments[0]], arguments, user="", touches=touches))
    events = server.machine.take_events()
    return [each for event in events if isinstance(event, KeysRead) for each in event.key_hashes]


# ---------------------------------------------------------------------- victims


@pytest.mark.long
@pytest.mark.parametrize("policy", POLICIES)
def test_writes_succeed_at_the_cost_of_other_keys_in_all_databases(policy):
    server = cache(policy)
    server.machine.count_keys(counts := KeyCounts())
    locks = fill(server, "quorate:lock:", 10, "EX", 10)
    fill(server, "a", 60, "EX", 100, database=15)
    fill(server, "b", 200, "EX", 200)
    assert 0.95 * LIMIT < figures(server).data_bytes < LIMIT + 2 * len(VALUE)
    assert server.read("EXISTS", *locks) == len(locks)
    assert server.read("DBSIZE", database=15) < 30
    kept = sum(keys for keys, *_ in figures(server).databases)
    assert counts.evicted == 270 - kept


@pytest.mark.long
@pytest.mark.parametrize("policy", POLICIES)
def test_restored_machine_evicts_the_same_keys(policy):
    server = cache(policy, 60 * KIB)
    fill(server, "a", 350, "EX", 100, value=b"v")
    fill(server, "b", 40, "EX", 100, value=b"v", database=3)
    sections = server.machine.snapshot()
    digest, index = server.machine.digest(), server.index
    fill(server, "c", 60, "EX", 100, value=b"v")  # while the snapshot is taken
    restored = server.restored(sections)
    assert restored.machine.digest() == digest
    restored.index = index
    fill(restored, "c", 60, "EX", 100, value=b"v")
    assert restored.machine.digest() == server.machine.digest()
    assert contents(restored) == contents(server)


def test_counters_are_compared_and_go_with_their_policy():
    server, other = cache("allkeys-lru"), cache("allkeys-lru")
    for each, key_hash in ((server, 1), (other, 2**31)):
        fill(each, "k", 105)
        each.apply(MarkReads([key_hash]))
    assert server.machine.digest() != other.machine.digest()
    assert contents(server) != contents(other)
    server.configure("maxmemory-policy", "noeviction")
    server.write("FLUSHALL")
    assert sum(map(len, server.machine.snapshot())) < LEAST_SLOTS


@pytest.mark.long
@pytest.mark.parametrize("policy", [policy for policy in POLICIES if policy[-3:] in {"lru", "lfu"}])
@pytest.mark.parametrize("use", ["read", "script", "write"])
def test_keys_in_use_stay(policy, use):
    server = cache(policy)
    fill(server, "old", 110, "EX", 100)
    hot = fill(server, "hot", 5, "EX", 100)
    for round_ in range(25):
        if use == "read":
            server.apply(MarkReads([crc32(key.encode()) for key in hot]))
        elif use == "script":
            server.write("EVAL", "for i = 0, 4 do redis.call('GET', 'hot' .. i) end", 0)
        else:
            server.transact(*[("SET", key, VALUE, "KEEPTTL") for key in hot])
        fill(server, f"new{round_}:", 8, "EX", 100)
    assert server.read("EXISTS", *hot) == len(hot)
    assert server.read("TTL", hot[0]) == 100


@pytest.mark.parametrize("size", ["1GiB", "1.5gb", "1t"])
def test_level_9_accepts_only_the_units_of_redis(size):
    assert Server(9).configure("maxmemory", size) != OK
    assert Server(10).configure("maxmemory", size) == OK


@pytest.mark.parametrize(
    ("policy", "subcommand", "reason"),
    [
        ("allkeys-lfu", "IDLETIME", "is selected, idle time"),
        ("volatile-lfu", "IDLETIME", "is selected, idle time"),
        ("allkeys-lru", "FREQ", "is not selected, access frequency"),
    ],
)
def test_object_names_the_policy_as_redis_does(policy, subcommand, reason):
    """The error used to deny that uses are counted, although LFU counts them."""
    of_redis = (
        f"An LFU maxmemory policy {reason} not tracked. Please note that when switching between "
        "policies at runtime LRU and LFU data will take some time to adjust."
    )
    released = "Quorate does not count when or how often a key is used"
    for level, text in {9: released, 10: of_redis}.items():
        server = Server(level)
        server.configure("maxmemory-policy", policy)
        server.write("SET", "k", "v")
        assert server.read("OBJECT", subcommand, "k") == ErrorReply("ERR", text)
        assert server.read("OBJECT", subcommand, "missing") is None


def test_lfu_prefers_a_frequent_key_to_a_recent_one():
    server = cache("allkeys-lfu")
    fill(server, "old", 120)
    for _ in range(20):
        server.write("SET", "frequent", VALUE)
    assert server.read("OBJECT", "FREQ", "frequent") == 15
    recent = fill(server, "recent", 400)
    assert server.read("EXISTS", "frequent") == 1
    assert server.read("EXISTS", *recent[:100]) == 0


def test_ttl_takes_the_nearest_deadline_of_all_databases():
    server = cache("volatile-ttl")
    for number in range(150):
        server.write("SET", number, VALUE, "EX", 1000 + number * 7 % 150, database=number % 2)
    server.write("SET", "last", VALUE * 30)
    server.apply(Shrink())
    left = sorted(server.read("TTL", number, database=number % 2) for number in range(150))
    kept = [ttl for ttl in left if ttl > 0]
    assert kept == list(range(1150 - len(kept), 1150))


@pytest.mark.long
@pytest.mark.parametrize("policy", VOLATILE)
def test_volatile_policy_finds_few_deadlines_at_once_and_then_refuses(policy):
    server = cache(policy, 0)
    server.write("MSET", *[word for number in range(3000) for word in (number, "v")])
    fill(server, "quorate:", 70, "EX", 10, value=b"v")
    fill(server, "volatile", 1, "EX", 100)
    server.configure("maxmemory", figures(server).data_bytes - 1)
    assert server.write("SET", "a", VALUE * 2) == OK
    assert server.machine.entry_steps < 1000
    assert server.write("SET", "b", "v").code == "OOM"
    assert server.apply(Shrink()) == 0
    assert server.read("DBSIZE") == 3071
    assert server.write("DEL", "a") == 1


def test_expired_keys_are_freed_before_any_is_evicted():
    server = cache("allkeys-lru", 0)
    fill(server, "brief", 40, "PX", 1)
    kept = fill(server, "kept", 40)
    server.configure("maxmemory", figures(server).data_bytes // 2)
    server.now_ms += 1  # the next entry frees 20 keys
    assert server.apply(Shrink()) == 0
    assert server.read("EXISTS", *kept) == len(kept)


def test_eviction_is_a_change_of_the_key():
    server = cache("volatile-ttl")
    interest = KeyInterest()
    interest.add(b"victim")
    server.write("SET", "victim", VALUE * 200, "EX", 1)
    server.machine.listen()
    server.machine.report_keys(interest)
    assert server.transact(("SET", "a", 1), watched=[(0, b"victim", server.index, False)]) == (
        NULL_ARRAY
    )
    assert KeyChanged(b"victim") in server.machine.take_events()


def test_client_without_loop_learns_of_the_keys_that_made_room_for_its_write():
    server, interest = cache("allkeys-lru", 0), KeyInterest()
    brief = fill(server, "brief", 40, "PX", 1)
    kept = fill(server, "kept", 5)
    server.configure("maxmemory", 1)
    interest.add(None)
    server.machine.listen()
    server.machine.report_keys(interest)
    server.now_ms += 1
    server.enter()  # frees only 20 keys
    for _ in range(5):  # each frees 4 keys, and the last one also evicts
        server.machine.query(Query(INTERNAL.commands[b"AUTHOR"], [b"AUTHOR", b"0", b"7"]))
        server.write("DEL", "missing")
    changed = [event for event in server.machine.take_events() if isinstance(event, KeyChanged)]
    assert set(changed) == {KeyChanged(key.encode()) for key in brief + kept}


@pytest.mark.parametrize("expiry", [(), ("PX", 1)])
@pytest.mark.long
def test_matching_the_events_of_victims_is_part_of_the_bounded_work(expiry):
    server = cache("allkeys-lru", 0)
    fill(server, "k", 400, *expiry, value=b"v")
    subscribe(server, "Exe", *[b"*%d" % number for number in range(100)])
    server.configure("maxmemory", 1)
    server.now_ms += 1
    assert server.apply(Shrink()) == 1
    assert server.machine.entry_steps > SHRINK_STEPS
    assert figures(server).data_bytes > 200 * KEY_BYTES


def test_eviction_is_a_key_space_event():
    keyspace, channel = Keyspace(), b"__keyevent@3__:evicted"
    texts = {"maxmemory": "1", "maxmemory-policy": "allkeys-lru", "notify-keyspace-events": "Ee"}
    keyspace.configure(with_changes(keyspace.settings, texts, 7))
    keyspace.subscribers.set_count(1, CHANNEL + channel, 1, index=1)
    keyspace.databases[3].set(b"victim", b"v")
    keyspace.events.has_listener = True
    Victims(keyspace, Random(1, 1)).evict(0, WRITE_STEPS)
    assert [(each.channel, each.message) for each in keyspace.events.take()] == [
        (channel, b"victim")
    ]


# ---------------------------------------------------------------------- room

MANY = [("SET", f"large{number}", bytes(100 * KIB)) for number in range(30)]
LOOP = "for i = 1, ARGV[1] do redis.pcall('SETRANGE', 'large' .. i, 102400, 'x') end return 'OK'"


@pytest.fixture
def full():
    server = cache("allkeys-lru", 8 * MIB)
    fill(server, "old", 90, value=bytes(100 * KIB))
    return server


def test_writes_larger_than_the_margin_get_room(full):
    assert full.write("SET", "huge", bytes(5 * MIB)) == OK
    assert full.write("SETRANGE", "padded", 3 * MIB, "x") == 3 * MIB + 1
    assert figures(full).data_bytes <= 9 * MIB


def test_transaction_and_script_that_outgrow_the_margin_take_effect_once(full):
    assert full.transact(("INCR", "n"), *MANY) == [1] + [OK] * len(MANY)
    assert full.read("EXISTS", *[key for _, key, _ in MANY]) == len(MANY)
    full.write("DEL", *[key for _, key, _ in MANY])
    fill(full, "again", 40, value=bytes(100 * KIB))
    assert full.write("EVAL", "redis.call('INCR', 'runs') " + LOOP, 0, 30) == b"OK"
    assert full.read("GET", "runs") == b"1"


def test_write_that_can_never_fit_evicts_nothing(full):
    full.apply(Shrink())
    keys = full.read("DBSIZE")
    assert full.write("SET", "huge", bytes(10 * MIB)).code == "OOM"
    assert full.read("DBSIZE") == keys


def test_script_that_never_ends_leaves_much_of_the_cache(full):
    assert full.write("EVAL", LOOP, 0, 10**9).code == "OOM"
    assert figures(full).data_bytes > 3 * MIB


def test_no_key_is_evicted_in_the_middle_of_a_transaction():
    server = cache("allkeys-random")
    keys = fill(server, "k", 90)
    script = ("EVAL", "return redis.call('SET', 'b', 1)", 0)
    replies = server.transact(("SET", "a", VALUE * 100), script, ("EXISTS", *keys))
    assert replies == [OK, OK, len(keys)]


@pytest.mark.long
def test_lowered_limit_is_reached_in_bounded_steps_while_writes_succeed():
    server = cache("allkeys-lru", 0)
    server.write("MSET", *[word for number in range(12_000) for word in (number, "v")])
    server.configure("maxmemory", 10 * KIB)
    size = figures(server).data_bytes
    assert server.write("SET", "k", VALUE) == OK
    assert server.machine.entry_steps < 1.2 * WRITE_STEPS
    assert size - 40 * KIB < figures(server).data_bytes < size
    entries = 1
    while run_in_slices(lambda: server.apply(Shrink()))[0]:
        assert server.machine.entry_steps < 1.1 * SHRINK_STEPS
        entries += 1
    assert entries > 3
    assert 9 * KIB < figures(server).data_bytes <= 10 * KIB


# ---------------------------------------------------------------------- reads


def test_reads_are_reported_only_near_the_limit_and_only_for_counters():
    server = cache("allkeys-lru")
    server.machine.listen()
    fill(server, "k", 50)
    assert not reported(server, "GET", "k0")
    fill(server, "k", 105)
    digest = server.machine.digest()
    assert reported(server, "MGET", "k0", "missing", "k1") == [crc32(b"k0"), crc32(b"k1")]
    assert server.machine.digest() == digest
    assert not any(reported(server, name, "k0") for name in ("EXISTS", "TYPE", "TTL"))
    assert not reported(server, "GET", "k0", touches=False)
    assert reported(server, "TOUCH", "k0", touches=False)
    server.configure("maxmemory-policy", "allkeys-random")
    assert not reported(server, "GET", "k0")


@pytest.mark.parametrize(
    ("level", "entry"), [(6, Shrink()), (6, MarkReads([1])), (7, MarkReads([2**32]))]
)
def test_impossible_upkeep(level, entry):
    assert Server(level).apply(entry) == ErrorReply("ERR", "malformed command")


def test_late_upkeep_changes_nothing_without_a_policy():
    server = cache("noeviction", 1)
    server.write("SET", "k", "v")
    digest = server.machine.digest()
    assert (server.apply(Shrink()), server.apply(MarkReads([1]))) == (0, OK)
    assert server.machine.digest() == digest
