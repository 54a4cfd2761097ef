"""Replies to writes that were forwarded to another node, or may have been."""

import pytest
from tests.simulated_clusters.cluster import LIMITS, MS, SECOND, settings, started, value_at

from quorate.protocol.replies import ErrorReply
from quorate.raft.settings import Settings
from quorate.simulator.settings import PERFECT, NetworkFaults

pytestmark = pytest.mark.long

# ---------------------------------------------------------------------- 5: crossed replies

SHORT_TIMEOUTS = Settings(
    election_timeout_us=100 * MS,
    heartbeat_interval_us=20 * MS,
    append_timeout_us=30 * MS,
    forward_timeout_us=50 * MS,
)
BAD_NETWORK = NetworkFaults(loss=0.01, duplication=0.1, latency_us=20 * MS, stray=0.01, split=0.1)
"""Nearly every message overtakes another."""
SIZES = (7, 11, 13)
"""The lengths of the elements that the users at a node append: a reply shows whose it is."""


class User:
    """Appends to a key of its own and reads it, and recognizes replies to other users."""

    def __init__(self, cluster, server, number):
        self._writer, self._reader = cluster.client(server), cluster.client(server)
        self._key = f"user-{server.id}-{number}"
        self._element = f"{server.id}.{number}".ljust(SIZES[number], ".")
        self.appends = []
        self.reads = []

    def call(self):
        self.appends.append(self._writer.send("APPEND", self._key, self._element))
        self.reads.append(self._reader.send("GET", self._key))

    def check(self):
        element = self._element.encode()
        for number, append in enumerate(self.appends, start=1):
            if isinstance(append.reply, ErrorReply):
                assert append.reply.code in ("UNKNOWN", "NOTEXECUTED")
            elif append.is_answered:
                assert isinstance(append.reply, int), f"crossed: {append}"
                count, rest = divmod(append.reply, len(element))
                assert (rest, count <= number) == (0, True), f"crossed: {append}"
        for read in self.reads:
            if isinstance(read.reply, bytes):
                count = len(read.reply) // len(element)
                assert read.reply == element * count, f"crossed: {read}"
            elif read.reply is not None:
                assert isinstance(read.reply, ErrorReply), f"crossed: {read}"
                assert read.reply.code == "UNAVAILABLE"


def forward_many_writes(seed):
    cluster = started(settings=settings(raft=SHORT_TIMEOUTS), network=BAD_NETWORK, seed=seed)
    users = [
        User(cluster, server, number)
        for number in range(len(SIZES))
        for server in cluster.servers.values()
    ]
    for turn in range(150):
        users[turn % len(users)].call()
        cluster.run(3 * MS)  # so short that several forwarded batches are under way at a time
        if turn == 75:
            cluster.network.cut(cluster.links_of(cluster.leader))
    cluster.network.heal()
    cluster.network.faults = PERFECT
    cluster.run(LIMITS.command_timeout_us + SECOND)
    for user in users:
        user.check()
        assert all(call.is_answered for call in user.appends + user.reads)
    replies = [append.reply for user in users for append in user.appends]
    assert sum(isinstance(reply, int) for reply in replies) > 75
    cluster.wait_for_agreement()


@pytest.mark.parametrize("seed", range(3))
def test_forwarded_replies_are_not_crossed(seed):
    """5. RedisLabs/redisraft#26 ("Crossed wires with follower-proxy") and pull request 27, found by
    Jepsen: https://jepsen.io/analyses/redis-raft-1b3fbf6

    A follower forwarded commands to the leader, and matched the answers to them by their order.
    After a command that got no answer, because of a partition or a crash, all later answers were
    assigned to the wrong commands: clients got replies to the commands of others.

    Here each forwarded batch has an id, and an answer without a matching request is dropped.
    Replies are matched to writes by their numbers in a session.
    """
    forward_many_writes(seed)


# ---------------------------------------------------------------------- 6: not executed?


def leader_hears_nothing(cluster):
    """The leader's entries reach the others, but no answer reaches the leader."""
    leader = cluster.leader
    cluster.network.cut((server.id, leader.id) for server in cluster.followers)


def leader_dies(cluster):
    cluster.leader.kill(power=False)


def leader_is_cut_off(cluster):
    cluster.network.cut(cluster.links_of(cluster.leader))


FAULTS = (leader_hears_nothing, leader_dies, leader_is_cut_off)


def write_and_fail(fault, moment_us):
    """Sends a write to each server, and injects a fault after `moment_us`.

    Returns:
        For each reply, the outcome by the reply, and whether the write took effect.
    """
    cluster = started()
    leader = cluster.leader
    calls = {
        server.id: cluster.client(server).send("APPEND", f"at-{server.id}", "x")
        for server in cluster.servers.values()
    }
    cluster.run(moment_us)
    fault(cluster)
    cluster.run(LIMITS.command_timeout_us + SECOND)
    cluster.network.heal()
    if not leader.is_up:
        leader.start()
    cluster.wait_for_leader()
    cluster.run(SECOND)
    cluster.wait_for_agreement()
    outcomes = []
    for node, call in calls.items():
        value = value_at(leader, b"at-%d" % node)
        assert value in (None, b"x"), "it was executed twice"
        match call.reply:
            case int():
                outcomes.append(("executed", True))
                assert value == b"x", "it was acknowledged, and is lost"
            case ErrorReply(code="NOTEXECUTED"):
                outcomes.append(("not executed", False))
                assert value is None, "it was reported as not executed, but took effect"
            case ErrorReply(code="UNKNOWN"):
                outcomes.append(("unknown", value is not None))
            case reply:
                assert not call.is_answered, reply
    return outcomes


@pytest.mark.parametrize("fault", FAULTS)
def test_not_executed_never_takes_effect(fault):
    """6. RedisLabs/redisraft#23 ("Aborted reads with NOLEADER"), found by Jepsen:
    https://jepsen.io/analyses/redis-raft-1b3fbf6

    A write was in a log when the leader lost its leadership. Its client got NOLEADER, which means
    that nothing was done. Yet the write was committed, and other clients read it.

    Here only a write that cannot be in any log is reported as not executed. Any other is repeated
    under its number until its outcome is known or its time is up; then it is unknown.
    """
    outcomes = [o for moment in range(0, 3 * MS, 250) for o in write_and_fail(fault, moment)]
    assert ("executed", True) in outcomes
    # The case of the story: the write was committed after its leader had lost its leadership.
    assert fault is not leader_hears_nothing or ("unknown", True) in outcomes
