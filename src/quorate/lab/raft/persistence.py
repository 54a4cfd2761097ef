"""The course's Raft tests for persistence (part 2C) and snapshots (part 2D).

Part 2C also covers Figure 8 of the Raft paper, unreliable networks and churn.
"""

from functools import partial

from quorate.lab.environment.world import CheckFailedError, Edition, LabWorld
from quorate.lab.raft.harness import SNAPSHOT_INTERVAL, RaftHarness, random_command
from quorate.raft.settings import Settings

# ---------------------------------------------------------------------- 2C

ITERATIONS = 1_000
"""The number of iterations in the two tests modelled on Figure 8 of the paper."""


async def persist_1(world: LabWorld, settings: Settings) -> None:
    """`TestPersist12C`."""
    servers = 3
    cluster = RaftHarness(world, servers, settings)
    cluster.begin("Test (2C): basic persistence")
    await cluster.one(11, servers, retry=True)
    for server in range(servers):
        cluster.start(server)
    for server in range(servers):
        cluster.disconnect(server)
        cluster.connect(server)
    await cluster.one(12, servers, retry=True)
    leader = await cluster.check_one_leader()
    cluster.disconnect(leader)
    cluster.start(leader)
    cluster.connect(leader)
    await cluster.one(13, servers, retry=True)
    leader = await cluster.check_one_leader()
    cluster.disconnect(leader)
    await cluster.one(14, servers - 1, retry=True)
    cluster.start(leader)
    cluster.connect(leader)
    # The restarted server must catch up before another one is disconnected.
    await cluster.wait(4, servers)
    follower = (await cluster.check_one_leader() + 1) % servers
    cluster.disconnect(follower)
    await cluster.one(15, servers - 1, retry=True)
    cluster.start(follower)
    cluster.connect(follower)
    await cluster.one(16, servers, retry=True)
    cluster.end()


async def persist_2(world: LabWorld, settings: Settings) -> None:
    """`TestPersist22C`."""
    servers = 5
    cluster = RaftHarness(world, servers, settings)
    cluster.begin("Test (2C): more persistence")
    command = 10
    for _ in range(5):
        await cluster.one(command + 1, servers, retry=True)
        first = await cluster.check_one_leader()
        after = [(first + distance) % servers for distance in range(servers)]
        cluster.disconnect(after[1])
        cluster.disconnect(after[2])
        await cluster.one(command + 2, servers - 2, retry=True)
        for distance in (0, 3, 4):
            cluster.disconnect(after[distance])
        for distance in (1, 2):
            cluster.start(after[distance])
        for distance in (1, 2):
            cluster.connect(after[distance])
        await world.sleep(1_000)
        cluster.start(after[3])
        cluster.connect(after[3])
        await cluster.one(command + 3, servers - 2, retry=True)
        cluster.connect(after[4])
        cluster.connect(after[0])
        command += 3
    await cluster.one(1000, servers, retry=True)
    cluster.end()


async def persist_3(world: LabWorld, settings: Settings) -> None:
    """`TestPersist32C`."""
    servers = 3
    cluster = RaftHarness(world, servers, settings)
    cluster.begin("Test (2C): partitioned leader and one follower crash, leader restarts")
    await cluster.one(101, servers, retry=True)
    leader = await cluster.check_one_leader()
    second, third = (leader + 1) % servers, (leader + 2) % servers
    cluster.disconnect(third)
    await cluster.one(102, 2, retry=True)
    cluster.crash(leader)
    cluster.crash(second)
    cluster.connect(third)
    cluster.start(leader)
    cluster.connect(leader)
    await cluster.one(103, 2, retry=True)
    cluster.start(second)
    cluster.connect(second)
    await cluster.one(104, servers, retry=True)
    cluster.end()


async def figure_8(world: LabWorld, settings: Settings) -> None:
    """`TestFigure82C`."""
    servers = 5
    cluster = RaftHarness(world, servers, settings)
    cluster.begin("Test (2C): Figure 8")
    await cluster.one(random_command(world), 1, retry=True)
    up = servers
    for _ in range(ITERATIONS):
        leader = None
        for server in range(servers):
            if cluster.rafts[server] is not None:
                result = cluster.start_command(server, random_command(world))
                if result.is_leader:
                    leader = server
        await _pause(world)
        if leader is not None:
            cluster.crash(leader)
            up -= 1
        if up < 3:
            server = world.rng.randrange(servers)
            if cluster.rafts[server] is None:
                cluster.start(server)
                cluster.connect(server)
                up += 1
    for server in range(servers):
        if cluster.rafts[server] is None:
            cluster.start(server)
            cluster.connect(server)
    await cluster.one(random_command(world), servers, retry=True)
    cluster.end()


