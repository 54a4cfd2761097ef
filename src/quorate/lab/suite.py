"""Lists all lab tests and their variants in the course's order, and selects tests by name."""

from collections.abc import Callable, Container, Coroutine, Iterable
from functools import partial
from typing import Any

import msgspec

from quorate.lab.environment.world import LabWorld, Scenario
from quorate.lab.kv import course, promises, setups
from quorate.lab.kv.course import MAX_RAFT_STATE, GenericTest
from quorate.lab.kv.setups import Setup
from quorate.lab.raft import agreement, durability, persistence
from quorate.raft.settings import Settings
from quorate.replica.settings import NEVER

VARIANTS = {
    "figure2": "Raft as in Figure 2 of the paper",
    "production": "Raft with PreVote and CheckQuorum",
    "compacted": "Raft with PreVote and CheckQuorum, and a snapshot after every ten entries",
    "clerk": "the Clerk, on servers that do not forward commands",
    "defaults": "the Clerk and servers with production's default settings, including forwarding",
    "followers": "the default settings on three servers, with all Clerks on followers",
    "plain": "plain Redis clients that send each command to any node, which forwards it",
    "snapshots": "the Clerk, on servers that take a snapshot after every entry",
}
"""The kinds of servers and clients that tests run with, as `quorate lab` prints them."""

ON_REQUEST = frozenset({"snapshots"})
"""Variants that only run when asked for, because they take as long as all others together."""
USUAL = frozenset(VARIANTS) - ON_REQUEST
AS_IN_THE_COURSE = frozenset({"figure2", "clerk"})
"""The variant of each lab that comes closest to a student's solution."""

# --------------------------------------------------------------------- Raft

PRODUCTION = Settings(election_timeout_us=300_000, no_op=False)
"""As in production, but without no-ops: the tests count log indices from the first command."""
FIGURE_2 = Settings(election_timeout_us=300_000, pre_vote=False, check_quorum=False, no_op=False)
"""Plain Raft, with only the features in Figure 2 of the paper."""

RaftTest = Callable[[LabWorld, Settings], Coroutine[Any, Any, None]]

_RAFT_TESTS: tuple[tuple[str, RaftTest], ...] = (
    ("TestInitialElection2A", agreement.initial_election),
    ("TestReElection2A", agreement.reelection),
    ("TestManyElections2A", agreement.many_elections),
    ("TestBasicAgree2B", agreement.basic_agree),
    ("TestRPCBytes2B", agreement.rpc_bytes),
    ("TestFollowerFailure2B", agreement.progressive_failure),
    ("TestLeaderFailure2B", agreement.leader_failure),
    ("TestFailAgree2B", agreement.fail_agree),
    ("TestFailNoAgree2B", agreement.fail_no_agree),
    ("TestConcurrentStarts2B", agreement.concurrent_starts),
    ("TestRejoin2B", agreement.rejoin),
    ("TestBackup2B", agreement.backup),
    ("TestCount2B", agreement.count),
    ("TestPersist12C", persistence.persist_1),
    ("TestPersist22C", persistence.persist_2),
    ("TestPersist32C", persistence.persist_3),
    ("TestFigure82C", persistence.figure_8),
    ("TestUnreliableAgree2C", persistence.unreliable_agree),
    ("TestFigure8Unreliable2C", persistence.figure_8_unreliable),
    ("TestReliableChurn2C", persistence.reliable_churn),
    ("TestUnreliableChurn2C", persistence.unreliable_churn),
    # Ours, not the course's.
    ("TestPersistTerm2C", durability.persist_term),
    ("TestPersistVote2C", durability.persist_vote),
    ("TestTwoCandidates2C", durability.two_candidates),
    ("TestFigure8Steps2C", durability.figure_8_steps),
    ("TestSlowFollowers2C", durability.slow_followers),
    ("TestSlowLeader2C", durability.slow_leader),
    ("TestSlowTruncation2C", durability.slow_truncation),
    ("TestOvertakenAppends2C", durability.overtaken_appends),
    ("TestSnapshotBasic2D", persistence.snapshot_basic),
    ("TestSnapshotInstall2D", persistence.install),
    ("TestSnapshotInstallUnreliable2D", persistence.install_unreliable),
    ("TestSnapshotInstallCrash2D", persistence.install_crash),
    ("TestSnapshotInstallUnCrash2D", persistence.install_unreliable_crash),
    ("TestSnapshotAllCrash2D", persistence.all_crash),
)


def _raft_scenario(name: str, variant: str, test: RaftTest) -> Scenario:
    settings = FIGURE_2 if variant == "figure2" else PRODUCTION
    part = name[-2:]
    return Scenario(
        name=name,
        part=part,
        variant=variant,
        run=lambda world: test(world, settings),
        takes_snapshots=variant == "compacted" or part == "2D",
    )


RAFT_SCENARIOS = (
    *(_raft_scenario(name, "figure2", test) for name, test in _RAFT_TESTS),
    *(_raft_scenario(name, "production", test) for name, test in _RAFT_TESTS),
    # Part 2D takes snapshots in any case.
    *(
        _raft_scenario(name, "compacted", test)
        for name, test in _RAFT_TESTS
        if not name.endswith("2D")
    ),
)

# --------------------------------------------------------------------- key/value service

KvTestFunction = Callable[[LabWorld, Setup], Coroutine[Any, Any, None]]

_part_a = partial(GenericTest, part="3A")
_part_b = partial(GenericTest, part="3B", max_raft_state=MAX_RAFT_STATE)
_random_keys = partial(
    GenericTest,
    clients=15,
    servers=7,
    unreliable=True,
    crash=True,
    partitions=True,
    random_keys=True,
)

