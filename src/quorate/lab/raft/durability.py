"""Our own tests for part 2C, which check what a server must make durable, and when.

The course's persister saves instantly, and its tests crash servers at random times. Those tests
therefore miss servers that save too little, or that acknowledge something before saving it. Each
test here sets up the conditions for one such bug. Some use slow disks, so that a server crashes
during a write.
"""

from collections.abc import Sequence

import msgspec

from quorate.lab.environment.world import SECOND_US, CheckFailedError, LabWorld
from quorate.lab.raft.harness import RaftHarness
from quorate.raft.settings import Settings

VOTE_ROUNDS = 5
"""In about half of the rounds, the server that must not vote again is asked to vote."""
CANDIDATE_ROUNDS = 3
"""In about one of a hundred rounds the voter is not asked by both candidates."""
CANDIDACY_MS = 280
"""The duration of a candidate's disk write. A candidate waits for votes for at least 300 ms."""
COMMIT_LIMIT_MS = 4_000
"""How long a test waits for a command whose write is slow."""
SLOW_US = SECOND_US
"""The duration of one write to a slow disk."""
BUSY_US = SECOND_US // 10
"""The duration of each queued write: less than a leader without a majority takes to step down."""
BACKLOG = 60
"""The number of queued writes. Together they take longer than an election."""

OVERTAKING_ROUNDS = 10
COMMANDS = 20
"""Commands per round. They are sent 1 ms apart, so that many requests are in flight at once."""


async def persist_term(world: LabWorld, settings: Settings) -> None:
    """`TestPersistTerm2C`: a server never goes back to an older term (Raft Figure 2)."""
    servers = 3
    cluster = RaftHarness(world, servers, settings)
    cluster.begin("Test (2C): terms survive, votes or not (ours)")
    await cluster.one(101, servers, retry=True)
    leader = await cluster.check_one_leader()
    follower = (leader + 1) % servers
    # The follower misses the election, so it does not save the new term together with a vote.
    cluster.crash(follower)
    cluster.start(leader)
    cluster.connect(leader)
    await cluster.check_one_leader()
    cluster.start(follower)
    cluster.connect(follower)
    # Long enough for a heartbeat, too short for an election.
    await world.sleep(250)
    before = cluster.check_terms()
    cluster.start(follower)
    after = cluster.running(follower).get_state().term
    if after < before:
        raise CheckFailedError(f"term of server {follower} went back from {before} to {after}")
    cluster.connect(follower)
    await cluster.one(102, servers, retry=True)
    cluster.end()


async def persist_vote(world: LabWorld, settings: Settings) -> None:
    """`TestPersistVote2C`: a voter that has crashed does not vote twice in a term (§5.2)."""
    servers = 3
    cluster = RaftHarness(world, servers, settings)
    cluster.begin("Test (2C): a voter crashes and is asked again (ours)")
    await cluster.one(101, servers, retry=True)
    leaders: dict[int, int] = {}
    for _ in range(VOTE_ROUNDS):
        old = await cluster.check_one_leader()
        # The rival is down during the election, so it stays in the previous term.
        rival = (old + 1) % servers
        cluster.crash(rival)
        cluster.start(old)
        cluster.connect(old)
        leader = await cluster.check_one_leader()
        _check_leaders(cluster, leaders)
        voter = next(each for each in range(servers) if each not in (leader, rival))
        cluster.disconnect(leader)
        for server in (voter, rival):
            cluster.start(server)
            cluster.connect(server)
        for _ in range(100):
            await world.sleep(10)
            _check_leaders(cluster, leaders)
        cluster.connect(leader)
        await cluster.one(102, servers, retry=True)
    cluster.end()