async def unreliable_agree(world: LabWorld, settings: Settings) -> None:
    """`TestUnreliableAgree2C`."""
    servers = 5
    cluster = RaftHarness(world, servers, settings, reliable=False)
    cluster.begin("Test (2C): unreliable agreement")
    background = []
    for round_number in range(1, 50):
        for number in range(4):
            command = 100 * round_number + number
            background.append(world.tasks.spawn(cluster.one(command, 1, retry=True)))
        await cluster.one(round_number, 1, retry=True)
    world.network.reliable = True
    for task in background:
        await task
    await cluster.one(100, servers, retry=True)
    cluster.end()


async def figure_8_unreliable(world: LabWorld, settings: Settings) -> None:
    """`TestFigure8Unreliable2C`."""
    servers = 5
    cluster = RaftHarness(world, servers, settings, reliable=False)
    cluster.begin("Test (2C): Figure 8 (unreliable)")
    await cluster.one(random_command(world) % 10_000, 1, retry=True)
    up = servers
    for iteration in range(ITERATIONS):
        if iteration == 200:
            world.network.long_reordering = True
        leader = None
        for server in range(servers):
            result = cluster.start_command(server, random_command(world) % 10_000)
            if result.is_leader and cluster.connected[server]:
                leader = server
        await _pause(world)
        if leader is not None and world.rng.random() < 0.5:
            cluster.disconnect(leader)
            up -= 1
        if up < 3:
            server = world.rng.randrange(servers)
            if not cluster.connected[server]:
                cluster.connect(server)
                up += 1
    for server in range(servers):
        if not cluster.connected[server]:
            cluster.connect(server)
    await cluster.one(random_command(world) % 10_000, servers, retry=True)
    cluster.end()


async def _pause(world: LabWorld) -> None:
    """Waits up to 12 ms. One time in ten, waits up to 499 ms, which is enough for an election."""
    await world.sleep(world.rng.randrange(500 if world.rng.random() < 0.1 else 13))


async def reliable_churn(world: LabWorld, settings: Settings) -> None:
    """`TestReliableChurn2C`."""
    await _churn(world, settings, reliable=True, title="Test (2C): churn")


async def unreliable_churn(world: LabWorld, settings: Settings) -> None:
    """`TestUnreliableChurn2C`."""
    await _churn(world, settings, reliable=False, title="Test (2C): unreliable churn")


class _ChurnClient:
    """Replicates random values until it is stopped."""

    def __init__(self, world: LabWorld, cluster: RaftHarness, number: int) -> None:
        self._world = world
        self._cluster = cluster
        self._number = number
        self.is_stopped = False

    async def run(self) -> list[int]:
        """Returns the values that were committed at the index where a leader had appended them."""
        committed = []
        while not self.is_stopped:
            command = random_command(self._world)
            index = self._start(command)
            if index is None:
                await self._world.sleep(79 + 17 * self._number)
            elif await self._is_committed(index, command):
                committed.append(command)
        return committed

    def _start(self, command: int) -> int | None:
        """Offers the command to all servers. Returns its index on the last one to accept it."""
        index = None
        for raft in self._cluster.rafts:
            if raft is not None:
                result = raft.start(command)
                if result.is_leader:
                    index = result.index
        return index

    async def _is_committed(self, index: int, command: int) -> bool:
        for pause_ms in (10, 20, 50, 100, 200):
            count, delivered = self._cluster.committed(index)
            if count > 0:
                return delivered == command
            await self._world.sleep(pause_ms)
        return False


async def _churn(world: LabWorld, settings: Settings, *, reliable: bool, title: str) -> None:
    servers = 5
    cluster = RaftHarness(world, servers, settings, reliable=reliable)
    cluster.begin(title)
    clients = [_ChurnClient(world, cluster, number) for number in range(3)]
    runs = [world.tasks.spawn(client.run()) for client in clients]
    await _disturb(world, cluster)
    await world.sleep(1_000)
    world.network.reliable = True
    for server in range(servers):
        if cluster.rafts[server] is None:
            cluster.start(server)
        cluster.connect(server)
    for client in clients:
        client.is_stopped = True
    recorded = [value for run in runs for value in await run]
    await world.sleep(1_000)
    last = await cluster.one(random_command(world), servers, retry=True)
    delivered = {await cluster.wait(index, servers) for index in range(1, last + 1)}
    if not delivered.issuperset(recorded):
        raise CheckFailedError("didn't find a value")
    cluster.end()


