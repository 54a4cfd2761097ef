"""The course's key/value tests (lab 3), with the course's checks and failure messages.

Most tests are instances of `GenericTest`, which runs busy clients for three rounds under some
combination of faults. The others cover appends to a single key, a single partition, snapshots and
speed.
"""

from collections.abc import Callable

import msgspec

from quorate.lab.environment.world import CheckFailedError, Edition, LabWorld
from quorate.lab.kv.clients import KvClient
from quorate.lab.kv.harness import KvTest
from quorate.lab.kv.setups import Setup
from quorate.replica.settings import NEVER
from quorate.simulator.machines.tasks import Task

ROUNDS = 3
ROUND_MS = 5_000


class GenericTest(msgspec.Struct, frozen=True, kw_only=True):
    """A test that runs busy clients for three rounds, with the faults that its fields select."""

    part: str
    clients: int
    servers: int = 5
    unreliable: bool = False
    crash: bool = False
    """Whether all servers are restarted after each round."""
    partitions: bool = False
    """Whether the servers are repeatedly partitioned into two groups."""
    max_raft_state: int = NEVER
    """The limit of each server's Raft state, in bytes; `NEVER` for no snapshots."""
    random_keys: bool = False
    """Whether clients share all keys. If so, only the linearizability check verifies reads."""

    def title(self, edition: Edition) -> str:
        """Returns the title that the course prints."""
        properties = [
            ("unreliable net", self.unreliable),
            ("restarts", self.crash),
            ("partitions", self.partitions),
            ("snapshots", self.max_raft_state != NEVER),
            ("random keys", self.random_keys and edition >= Edition.Y2021),
            ("one client" if self.clients == 1 else "many clients", True),
            ("linearizability checks", self.random_keys and edition < Edition.Y2021),
        ]
        return f"Test: {', '.join(name for name, applies in properties if applies)} ({self.part})"

    async def run(self, world: LabWorld, setup: Setup) -> None:
        test = KvTest(
            world,
            self.servers,
            setup,
            unreliable=self.unreliable,
            max_raft_state=self.max_raft_state,
        )
        test.begin(self.title(world.edition))
        final_client = test.new_client()
        for _ in range(ROUNDS):
            await self._run_round(test, final_client)
            check_sizes(test)
        test.end()

    async def _run_round(self, test: KvTest, final_client: KvClient) -> None:
        world, cluster = test.world, test.cluster
        is_over = False

        def should_continue() -> bool:
            return not is_over

        work = _work_on_all_keys if self.random_keys else _work_on_own_key
        workers = [
            world.tasks.spawn(work(test, number, self.clients, should_continue))
            for number in range(self.clients)
        ]
        partitioner: Task[None] | None = None
        if self.partitions:
            await world.sleep(1_000)
            partitioner = world.tasks.spawn(_partition_repeatedly(test, should_continue))
        await world.sleep(ROUND_MS)
        is_over = True
        if partitioner is not None:
            await partitioner
            cluster.connect_all()
            await world.sleep(1_000)
        if self.crash:
            for server in cluster.all:
                cluster.shut_down(server)
            await world.sleep(1_000)
            for server in cluster.all:
                cluster.start(server)
                await world.sleep(0)  # in real time, reading a long log has delayed other tasks
            cluster.connect_all()
        for number, worker in enumerate(workers):
            elements = await worker
            value = await final_client.get(str(number))
            if not self.random_keys and test.is_certain(str(number)):
                check_appends(number, value, elements)


async def _work_on_own_key(
    test: KvTest, number: int, _clients: int, should_continue: Callable[[], bool]
) -> int:
    """Reads and appends to a key that no other client writes; returns the number of appends."""
    rng = test.world.rng
    client, key = test.new_client(), str(number)
    last, elements = "", 0
    await client.put(key, "")
    while should_continue():
        if rng.random() < 0.5:
            addition = element(number, elements)
            await client.append(key, addition)
            last += addition
            elements += 1
        else:
            value = await client.get(key)
            if value != last and test.is_certain(key):
                raise CheckFailedError(
                    f"get wrong value, key {key}, wanted:\n{last}\n, got\n{value}\n"
                )
    return elements