async def two_candidates(world: LabWorld, settings: Settings) -> None:
    """`TestTwoCandidates2C`: a voter that crashes between two vote requests votes once (§5.2).

    A restarted voter remembers the term, so it rejects a later candidate's PreVote. Both candidates
    must therefore win their PreVote before the voter votes. A candidate requests votes only after
    saving its own vote, so a slow disk can delay the requests:

    1. Two servers that are partitioned from each other become candidates in the same term. The
       first candidate's disk stays slow, while the second candidate's disk becomes fast.
    2. The second candidate gets the third server's vote and becomes the leader.
    3. The voter crashes and is partitioned from that leader. The first candidate requests its vote.
    """
    servers = 3
    cluster = RaftHarness(world, servers, settings)
    cluster.begin("Test (2C): two candidates ask a voter that crashes (ours)")
    leaders: dict[int, int] = {}
    for number in range(CANDIDATE_ROUNDS):
        await cluster.one(100 + number, servers, retry=True)
        leader = await cluster.check_one_leader()
        voter, rival = _after(leader, servers)
        candidates = (leader, rival)
        term = cluster.highest_term()
        # The voter's own requests reach no server; it can only reply.
        cluster.partition()
        for server in range(servers):
            cluster.start(server)
        for server in candidates:
            cluster.running(server).write_us = CANDIDACY_MS * 1_000
            cluster.connect_one_way(server, voter)
        first = await _next_candidate(world, cluster, candidates, term)
        second = next(server for server in candidates if server != first)
        cluster.running(second).write_us = world.costs.write_us
        for _ in range(CANDIDACY_MS - 20):
            await world.sleep(1)
            if cluster.running(second).get_state().is_leader:
                break
        _check_leaders(cluster, leaders)
        cluster.partition()
        cluster.start(voter)
        cluster.connect_one_way(first, voter)
        for _ in range(CANDIDACY_MS):
            await world.sleep(1)
            _check_leaders(cluster, leaders)
        for server in range(servers):
            cluster.running(server).write_us = world.costs.write_us
            cluster.connect(server)
    await cluster.one(200, servers, retry=True)
    cluster.end()


async def _next_candidate(
    world: LabWorld, cluster: RaftHarness, servers: Sequence[int], term: int
) -> int:
    """Waits until one of `servers` reaches a term after `term`, and returns that server."""
    while True:
        for server in servers:
            if cluster.running(server).get_state().term > term:
                return server
        await world.sleep(1)


def _check_leaders(cluster: RaftHarness, leaders: dict[int, int]) -> None:
    """Records each term's leader, and fails if a term has two. Includes partitioned servers."""
    for server, raft in enumerate(cluster.rafts):
        state = None if raft is None else raft.get_state()
        if state is not None and state.is_leader:
            first = leaders.setdefault(state.term, server)
            if first != server:
                raise CheckFailedError(
                    f"term {state.term} was led by server {first} and then by server {server}"
                )


async def figure_8_steps(world: LabWorld, settings: Settings) -> None:
    """`TestFigure8Steps2C`: Figure 8 of the paper, from (a) to (d) (§5.4.2)."""
    servers = 5
    cluster = RaftHarness(world, servers, settings)
    cluster.begin("Test (2C): Figure 8, step by step (ours)")
    await cluster.one(101, servers, retry=True)
    # (a) A leader replicates an entry to a single follower.
    first = await cluster.check_one_leader()
    second, *others = _after(first, servers)
    cluster.partition([first, second])
    cluster.start_command(first, 102)
    await world.sleep(50)
    # (b) Both crash. Another server leads, appends another entry at that index, and crashes.
    cluster.crash(first)
    cluster.crash(second)
    cluster.partition(others)
    fifth = await cluster.check_one_leader()
    cluster.partition([fifth])
    cluster.start_command(fifth, 103)
    await world.sleep(50)
    cluster.crash(fifth)
    # (c) The first two restart and replicate their old entry to a majority, but no new entry.
    third, fourth = (server for server in others if server != fifth)
    cluster.start(first)
    cluster.start(second)
    cluster.partition([first, second, third])
    await cluster.check_one_leader()
    await world.sleep(500)
    # (d) They crash. The second leader has the newest entry, and replaces theirs.
    for server in (first, second, third):
        cluster.crash(server)
    cluster.start(third)
    cluster.start(fifth)
    cluster.partition([third, fourth, fifth])
    await cluster.one(104, 3, retry=True)
    await _end(cluster)


async def slow_followers(world: LabWorld, settings: Settings) -> None:
    """`TestSlowFollowers2C`: a follower acknowledges only what it has saved (Figure 2)."""
    servers = 3
    cluster = RaftHarness(world, servers, settings)
    cluster.begin("Test (2C): followers crash while they save (ours)")
    await cluster.one(101, servers, retry=True)
    leader = await cluster.check_one_leader()
    followers = _after(leader, servers)
    for follower in followers:
        cluster.running(follower).write_us = SLOW_US
    await _commit(world, cluster, leader, 102)
    cluster.crash(leader)
    await _restart(cluster, followers)
    await _end(cluster)


