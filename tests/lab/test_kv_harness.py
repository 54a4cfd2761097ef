"""The key/value suite's servers and clients: crashes, partitions and sizes."""

import pytest
from tests.lab.worlds import in_world

from quorate.lab.environment.world import CheckFailedError
from quorate.lab.kv.course import check_sizes
from quorate.lab.kv.harness import KvTest
from quorate.lab.kv.setups import CLERK, DEFAULTS, PLAIN
from quorate.replica.settings import SessionLimits

SECOND_MS = 1_000


async def call(world, server, request):
    """Sends one command to one server, through an end of its own."""
    end_name = f"to {server} at {world.tasks.now}"
    end = world.network.make_end(end_name)
    world.network.connect(end_name, server)
    world.network.enable(end_name, True)
    return await end.call("KVServer.Call", request)


async def leader_of(test):
    while (leader := test.cluster.leader()) is None:
        await test.world.sleep(10)
    await test.world.sleep(100)  # until the others know it, and it can serve
    return leader


# --------------------------------------------------------------------- servers


@in_world
async def test_only_leader_serves_clerks(world):
    test = KvTest(world, 3)
    leader = await leader_of(test)
    for server in test.cluster.all:
        reply = await call(world, server, b"GET k\r\n")
        assert reply == (b"$-1\r\n" if server == leader else b"-NOTLEADER no leader is known\r\n")


@pytest.mark.long
@pytest.mark.parametrize("setup", [PLAIN, DEFAULTS], ids=["plain", "defaults"])
@in_world
async def test_every_server_serves_with_forwarding(world, setup):
    test = KvTest(world, 3, setup)
    await leader_of(test)
    for server in test.cluster.all:
        assert await call(world, server, b"SET k %d\r\n" % server) == b"+OK\r\n"
        for other in test.cluster.all:
            assert await call(world, other, b"GET k\r\n") == b"$1\r\n%d\r\n" % server


@in_world
async def test_acknowledged_write_survives_restarts(world):
    test = KvTest(world, 3)
    client = test.new_client()
    await client.put("k", "v")
    for server in test.cluster.all:
        test.cluster.shut_down(server)
    await world.sleep(SECOND_MS)
    for server in test.cluster.all:
        test.cluster.start(server)
    test.cluster.connect_all()
    assert await client.get("k") == "v"


@in_world
async def test_shutdown_fails_waiting_calls(world):
    test = KvTest(world, 3)
    leader = await leader_of(test)
    others = [server for server in test.cluster.all if server != leader]
    test.cluster.partition(others, [leader])
    waiting = world.tasks.spawn(call(world, leader, b"GET k\r\n"))
    await world.sleep(10)
    assert not waiting.is_done
    test.cluster.shut_down(leader)
    began_at = world.tasks.now
    assert await waiting is None
    assert world.tasks.now - began_at <= 100_000


@in_world
async def test_started_server_is_not_connected(world):
    test = KvTest(world, 3)
    leader = await leader_of(test)
    test.cluster.shut_down(leader)
    test.cluster.start(leader)
    await world.sleep(3 * SECOND_MS)
    assert test.cluster.received(leader, "AppendEntries") == 0
    test.cluster.connect_all()
    await world.sleep(SECOND_MS)
    assert test.cluster.received(leader, "AppendEntries") > 0


@in_world
async def test_connection_can_be_one_way(world):
    test = KvTest(world, 3)
    cluster = test.cluster
    leader = await leader_of(test)
    follower, third = (server for server in cluster.all if server != leader)
    cluster.partition([leader, third], [follower])
    received = cluster.received(follower, "AppendEntries")
    await world.sleep(SECOND_MS)
    assert cluster.received(follower, "AppendEntries") == received
    assert cluster.received(leader, "PreVote") == 0
    cluster.connect_one_way(leader, follower)
    await world.sleep(SECOND_MS)
    assert cluster.received(follower, "AppendEntries") > received
    assert cluster.received(leader, "PreVote") == 0


@in_world
async def test_partition_has_leader_in_minority(world):
    test = KvTest(world, 5)
    leader = await leader_of(test)
    majority, minority = test.cluster.make_partition()
    assert minority[-1] == leader
    assert (len(majority), len(minority)) == (3, 2)
    assert sorted(majority + minority) == list(test.cluster.all)
    others = [server for server in test.cluster.all if server != leader]
    assert majority == others[:3]


@in_world
async def test_session_limit_can_be_set(world):
    limits = SessionLimits(client_sessions=1, protected_ms=60_000)
    test = KvTest(world, 3, session_limits=limits)
    leader = await leader_of(test)
    assert (await call(world, leader, b"QUORATE.SESSION\r\n") or b"").startswith(b":")
    reply = await call(world, leader, b"QUORATE.SESSION\r\n")
    assert (reply or b"").startswith(b"-TOOMANYSESSIONS")


# --------------------------------------------------------------------- sizes


