"""The course's Raft tests for leader election (part 2A) and log replication (part 2B)."""

import string

from quorate.lab.environment.world import CheckFailedError, Edition, LabWorld
from quorate.lab.raft.harness import TERM_CHANGED, RaftHarness, random_command
from quorate.raft.settings import Settings

ATTEMPTS = 5
"""The maximum number of attempts for a test that must complete within a single term."""

LARGE_COMMAND = 5_000
"""The length of each command, in characters, in the test that counts RPC bytes."""


# ---------------------------------------------------------------------- 2A


async def initial_election(world: LabWorld, settings: Settings) -> None:
    """`TestInitialElection2A`."""
    cluster = RaftHarness(world, 3, settings)
    cluster.begin("Test (2A): initial election")
    await cluster.check_one_leader()
    # Followers may not have heard of the election yet.
    await world.sleep(50)
    if cluster.check_terms() < 1:
        raise CheckFailedError(f"term is {cluster.check_terms()}, but should be at least 1")
    await world.sleep(2_000)
    # The course only warns if the term has changed by now.
    cluster.check_terms()
    await cluster.check_one_leader()
    cluster.end()


async def reelection(world: LabWorld, settings: Settings) -> None:
    """`TestReElection2A`."""
    servers = 3
    cluster = RaftHarness(world, servers, settings)
    cluster.begin("Test (2A): election after network failure")
    first = await cluster.check_one_leader()
    cluster.disconnect(first)
    await cluster.check_one_leader()
    # The old leader must not disturb the new one.
    cluster.connect(first)
    second = await cluster.check_one_leader()
    # Without a majority there must be no leader.
    cluster.disconnect(second)
    cluster.disconnect((second + 1) % servers)
    await world.sleep(2_000)
    cluster.check_no_leader()
    cluster.connect((second + 1) % servers)
    await cluster.check_one_leader()
    cluster.connect(second)
    await cluster.check_one_leader()
    cluster.end()


async def many_elections(world: LabWorld, settings: Settings) -> None:
    """`TestManyElections2A`."""
    servers = 7
    cluster = RaftHarness(world, servers, settings)
    cluster.begin("Test (2A): multiple elections")
    await cluster.check_one_leader()
    for _ in range(9):
        chosen = [world.rng.randrange(servers) for _ in range(3)]
        for server in chosen:
            cluster.disconnect(server)
        # At least four of seven are connected, so they have a leader or elect one.
        await cluster.check_one_leader()
        for server in chosen:
            cluster.connect(server)
    await cluster.check_one_leader()
    cluster.end()


# ---------------------------------------------------------------------- 2B


async def basic_agree(world: LabWorld, settings: Settings) -> None:
    """`TestBasicAgree2B`."""
    servers = 5 if world.edition < Edition.Y2020 else 3
    cluster = RaftHarness(world, servers, settings)
    cluster.begin("Test (2B): basic agreement")
    for expected in (1, 2, 3):
        if cluster.committed(expected)[0] > 0:
            raise CheckFailedError("some have committed before Start()")
        index = await cluster.one(100 * expected, servers)
        if index != expected:
            raise CheckFailedError(f"got index {index} but expected {expected}")
    cluster.end()


async def rpc_bytes(world: LabWorld, settings: Settings) -> None:
    """`TestRPCBytes2B`."""
    servers = 3
    cluster = RaftHarness(world, servers, settings)
    cluster.begin("Test (2B): RPC byte count")
    await cluster.one(99, servers)
    before = cluster.total_bytes
    sent = 0
    for expected in range(2, 12):
        command = "".join(world.rng.choices(string.ascii_letters, k=LARGE_COMMAND))
        index = await cluster.one(command, servers)
        if index != expected:
            raise CheckFailedError(f"got index {index} but expected {expected}")
        sent += len(command)
    got, allowed = cluster.total_bytes - before, servers * sent + 50_000
    if got > allowed:
        raise CheckFailedError(f"too many RPC bytes; got {got}, expected {allowed}")
    cluster.end()


async def fail_agree(world: LabWorld, settings: Settings) -> None:
    """`TestFailAgree2B`."""
    servers = 3
    cluster = RaftHarness(world, servers, settings)
    cluster.begin(
        "Test (2B): agreement despite follower disconnection"
        if world.edition < Edition.Y2022
        else "Test (2B): agreement after follower reconnects"
    )
    await cluster.one(101, servers)
    follower = (await cluster.check_one_leader() + 1) % servers
    cluster.disconnect(follower)
    await cluster.one(102, servers - 1)
    await cluster.one(103, servers - 1)
    await world.sleep(1_000)
    await cluster.one(104, servers - 1)
    await cluster.one(105, servers - 1)
    cluster.connect(follower)
    await cluster.one(106, servers, retry=True)
    await world.sleep(1_000)
    await cluster.one(107, servers, retry=True)
    cluster.end()