async def slow_leader(world: LabWorld, settings: Settings) -> None:
    """`TestSlowLeader2C`: a leader counts itself only for what it has saved.

    Dissertation §10.2.1.
    """
    servers = 3
    cluster = RaftHarness(world, servers, settings)
    cluster.begin("Test (2C): leader crashes while it saves (ours)")
    await cluster.one(101, servers, retry=True)
    leader = await cluster.check_one_leader()
    second, third = _after(leader, servers)
    cluster.disconnect(third)
    cluster.running(leader).write_us = SLOW_US
    await _commit(world, cluster, leader, 102)
    cluster.crash(second)
    await _restart(cluster, [leader, third])
    await _end(cluster)


async def slow_truncation(world: LabWorld, settings: Settings) -> None:
    """`TestSlowTruncation2C`: saving truncated entries does not acknowledge their replacement.

    1. The follower `busy` must save many entries from the old leader, one entry per write.
    2. It receives a request from the new leader, and saves the new term with the next entry.
    3. During a later write, an entry from the new leader replaces all the old entries.
    4. That write completes. If `busy` treated the new entry as saved, it would acknowledge the
       entry too early and then crash before the entry reached its disk.
    """
    servers = 5
    one_by_one = msgspec.structs.replace(settings, max_write_bytes=1)
    cluster = RaftHarness(world, servers, one_by_one)
    cluster.begin("Test (2C): truncation while a write is under way (ours)")
    await cluster.one(101, servers, retry=True)
    old = await cluster.check_one_leader()
    busy, *others = _after(old, servers)
    cluster.partition([old, busy], others)
    cluster.running(busy).write_us = BUSY_US
    for number in range(BACKLOG):
        cluster.start_command(old, 200 + number)
    await world.sleep(50)
    cluster.connected[old] = cluster.connected[busy] = False
    new = await cluster.check_one_leader()
    helper, spare = (server for server in others if server != new)
    cluster.partition([new, helper, busy, spare])
    # Long enough for a heartbeat and two writes.
    await world.sleep(350)
    cluster.partition([new, helper, busy])
    await _commit(world, cluster, new, 104)
    for server in (new, helper):
        cluster.crash(server)
    await _restart(cluster, [old, busy, spare])
    await _end(cluster)


async def overtaken_appends(world: LabWorld, settings: Settings) -> None:
    """`TestOvertakenAppends2C`: a delayed request removes no entry of a newer request (§5.3).

    The follower has acknowledged these entries, so it must have them when the leader has crashed.
    """
    servers = 3
    cluster = RaftHarness(world, servers, settings)
    cluster.begin("Test (2C): requests overtake each other, leader crashes (ours)")
    for number in range(OVERTAKING_ROUNDS):
        await cluster.one(100 * number, servers, retry=True)
        leader = await cluster.check_one_leader()
        follower, other = _after(leader, servers)
        cluster.partition([leader, follower])
        world.network.reliable = False
        for command in range(1, COMMANDS):
            cluster.start_command(leader, 100 * number + command)
            await world.sleep(1)
        await world.sleep(world.rng.randrange(50))
        world.network.reliable = True
        cluster.crash(leader)
        await _restart(cluster, [follower, other])
        cluster.start(leader)
        cluster.partition(range(servers))
    await _end(cluster)


def _after(first: int, servers: int) -> list[int]:
    """Returns all other servers, counting up from `first` and wrapping around."""
    return [(first + distance) % servers for distance in range(1, servers)]


async def _commit(world: LabWorld, cluster: RaftHarness, leader: int, command: int) -> None:
    """Gives the leader a command, and returns as soon as a server has applied it."""
    index = cluster.start_command(leader, command).index
    for _ in range(COMMIT_LIMIT_MS):
        if cluster.committed(index)[0] > 0:
            return
        await world.sleep(1)
    raise CheckFailedError(f"start({command}) failed to reach agreement")


async def _restart(cluster: RaftHarness, survivors: Sequence[int]) -> None:
    """Restarts these servers, which must then agree on one more command."""
    for server in survivors:
        cluster.start(server)
    cluster.partition(survivors)
    await cluster.one(1000, len(survivors), retry=True)


async def _end(cluster: RaftHarness) -> None:
    """Ends the test: all servers are started and connected, and must agree on a last command."""
    for server, raft in enumerate(cluster.rafts):
        if raft is None:
            cluster.start(server)
    for server in range(cluster.servers):
        cluster.connect(server)
    await cluster.one(1001, cluster.servers, retry=True)
    cluster.end()
