"""Our own lab 3 tests, for client guarantees that the course's tests exercise only by chance.

* Two simultaneous leaders. A partitioned leader normally steps down before a successor is elected.
  Delayed replies can keep it leading, because it still hears from servers that already follow the
  successor. That is allowed under two conditions. The old leader must not confirm reads with those
  replies, and clients waiting for its entries must not get the results of the replacement entries.
* Replaying a log whose first write is an append.
* The memory usage of sessions.
"""

from quorate.lab.environment.world import CheckFailedError, LabWorld
from quorate.lab.kv.course import check_appends, element
from quorate.lab.kv.harness import KvTest
from quorate.lab.kv.setups import Setup
from quorate.replica.settings import SessionLimits

ROUNDS = 3
"""In about one round of twenty, the old leader steps down too early for the test to show much."""
DELAYED_REPLIES_MS = 1_000
"""How long the network delays replies, each by 200 to 2,199 ms."""
HEARTBEAT_MS = 100
"""A leader calls each server at least once in this time."""
REPLACED_ENTRIES = 5

WRITES = 300
"""Enough writes that their replies, if they were kept, would take ten times `MAX_STATE`."""
SESSIONS = SessionLimits(client_sessions=20, protected_ms=0, ttl_ms=3_000)
MAX_STATE = 200
"""The size limit in bytes for a state with one key, and one session or one session per server."""
MAX_SESSION = 45
"""The size limit in bytes for each additional session, with its sequence numbers of 9 bytes."""


async def stale_read(world: LabWorld, setup: Setup) -> None:
    """`TestStaleRead3A`: a leader that has a successor serves no read (dissertation §6.4)."""
    test = KvTest(world, 5, setup)
    cluster = test.cluster
    client = test.new_client()
    test.begin("Test: late replies to a leader that is cut off, reads (ours) (3A)")
    for number in range(ROUNDS):
        await client.put("x", f"old {number}")
        majority, leader = await _cut_off_leader(test)
        clerk, ends = test.new_clerk_and_ends([leader])
        await test.new_client(majority).put("x", f"new {number}")
        read = world.tasks.spawn(test.expect(test.recorded(clerk), "x", f"new {number}"))
        await world.sleep(500)
        cluster.connect_all()
        cluster.enable(ends, cluster.all)
        await read
    test.end()


async def overwritten_entries(world: LabWorld, setup: Setup) -> None:
    """`TestOverwritten3A`: no client gets the result of an entry that replaced its own (§8).

    With a single request, the new leader replaces the old leader's entries and commits the
    replacements. The old leader thus learns three things at once: that it was deposed, that the
    entries its clients are waiting for are gone, and the results of the new entries at those
    indices.
    """
    test = KvTest(world, 5, setup)
    clients = [test.new_client() for _ in range(REPLACED_ENTRIES)]
    test.begin("Test: late replies to a leader that is cut off, writes (ours) (3A)")
    for _ in range(ROUNDS):
        for number, client in enumerate(clients):
            await client.put(str(number), "")
        majority, leader = await _cut_off_leader(test)
        appends = []
        for number, client in enumerate(clients):
            appends.append(world.tasks.spawn(client.append(str(number), element(number, 0))))
            await world.sleep(5)
        of_majority = test.new_client(majority)
        for number in range(2 * REPLACED_ENTRIES):
            await of_majority.put("x", str(number))
        # The old leader must learn of its successor from the successor's own request.
        for server in majority:
            test.cluster.connect_one_way(server, leader)
        await world.sleep(HEARTBEAT_MS)
        test.cluster.connect_all()
        for append in appends:
            await append
        for number, client in enumerate(clients):
            check_appends(number, await client.get(str(number)), 1)
    test.end()


async def replayed_log(world: LabWorld, setup: Setup) -> None:
    """`TestReplay3A`: a restarted server replays its log on an empty table, not on its old one.

    The course's clients put an empty value before they append, which hides that bug: the replayed
    put removes the old value. This client only appends.
    """
    test = KvTest(world, 3, setup)
    cluster = test.cluster
    client = test.new_client()
    test.begin("Test: restarts, appends to what was never put (ours) (3A)")
    for number in range(ROUNDS):
        await client.append("x", element(0, number))
        for server in cluster.all:
            cluster.shut_down(server)
        for server in cluster.all:
            cluster.start(server)
        cluster.connect_all()
        check_appends(0, await client.get("x"), number + 1)
    test.end()


async def sessions(world: LabWorld, setup: Setup) -> None:
    """`TestSessions3A`: stored replies are freed, old sessions are evicted, and idle ones expire.

    The writes of plain clients go through the servers' own sessions.
    """
    test = KvTest(world, 3, setup, session_limits=SESSIONS)
    client = test.new_client()
    test.begin("Test: sessions take bounded room (ours) (3A)")
    for number in range(WRITES):
        await client.put("x", str(number))
    await _check_state(test, MAX_STATE)
    for number in range(3 * SESSIONS.client_sessions):
        await test.new_client().put("x", str(number))
        await world.sleep(10)
    await _check_state(test, MAX_STATE + SESSIONS.client_sessions * MAX_SESSION)
    await world.sleep(2 * SESSIONS.ttl_ms)
    await client.put("x", "")
    await _check_state(test, MAX_STATE)
    test.end()


async def _check_state(test: KvTest, limit: int) -> None:
    """Fails if a server's table and sessions take more than this many bytes."""
    await test.world.sleep(HEARTBEAT_MS)  # until all servers have applied everything
    size = test.cluster.replicated_state_size()
    if size > limit:
        raise CheckFailedError(f"the state of a server is too large ({size} > {limit})")


async def _cut_off_leader(test: KvTest) -> tuple[list[int], int]:
    """Partitions the leader with delayed replies in flight. Returns a majority and the leader."""
    network = test.world.network
    network.long_reordering = True
    await test.world.sleep(DELAYED_REPLIES_MS)
    network.long_reordering = False
    majority, minority = test.cluster.make_partition()
    test.cluster.partition(majority, minority)
    return majority, minority[-1]