async def fail_no_agree(world: LabWorld, settings: Settings) -> None:
    """`TestFailNoAgree2B`."""
    servers = 5
    cluster = RaftHarness(world, servers, settings)
    cluster.begin("Test (2B): no agreement if too many followers disconnect")
    await cluster.one(10, servers)
    leader = await cluster.check_one_leader()
    followers = [(leader + distance) % servers for distance in (1, 2, 3)]
    for follower in followers:
        cluster.disconnect(follower)
    _start_at(cluster, leader, 20, expected=(2,))
    await world.sleep(2_000)
    _check_uncommitted(cluster, 2)
    for follower in followers:
        cluster.connect(follower)
    # The disconnected majority may have elected a leader that has not received 20.
    leader = await cluster.check_one_leader()
    _start_at(cluster, leader, 30, expected=(2, 3))
    await cluster.one(1000, servers, retry=True)
    cluster.end()


async def progressive_failure(world: LabWorld, settings: Settings) -> None:
    """`TestFollowerFailure2B`, from the 2023 edition."""
    servers = 3
    cluster = RaftHarness(world, servers, settings)
    cluster.begin("Test (2B): test progressive failure of followers")
    await cluster.one(101, servers)
    leader = await cluster.check_one_leader()
    cluster.disconnect((leader + 1) % servers)
    await cluster.one(102, servers - 1)
    await world.sleep(1_000)
    await cluster.one(103, servers - 1)
    leader = await cluster.check_one_leader()
    for distance in (1, 2):
        cluster.disconnect((leader + distance) % servers)
    _start_at(cluster, leader, 104, expected=(4,))
    await world.sleep(2_000)
    _check_uncommitted(cluster, 4)
    cluster.end()


async def leader_failure(world: LabWorld, settings: Settings) -> None:
    """`TestLeaderFailure2B`, from the 2023 edition."""
    servers = 3
    cluster = RaftHarness(world, servers, settings)
    cluster.begin("Test (2B): test failure of leaders")
    await cluster.one(101, servers)
    cluster.disconnect(await cluster.check_one_leader())
    await cluster.one(102, servers - 1)
    await world.sleep(1_000)
    await cluster.one(103, servers - 1)
    cluster.disconnect(await cluster.check_one_leader())
    for server in range(servers):
        cluster.start_command(server, 104)
    await world.sleep(2_000)
    _check_uncommitted(cluster, 4)
    cluster.end()


async def concurrent_starts(world: LabWorld, settings: Settings) -> None:
    """`TestConcurrentStarts2B`."""
    cluster = RaftHarness(world, 3, settings)
    cluster.begin("Test (2B): concurrent Start()s")
    for attempt in range(ATTEMPTS):
        if attempt > 0:
            await world.sleep(3_000)
        if await _try_concurrent_starts(world, cluster):
            cluster.end()
            return
    raise CheckFailedError("term changed too often")


async def _try_concurrent_starts(world: LabWorld, cluster: RaftHarness) -> bool:
    """Runs one attempt of the test. Returns False if the term changed meanwhile."""
    leader = await cluster.check_one_leader()
    first = cluster.start_command(leader, 1)
    if not first.is_leader:
        return False
    accepted: list[int] = []

    async def start(command: int) -> None:
        result = cluster.start_command(leader, command)
        if result.is_leader and result.term == first.term:
            accepted.append(result.index)

    for task in [world.tasks.spawn(start(100 + number)) for number in range(5)]:
        await task
    if cluster.highest_term() != first.term:
        return False
    commands = []
    for index in accepted:
        command = await cluster.wait(index, cluster.servers, first.term)
        if command is TERM_CHANGED:
            return False
        commands.append(command)
    for number in range(5):
        if 100 + number not in commands:
            raise CheckFailedError(f"cmd {100 + number} missing in {commands}")
    return True


async def rejoin(world: LabWorld, settings: Settings) -> None:
    """`TestRejoin2B`."""
    servers = 3
    cluster = RaftHarness(world, servers, settings)
    cluster.begin("Test (2B): rejoin of partitioned leader")
    await cluster.one(101, servers, retry=True)
    first = await cluster.check_one_leader()
    cluster.disconnect(first)
    for command in (102, 103, 104):
        cluster.start_command(first, command)
    await cluster.one(103, 2, retry=True)
    second = await cluster.check_one_leader()
    cluster.disconnect(second)
    cluster.connect(first)
    await cluster.one(104, 2, retry=True)
    cluster.connect(second)
    await cluster.one(105, servers, retry=True)
    cluster.end()