@in_world
async def test_state_size_has_table_and_sessions(world):
    test = KvTest(world, 3)
    client = test.new_client()
    await client.put("k", "v")
    size = test.cluster.replicated_state_size()
    await client.put("k", "v" * 100)
    assert test.cluster.replicated_state_size() >= size + 99
    size = test.cluster.replicated_state_size()
    await test.new_client().put("k", "v" * 100)
    assert test.cluster.replicated_state_size() > size


@in_world
@pytest.mark.long
async def test_raft_state_grows_with_each_write(world):
    test = KvTest(world, 3)
    client = test.new_client()
    await client.put("k", "v")
    size = test.cluster.raft_state_size()
    for _ in range(100):
        await client.put("k", "v")
    per_write = (test.cluster.raft_state_size() - size) / 100
    assert 45 <= per_write <= 120, "much smaller than the course's, its limits would mean little"
    assert test.cluster.snapshot_size() == 0


@in_world
async def test_untrimmed_log_fails_size_check(world):
    test = KvTest(world, 3)
    client = test.new_client()
    for _ in range(50):
        await client.put("k", "v")
    check_sizes(test)
    test.max_raft_state = 1_000
    with pytest.raises(CheckFailedError, match=r"logs were not trimmed \(\d+ > 2\*1000\)"):
        check_sizes(test)


@pytest.mark.long
@in_world
async def test_log_is_trimmed_despite_large_state(world):
    # Twenty plain clients had written a state of 1.4 MB, eleven parts of a snapshot. A server was
    # still pausing between two parts when the round was over and its log was checked:
    # "logs were not trimmed (4082 > 2*1000)". The limit here leaves room for one round of appends.
    test = KvTest(world, 3, max_raft_state=1_500)
    client = test.new_client()
    for number in range(20):
        await client.put(f"large-{number}", "x" * 70_000)

    async def append_often(client, key):
        for number in range(20):
            await client.append(key, f"<{number}>")

    appending = [
        world.tasks.spawn(append_often(test.new_client(), f"key-{number}")) for number in range(20)
    ]
    for each in appending:
        await each
    await world.sleep(20)
    check_sizes(test)


# --------------------------------------------------------------------- clients


@pytest.mark.parametrize("setup", [CLERK, PLAIN], ids=["clerk", "plain"])
@in_world
async def test_missing_key_reads_as_empty(world, setup):
    assert await KvTest(world, 3, setup).new_client().get("k") == ""


@in_world
async def test_clerk_executes_each_write_once(world):
    test = KvTest(world, 3, unreliable=True)
    clerk = test.new_clerk()
    letters = "abcdefghijklmnopqrstuvwxyz"
    for letter in letters:
        await clerk.append("k", letter)
    assert await clerk.get("k") == letters
    calls = sum(world.network.count(server) for server in test.cluster.all)
    assert calls > 2 * len(letters), "no write was sent again"


@in_world
async def test_clerk_leaves_leader_without_majority(world):
    test = KvTest(world, 3)
    clerk = test.new_clerk()
    await clerk.put("k", "1")
    majority, minority = test.cluster.make_partition()
    test.cluster.partition(majority, minority)
    began_at = world.tasks.now
    await clerk.put("k", "2")
    assert world.tasks.now - began_at < 3_000_000
    test.cluster.connect_all()
    assert await clerk.get("k") == "2"


@in_world
async def test_default_clerk_writes_through_a_follower_until_it_is_partitioned(world):
    test = KvTest(world, 3, DEFAULTS)
    leader = await leader_of(test)
    follower, third = (server for server in test.cluster.all if server != leader)
    clerk, ends = test.new_clerk_and_ends([follower])
    await clerk.put("k", "1")
    test.cluster.enable(ends, test.cluster.all)
    test.cluster.partition([leader, third], [follower])
    await clerk.append("k", "2")
    test.cluster.connect_all()
    await world.sleep(SECOND_MS)
    assert await clerk.get("k") == "12"


@pytest.mark.long
@in_world
async def test_clerk_waits_at_minority(world):
    test = KvTest(world, 3)
    await test.new_client().put("k", "1")
    majority, minority = test.cluster.make_partition()
    test.cluster.partition(majority, minority)
    clerk, ends = test.new_clerk_and_ends(minority)
    get = world.tasks.spawn(clerk.get("k"))
    await world.sleep(5 * SECOND_MS)
    assert not get.is_done
    test.cluster.connect_all()
    test.cluster.enable(ends, test.cluster.all)
    assert await get == "1"


@pytest.mark.long
@in_world
async def test_plain_client_never_repeats_unknown_write(world):
    test = KvTest(world, 3, PLAIN, unreliable=True)
    client = test.new_client()
    for number in range(40):
        await client.append("k", f"<{number}>")
    assert not test.is_certain("k")
    value = await client.get("k")
    places = [value.find(f"<{number}>") for number in range(40) if f"<{number}>" in value]
    assert 20 < len(places) < 40
    assert places == sorted(places)
    assert all(value.count(f"<{number}>") <= 1 for number in range(40))