async def _disturb(world: LabWorld, cluster: RaftHarness) -> None:
    rng = world.rng
    for _ in range(20):
        if rng.random() < 0.2:
            cluster.disconnect(rng.randrange(cluster.servers))
        if rng.random() < 0.5:
            server = rng.randrange(cluster.servers)
            if cluster.rafts[server] is None:
                cluster.start(server)
            cluster.connect(server)
        if rng.random() < 0.2:
            server = rng.randrange(cluster.servers)
            if cluster.rafts[server] is not None:
                cluster.crash(server)
        await world.sleep(700)


# ---------------------------------------------------------------------- 2D

SERVERS = 3
ROUNDS = 30
ALL_CRASH_ROUNDS = 5
MAX_LOG_SIZE = 2_000
"""The limit on a server's saved Raft state after each round, in bytes."""


async def _install(
    world: LabWorld,
    settings: Settings,
    *,
    title: str,
    disconnects: bool = False,
    unreliable: bool = False,
    crashes: bool = False,
) -> None:
    cluster = RaftHarness(world, SERVERS, settings, reliable=not unreliable)
    cluster.begin(title)
    await cluster.one(random_command(world), SERVERS, retry=True)
    leader = await cluster.check_one_leader()
    is_undisturbed = not disconnects and not crashes
    for number in range(ROUNDS):
        victim, sender = (leader + 1) % SERVERS, leader
        if number % 3 == 1:
            victim, sender = sender, victim
        if disconnects:
            cluster.disconnect(victim)
            await cluster.one(random_command(world), SERVERS - 1, retry=True)
        if crashes:
            cluster.crash(victim)
            await cluster.one(random_command(world), SERVERS - 1, retry=True)
        for _ in range(_commands_per_round(world)):
            cluster.start_command(sender, random_command(world))
        needed = SERVERS if is_undisturbed and world.edition >= Edition.Y2022 else SERVERS - 1
        await cluster.one(random_command(world), needed, retry=True)
        size = cluster.largest_state_size
        world.largest_raft_state = max(world.largest_raft_state, size)
        if size >= MAX_LOG_SIZE:
            raise CheckFailedError("Log size too large")
        if crashes:
            cluster.start(victim)
        if not is_undisturbed:
            cluster.connect(victim)
            await cluster.one(random_command(world), SERVERS, retry=True)
            leader = await cluster.check_one_leader()
    cluster.end()


def _commands_per_round(world: LabWorld) -> int:
    """Returns approximately the number of commands between two snapshots."""
    if world.edition < Edition.Y2022:
        return SNAPSHOT_INTERVAL + 1
    return SNAPSHOT_INTERVAL // 2 + world.rng.randrange(SNAPSHOT_INTERVAL)


snapshot_basic = partial(_install, title="Test (2D): snapshots basic")
"""`TestSnapshotBasic2D`."""
install = partial(_install, title="Test (2D): install snapshots (disconnect)", disconnects=True)
"""`TestSnapshotInstall2D`."""
install_unreliable = partial(
    _install,
    title="Test (2D): install snapshots (disconnect+unreliable)",
    disconnects=True,
    unreliable=True,
)
"""`TestSnapshotInstallUnreliable2D`."""
install_crash = partial(_install, title="Test (2D): install snapshots (crash)", crashes=True)
"""`TestSnapshotInstallCrash2D`."""
install_unreliable_crash = partial(
    _install,
    title="Test (2D): install snapshots (unreliable+crash)",
    unreliable=True,
    crashes=True,
)
"""`TestSnapshotInstallUnCrash2D`."""


async def all_crash(world: LabWorld, settings: Settings) -> None:
    """`TestSnapshotAllCrash2D`."""
    cluster = RaftHarness(world, SERVERS, settings)
    cluster.begin("Test (2D): crash and restart all servers")
    await cluster.one(random_command(world), SERVERS, retry=True)
    for _ in range(ALL_CRASH_ROUNDS):
        for _ in range(SNAPSHOT_INTERVAL // 2 + world.rng.randrange(SNAPSHOT_INTERVAL)):
            await cluster.one(random_command(world), SERVERS, retry=True)
        before = await cluster.one(random_command(world), SERVERS, retry=True)
        for server in range(SERVERS):
            cluster.crash(server)
        for server in range(SERVERS):
            cluster.start(server)
            cluster.connect(server)
        after = await cluster.one(random_command(world), SERVERS, retry=True)
        if after <= before:
            raise CheckFailedError(f"index decreased from {before} to {after}")
    cluster.end()