async def _work_on_all_keys(
    test: KvTest, number: int, clients: int, should_continue: Callable[[], bool]
) -> int:
    """Reads and writes random keys; returns the number of writes."""
    rng = test.world.rng
    client, elements = test.new_client(), 0
    while should_continue():
        key = str(rng.randrange(clients))
        if rng.random() < 0.5:
            await client.append(key, element(number, elements))
            elements += 1
        elif rng.random() < 0.1:
            await client.put(key, element(number, elements))
            elements += 1
        else:
            await client.get(key)
    return elements


async def _partition_repeatedly(test: KvTest, should_continue: Callable[[], bool]) -> None:
    rng, cluster = test.world.rng, test.cluster
    while should_continue():
        sides: tuple[list[int], list[int]] = ([], [])
        for server in cluster.all:
            sides[rng.randrange(2)].append(server)
        cluster.partition(*sides)
        await test.world.sleep(1_000 + rng.randrange(200))


# --------------------------------------------------------------------- the course's checks


def element(client: int, number: int) -> str:
    """Returns the text that a client appends. No element is a substring of another."""
    return f"x {client} {number} y"


def check_appends(client: int, value: str, count: int) -> None:
    """Fails unless the value has the client's elements 0 to `count` - 1 once each, in order."""
    last = -1
    for number in range(count):
        wanted = element(client, number)
        place = value.find(wanted)
        if place < 0:
            raise CheckFailedError(f"{client} missing element {wanted} in Append result {value}")
        if value.rfind(wanted) != place:
            raise CheckFailedError(f"duplicate element {wanted} in Append result")
        if place <= last:
            raise CheckFailedError(f"wrong order for element {wanted} in Append result")
        last = place


def check_sizes(test: KvTest) -> None:
    """Fails if a log exceeds 2018's limit, or if snapshots are missing or unexpected."""
    limit = test.max_raft_state
    snapshot_size = test.cluster.snapshot_size()
    if limit == NEVER:
        if snapshot_size > 0:
            raise CheckFailedError(
                f"snapshot too large ({snapshot_size}), should not be used when maxraftstate = -1"
            )
        return
    size = test.cluster.raft_state_size()
    test.world.largest_raft_state = max(test.world.largest_raft_state, size)
    # Skip this check with `takes_snapshots`, which sets a limit that even an empty log exceeds.
    if size > 2 * limit and not test.world.takes_snapshots:
        raise CheckFailedError(f"logs were not trimmed ({size} > 2*{limit})")
    if snapshot_size == 0:
        raise CheckFailedError("no server has taken a snapshot")


# ---------------------------------------------------------------------- the other tests

MAX_RAFT_STATE = 1_000
"""The limit of the Raft state in all tests with snapshots, in bytes."""
MAX_SNAPSHOT = 500
"""The maximum size in bytes of a snapshot with one key."""

SPEED_OPERATIONS = 1_000
HEARTBEAT_US = 100_000
"""The longest interval between heartbeats that the course allows."""
MAX_US_PER_OPERATION = HEARTBEAT_US / 3
"""The limit on average latency. A leader that replicates only with heartbeats cannot meet it."""


async def unreliable_one_key(world: LabWorld, setup: Setup) -> None:
    """`TestUnreliableOneKey3A`: concurrent appends to one key are each executed once."""
    clients, appends = 5, 10
    test = KvTest(world, 3, setup, unreliable=True)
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


async def one_partition(world: LabWorld, setup: Setup) -> None:
    """`TestOnePartition3A`: a minority serves nothing until it is connected again."""
    test = KvTest(world, 5, setup)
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


async def install_snapshot(world: LabWorld, setup: Setup) -> None:
    """`TestSnapshotRPC3B`: a server catches up from a snapshot after the logs were trimmed."""
    test = KvTest(world, 3, setup, max_raft_state=MAX_RAFT_STATE)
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

    # Server 2 can only catch up from a snapshot, since the entries it needs are gone.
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


async def snapshot_size(world: LabWorld, setup: Setup) -> None:
    """`TestSnapshotSize3B`: the size of a snapshot does not depend on the number of writes."""
    test = KvTest(world, 3, setup, max_raft_state=MAX_RAFT_STATE)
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


async def speed(world: LabWorld, setup: Setup, *, part: str, max_raft_state: int) -> None:
    """`TestSpeed3A` and `TestSpeed3B`: one client's appends do not wait for heartbeats.

    Its clerk is not recorded, because the course prints 0 operations for this test.
    """
    test = KvTest(world, 3, setup, max_raft_state=max_raft_state)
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