_KV_TESTS: tuple[tuple[str, GenericTest | KvTestFunction], ...] = (
    ("TestBasic3A", _part_a(clients=1)),
    ("TestSpeed3A", partial(course.speed, part="3A", max_raft_state=NEVER)),
    ("TestConcurrent3A", _part_a(clients=5)),
    ("TestUnreliable3A", _part_a(clients=5, unreliable=True)),
    ("TestUnreliableOneKey3A", course.unreliable_one_key),
    ("TestOnePartition3A", course.one_partition),
    ("TestManyPartitionsOneClient3A", _part_a(clients=1, partitions=True)),
    ("TestManyPartitionsManyClients3A", _part_a(clients=5, partitions=True)),
    ("TestPersistOneClient3A", _part_a(clients=1, crash=True)),
    ("TestPersistConcurrent3A", _part_a(clients=5, crash=True)),
    ("TestPersistConcurrentUnreliable3A", _part_a(clients=5, unreliable=True, crash=True)),
    ("TestPersistPartition3A", _part_a(clients=5, crash=True, partitions=True)),
    (
        "TestPersistPartitionUnreliable3A",
        _part_a(clients=5, unreliable=True, crash=True, partitions=True),
    ),
    (
        "TestPersistPartitionUnreliableLinearizable3A",
        _random_keys(part="3A", max_raft_state=NEVER),
    ),
    ("TestSnapshotRPC3B", course.install_snapshot),
    ("TestSnapshotSize3B", course.snapshot_size),
    ("TestSpeed3B", partial(course.speed, part="3B", max_raft_state=MAX_RAFT_STATE)),
    ("TestSnapshotRecover3B", _part_b(clients=1, crash=True)),
    ("TestSnapshotRecoverManyClients3B", _part_b(clients=20, crash=True)),
    ("TestSnapshotUnreliable3B", _part_b(clients=5, unreliable=True)),
    ("TestSnapshotUnreliableRecover3B", _part_b(clients=5, unreliable=True, crash=True)),
    (
        "TestSnapshotUnreliableRecoverConcurrentPartition3B",
        _part_b(clients=5, unreliable=True, crash=True, partitions=True),
    ),
    (
        "TestSnapshotUnreliableRecoverConcurrentPartitionLinearizable3B",
        _random_keys(part="3B", max_raft_state=MAX_RAFT_STATE),
    ),
)
_OUR_KV_TESTS: tuple[tuple[str, KvTestFunction], ...] = (
    ("TestStaleRead3A", promises.stale_read),
    ("TestOverwritten3A", promises.overwritten_entries),
    ("TestReplay3A", promises.replayed_log),
    ("TestSessions3A", promises.sessions),
)
_SETUPS = {
    "clerk": setups.CLERK,
    "defaults": setups.DEFAULTS,
    "followers": setups.FOLLOWERS,
    "plain": setups.PLAIN,
    "snapshots": setups.CLERK,
}

HANDOUT = tuple(name for name, _ in _KV_TESTS if not name.startswith("TestSpeed"))
"""The test functions of lab 3 in the handout of 2018, in its order.

The handout lists 23 tests, because `TestOnePartition3A` consists of three.
"""


def _kv_scenario(name: str, variant: str, test: GenericTest | KvTestFunction) -> Scenario:
    run = test.run if isinstance(test, GenericTest) else test
    return Scenario(
        name=name,
        part=name[-2:],
        variant=variant,
        run=lambda world: run(world, _SETUPS[variant]),
        takes_snapshots=variant == "snapshots",
    )


KV_SCENARIOS = (
    *(_kv_scenario(name, "clerk", test) for name, test in _KV_TESTS + _OUR_KV_TESTS),
    *(_kv_scenario(name, "defaults", test) for name, test in _KV_TESTS + _OUR_KV_TESTS),
    *(  # with more servers, a follower and the leader are no majority
        _kv_scenario(name, "followers", msgspec.structs.replace(test, servers=3))
        for name, test in _KV_TESTS
        if isinstance(test, GenericTest)
    ),
    *(
        _kv_scenario(name, "plain", test)
        for name, test in _KV_TESTS + _OUR_KV_TESTS
        if isinstance(test, GenericTest) or test is promises.sessions
    ),
    *(_kv_scenario(name, "snapshots", test) for name, test in _KV_TESTS if name.endswith("3A")),
)

# --------------------------------------------------------------------- choosing

SCENARIOS: tuple[Scenario, ...] = RAFT_SCENARIOS + KV_SCENARIOS


def find(name: str, variant: str) -> Scenario:
    (found,) = [each for each in SCENARIOS if (each.name, each.variant) == (name, variant)]
    return found


def choose(patterns: Iterable[str], variants: Container[str] = USUAL) -> list[Scenario]:
    """Returns the scenarios that match any pattern, in order. With no patterns, all match.

    Args:
        patterns: prefixes of a part (`2`, `3A`) or of a test name, with or without `Test`; or the
            word `handout`, for the tests in `HANDOUT`.

    Raises:
        ValueError: a pattern matches nothing.
    """
    candidates = [each for each in SCENARIOS if each.variant in variants]
    chosen: set[str] = set()
    wanted = list(patterns)
    for pattern in wanted:
        matching = [each.name for each in candidates if _matches(pattern, each)]
        if not matching:
            raise ValueError(f"no lab test matches {pattern!r}")
        chosen.update(matching)
    return [each for each in candidates if not wanted or each.name in chosen]


def _matches(pattern: str, scenario: Scenario) -> bool:
    name = scenario.name
    if pattern == "handout":
        return name in HANDOUT
    return scenario.part.startswith(pattern) or name.startswith((pattern, f"Test{pattern}"))
