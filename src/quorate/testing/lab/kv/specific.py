"""The course's key/value tests that are not generic: one key, one partition, snapshots, speed."""

from quorate.testing.lab.environment.world import CheckFailedError, LabWorld
from quorate.testing.lab.kv.generic import check_appends, check_sizes, element
from quorate.testing.lab.kv.harness import KvTest

MAX_RAFT_STATE = 1_000
"""The limit of the Raft state in all tests with snapshots, in bytes."""
MAX_SNAPSHOT = 500
"""Bytes, for a table with one key."""

SPEED_OPERATIONS = 1_000
HEARTBEAT_US = 100_000
"""The longest interval between heartbeats that the course allows."""
MAX_US_PER_OPERATION = HEARTBEAT_US / 3
"""Too short for a leader that only replicates with its heartbeats."""


async def unreliable_one_key(world: LabWorld) -> None:
    """`TestUnreliableOneKey3A`: concurrent appends to one key are each executed once."""
    clients, appends = 5, 10
    test = KvTest(world, 3, unreliable=True)
    final_client = test.new_client()
    test.begin("Test: concurrent append to same key, unreliable (3A)")
    await final_client.put("k", "")

    async def append_all(number: int) -> None:
        client = test.new_client()
        for count in range(appends):
            await client.append("k", element(number, count))

    workers = [world.tasks.spawn(append_all(number)) for number in range(clients)]
    for worker in workers:
        await worker
    value = await final_client.get("k")
    for number in range(clients):
        check_appends(number, value, appends)
    test.end()


async def one_partition(world: LabWorld) -> None:
    """`TestOnePartition3A`: a minority serves nothing until it is connected again."""
    test = KvTest(world, 5)
    cluster = test.cluster
    client = test.new_client()
    await client.put("1", "13")

    test.begin("Test: progress in majority (3A)")
    majority, minority = cluster.make_partition()
    cluster.partition(majority, minority)
    of_majority = test.new_client(majority)
    put_clerk, put_ends = test.new_clerk_and_ends(minority)
    get_clerk, get_ends = test.new_clerk_and_ends(minority)
    await of_majority.put("1", "14")
    await test.expect(of_majority, "1", "14")
    test.end()

    test.begin("Test: no progress in minority (3A)")
    put = world.tasks.spawn(test.recorded(put_clerk).put("1", "15"))
    get = world.tasks.spawn(test.recorded(get_clerk).get("1"))
    await world.sleep(1_000)
    if put.is_done:
        raise CheckFailedError("Put in minority completed")
    if get.is_done:
        raise CheckFailedError("Get in minority completed")
    await test.expect(of_majority, "1", "14")
    await of_majority.put("1", "16")
    await test.expect(of_majority, "1", "16")
    test.end()

    test.begin("Test: completion after heal (3A)")
    cluster.connect_all()
    cluster.enable(put_ends, cluster.all)
    cluster.enable(get_ends, cluster.all)
    await world.sleep(1_000)
    for _ in range(30):
        if put.is_done and get.is_done:
            break
        await world.sleep(100)
    if not put.is_done:
        raise CheckFailedError("Put did not complete")
    if not get.is_done:
        raise CheckFailedError("Get did not complete")
    await test.expect(client, "1", "15")
    test.end()


async def install_snapshot(world: LabWorld) -> None:
    """`TestSnapshotRPC3B`: a server catches up by a snapshot if the logs are trimmed."""
    test = KvTest(world, 3, max_raft_state=MAX_RAFT_STATE)
    cluster = test.cluster
    client = test.new_client()
    test.begin("Test: InstallSnapshot RPC (3B)")
    await client.put("a", "A")
    await test.expect(client, "a", "A")

    cluster.partition([0, 1], [2])
    of_majority = test.new_client([0, 1])
    for number in range(50):
        await of_majority.put(str(number), str(number))
    await world.sleep(1_000)
    await of_majority.put("b", "B")
    # The majority must trim its logs although server 2 cannot be reached.
    check_sizes(test)

    # Server 2 can only catch up by a snapshot, since the entries it needs are gone.
    cluster.partition([0, 2], [1])
    of_others = test.new_client([0, 2])
    await of_others.put("c", "C")
    await of_others.put("d", "D")
    for key, value in (("a", "A"), ("b", "B"), ("1", "1"), ("49", "49")):
        await test.expect(of_others, key, value)
    if cluster.received(2, "InstallSnapshot") == 0:
        raise CheckFailedError("server 2 has caught up without a snapshot")

    cluster.partition([0, 1, 2], [])
    await client.put("e", "E")
    for key, value in (("c", "C"), ("e", "E"), ("1", "1")):
        await test.expect(client, key, value)
    test.end()


async def snapshot_size(world: LabWorld) -> None:
    """`TestSnapshotSize3B`: the size of a snapshot does not depend on the number of writes."""
    test = KvTest(world, 3, max_raft_state=MAX_RAFT_STATE)
    client = test.new_client()
    test.begin("Test: snapshot size is reasonable (3B)")
    for _ in range(200):
        for value in ("0", "1"):
            await client.put("x", value)
            await test.expect(client, "x", value)
    check_sizes(test)
    size = test.cluster.snapshot_size()
    if size > MAX_SNAPSHOT:
        raise CheckFailedError(f"snapshot too large ({size} > {MAX_SNAPSHOT})")
    test.end()


async def speed(world: LabWorld, *, part: str, max_raft_state: int) -> None:
    """`TestSpeed3A` and `TestSpeed3B`: one client's appends do not wait for heartbeats.

    Its clerk is not recorded, because the course prints 0 operations for this test.

    Args:
        world: the world of the test.
        part: `3A` or `3B`.
        max_raft_state: the limit of each server's Raft state, in bytes; `NEVER` for no snapshots.
    """
    test = KvTest(world, 3, max_raft_state=max_raft_state)
    test.begin(f"Test: ops complete fast enough ({part})")
    clerk = test.new_clerk()
    await clerk.get("x")  # returns once there is a leader
    began_at = world.tasks.now
    for number in range(SPEED_OPERATIONS):
        await clerk.append("x", element(0, number))
    per_operation = (world.tasks.now - began_at) / SPEED_OPERATIONS
    check_appends(0, await clerk.get("x"), SPEED_OPERATIONS)
    if per_operation > MAX_US_PER_OPERATION:
        raise CheckFailedError(
            f"Operations completed too slowly {per_operation / 1000:f}ms/op > "
            f"{MAX_US_PER_OPERATION / 1000:f}ms/op"
        )
    test.end()
