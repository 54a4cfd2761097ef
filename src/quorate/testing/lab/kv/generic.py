"""The course's generic key/value test: three rounds of busy clients, with any mix of faults."""

from collections.abc import Callable

import msgspec

from quorate.replica.settings import NEVER
from quorate.testing.lab.environment.edition import Edition
from quorate.testing.lab.environment.world import CheckFailedError, LabWorld
from quorate.testing.lab.kv.clients import KvClient
from quorate.testing.lab.kv.harness import KvTest
from quorate.testing.simulator.machines.tasks import Task

ROUNDS = 3
ROUND_MS = 5_000
MAX_STATE_FACTOR = 2
"""At rest a Raft state may take this many times `max_raft_state`: the strictest edition's limit."""


class GenericTest(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters of one such test.

    Attributes:
        part: `3A` or `3B`.
        clients: how many clients work at the same time.
        servers: the number of servers.
        unreliable: whether the network is unreliable.
        crash: whether all servers are restarted after each round.
        partitions: whether the servers are repeatedly cut in two.
        max_raft_state: the limit of each server's Raft state, in bytes; `NEVER` for no snapshots.
        random_keys: whether clients share all keys. Then only the history shows whether their reads
            are right.
        plain: whether the clients are plain Redis clients. A key with a write of unknown outcome is
            also checked by the history alone.
    """

    part: str
    clients: int
    servers: int = 5
    unreliable: bool = False
    crash: bool = False
    partitions: bool = False
    max_raft_state: int = NEVER
    random_keys: bool = False
    plain: bool = False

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

    async def run(self, world: LabWorld) -> None:
        test = KvTest(
            world,
            self.servers,
            unreliable=self.unreliable,
            max_raft_state=self.max_raft_state,
            plain=self.plain,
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
    """Returns the text of a client's append. No element is part of another one."""
    return f"x {client} {number} y"


def check_appends(client: int, value: str, count: int) -> None:
    """Fails unless the value has the client's elements 0 to `count` - 1 once each, in order.

    Raises:
        CheckFailedError: in the course's words.
    """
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
    """Fails if the servers' logs are too long, or if snapshots are missing or unexpected.

    Raises:
        CheckFailedError: in the course's words.
    """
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
    # Servers that take as many snapshots as they can have a limit that even an empty log exceeds.
    if size > MAX_STATE_FACTOR * limit and not test.world.takes_snapshots:
        raise CheckFailedError(f"logs were not trimmed ({size} > {MAX_STATE_FACTOR}*{limit})")
    if snapshot_size == 0:
        raise CheckFailedError("no server has taken a snapshot")