async def backup(world: LabWorld, settings: Settings) -> None:
    """`TestBackup2B`."""
    servers = 5
    cluster = RaftHarness(world, servers, settings)
    cluster.begin("Test (2B): leader backs up quickly over incorrect follower logs")

    async def commit_fifty() -> None:
        for _ in range(50):
            await cluster.one(random_command(world), 3, retry=True)

    async def start_fifty(server: int) -> None:
        for _ in range(50):
            cluster.start_command(server, random_command(world))
        await world.sleep(500)

    await cluster.one(random_command(world), servers, retry=True)
    # A leader with one follower appends entries that cannot be committed.
    first = await cluster.check_one_leader()
    pair = [first, (first + 1) % servers]
    others = [(first + distance) % servers for distance in (2, 3, 4)]
    for server in others:
        cluster.disconnect(server)
    await start_fifty(first)
    # The other three commit fifty entries. Then their leader also appends entries it cannot commit.
    for server in pair:
        cluster.disconnect(server)
    for server in others:
        cluster.connect(server)
    await commit_fifty()
    second = await cluster.check_one_leader()
    other = (first + 2) % servers
    if second == other:
        other = (second + 1) % servers
    cluster.disconnect(other)
    await start_fifty(second)
    # Connect the first pair with the server that lacks the second leader's uncommitted entries.
    for server in range(servers):
        cluster.disconnect(server)
    for server in (*pair, other):
        cluster.connect(server)
    await commit_fifty()
    for server in range(servers):
        cluster.connect(server)
    await cluster.one(random_command(world), servers, retry=True)
    cluster.end()


async def count(world: LabWorld, settings: Settings) -> None:
    """`TestCount2B`."""
    cluster = RaftHarness(world, 3, settings)
    cluster.begin("Test (2B): RPC counts aren't too high")
    await cluster.check_one_leader()
    calls = cluster.calls_to_all()
    if not 1 <= calls <= 30:
        raise CheckFailedError(f"too many or few RPCs ({calls}) to elect initial leader")
    for attempt in range(ATTEMPTS):
        if attempt > 0:
            await world.sleep(3_000)
        if await _try_count(world, cluster):
            break
    else:
        raise CheckFailedError("term changed too often")
    before = cluster.calls_to_all()
    await world.sleep(1_000)
    calls = cluster.calls_to_all() - before
    if calls > 3 * 20:
        raise CheckFailedError(f"too many RPCs ({calls}) for 1 second of idleness")
    cluster.end()


async def _try_count(world: LabWorld, cluster: RaftHarness) -> bool:
    """Runs one attempt of the test. Returns False if the term changed meanwhile."""
    entries = 10
    leader = await cluster.check_one_leader()
    before = cluster.calls_to_all()
    first = cluster.start_command(leader, 1)
    if not first.is_leader:
        return False
    commands = [world.rng.getrandbits(31) for _ in range(entries + 1)]
    for distance, command in enumerate(commands, 1):
        result = cluster.start_command(leader, command)
        if result.term != first.term or not result.is_leader:
            return False
        if result.index != first.index + distance:
            raise CheckFailedError("Start() failed")
    for distance in range(1, entries + 1):
        command_or_not = await cluster.wait(first.index + distance, cluster.servers, first.term)
        if command_or_not is TERM_CHANGED:
            return False
        if command_or_not != commands[distance - 1]:
            raise CheckFailedError(
                f"wrong value {command_or_not} committed for index {first.index + distance}; "
                f"expected {commands}"
            )
    if cluster.highest_term() != first.term:
        return False
    calls = cluster.calls_to_all() - before
    if calls > (entries + 1 + 3) * 3:
        raise CheckFailedError(f"too many RPCs ({calls}) for {entries} entries")
    return True


def _start_at(cluster: RaftHarness, leader: int, command: int, expected: tuple[int, ...]) -> None:
    result = cluster.start_command(leader, command)
    if not result.is_leader:
        raise CheckFailedError("leader rejected Start()")
    if result.index not in expected:
        wanted = " or ".join(str(index) for index in expected)
        raise CheckFailedError(f"unexpected index {result.index}, expected {wanted}")


def _check_uncommitted(cluster: RaftHarness, index: int) -> None:
    servers = cluster.committed(index)[0]
    if servers > 0:
        raise CheckFailedError(f"{servers} committed but no majority")
