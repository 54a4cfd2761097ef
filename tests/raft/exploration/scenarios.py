"""The scenarios of the exploration, with their bounds.

The states multiply with each thing that may happen, so each scenario allows only a few. Each
event happens at most as often as its bound says, in any order. *Slow* work may be delayed at will,
and all other work completes at once. A log is given as the terms of its entries.
"""

from tests.raft.exploration.properties import NODES
from tests.raft.exploration.search import Bound, Scenario, Step

from quorate.raft.settings import Settings


def by(nodes, action, *arguments):
    """Returns the same step for each of these servers."""
    return tuple(Step(node, action, arguments) for node in nodes)


def once(*choices):
    return Bound(1, sum(choices, ()))


def twice(*choices):
    return Bound(2, sum(choices, ()))


TIME_OUT_1, TIME_OUT_2 = by([1], "time_out"), by([2], "time_out")
LEADER_1 = TIME_OUT_1 + by([3], "miss_leader")
"""An opening after which server 1 leads, and server 3 would vote for server 2."""
PROPOSE, SNAPSHOT = by([1], "propose"), by([1], "take_snapshot")
CRASH, FSYNC = by(NODES, "crash"), by(NODES, "fsync")
REMOVE = by([1], "remove", 1) + by([1], "remove", 2) + by([1], "remove", 3)
ADD_3 = by([1], "add_learner", 3) + by([1], "add_voter", 3)

QUICK = {
    # Server 3 decides between two candidates, and must remember its vote.
    "elections": Scenario(
        cut={1, 2},
        bounds=(once(TIME_OUT_1), once(TIME_OUT_2), twice(CRASH)),
        slow=FSYNC,
        commits=1,
    ),
    # Each commit needs both the leader's disk and server 2's, and requests overtake each other.
    "replication": Scenario(
        opening=TIME_OUT_1,
        cut={1, 3},
        bounds=(twice(PROPOSE), once(by([1], "resend", 2)), once(CRASH)),
        slow=FSYNC,
        commits=3,
    ),
    # A new leader replaces an entry, perhaps while that entry is being written.
    "failover": Scenario(
        opening=LEADER_1,
        bounds=(once(PROPOSE), once(TIME_OUT_2), once(CRASH)),
        slow=FSYNC,
        commits=3,
    ),
    # An entry of an old term reaches a majority, and server 3 could still replace it (§5.4.2).
    "figure 8": Scenario(
        logs=((1, 2), (1,), (1, 3)),
        bounds=(once(TIME_OUT_1), once(by([1], "send_heartbeat", 3))),
        settings=Settings(max_append_bytes=1),
        commits=3,
    ),
    # A deposed leader, a new one or a follower serves a read.
    "reads": Scenario(
        opening=LEADER_1,
        bounds=(once(TIME_OUT_2), once(by(NODES, "read"))),
        commits=2,
    ),
    # A follower commits by an offer, perhaps forgets that, and then any server reads.
    "offers": Scenario(
        opening=TIME_OUT_1,
        cut={1, 3},
        bounds=(once(PROPOSE), once(by([1, 2], "read")), once(CRASH)),
        slow=FSYNC,
        has_clients=True,
        commits=2,
    ),
    # An offer arrives after a new leader has replaced the offered entry.
    "late offer": Scenario(
        opening=LEADER_1,
        bounds=(once(PROPOSE), once(TIME_OUT_2)),
        slow=by([3], "fsync"),
        has_clients=True,
        commits=3,
    ),
    # The leader takes a newer snapshot while it sends one.
    "snapshot transfer": Scenario(
        logs=((1,), (1,), ()),
        opening=TIME_OUT_1 + SNAPSHOT + PROPOSE,
        partitioned=3,
        bounds=(once(SNAPSHOT), twice(by([1], "resend", 3)), once(by([3], "crash"))),
        slow=by([3], "fsync") + by([3], "store_chunk"),
        settings=Settings(max_chunk_bytes=24),
        commits=3,
    ),
    # Entries overtake a snapshot that the follower is storing.
    "snapshot offer": Scenario(
        logs=((1,), (1,), (1,)),
        opening=TIME_OUT_1,
        cut={1, 3},
        bounds=(
            once(PROPOSE),
            once(SNAPSHOT),
            once(by([1], "offer_snapshot", 2)),
            once(by([1], "send_heartbeat", 2)),
            once(by([2], "take_snapshot")),
        ),
        slow=by([2], "store_chunk") + by([2], "apply"),
        settings=Settings(max_committed_bytes=1, trailing_bytes=40),
        commits=3,
    ),
    # A new leader sends its snapshot while pieces of the old leader's are in flight.
    "two senders": Scenario(
        logs=((1,), (1,), ()),
        opening=TIME_OUT_1 + PROPOSE + SNAPSHOT + by([2], "take_snapshot"),
        partitioned=3,
        cut={1, 2},
        bounds=(once(by([1], "resend", 3)), once(by([3], "miss_leader")), once(TIME_OUT_2)),
        slow=by([3], "fsync") + by([3], "store_chunk"),
        settings=Settings(max_chunk_bytes=24),
        commits=4,
    ),
    # The leader removes servers, perhaps itself, while another server stands for election.
    "removal": Scenario(
        opening=LEADER_1,
        bounds=(twice(REMOVE), once(TIME_OUT_2), once(SNAPSHOT), once(CRASH)),
        commits=5,
    ),
    # A learner catches up, and must not count before it is promoted.
    "addition": Scenario(
        opening=TIME_OUT_1 + by([1], "remove", 3),
        bounds=(once(ADD_3), once(PROPOSE)),
        commits=5,
    ),
}


def deeper(name, *bounds, **changes):
    """Returns a quick scenario with further bounds and other changes."""
    return QUICK[name]._replace(bounds=QUICK[name].bounds + bounds, **changes)


DEEP = {
    "elections": deeper("elections", once(TIME_OUT_1, TIME_OUT_2), commits=2),
    "replication": deeper("replication", cut=set()),
    "failover": deeper("failover", once(by([2], "propose")), commits=4),
    "figure 8": deeper("figure 8", once(CRASH), slow=FSYNC),
    "reads": deeper("reads", once(PROPOSE), commits=3),
    "snapshot transfer": deeper("snapshot transfer", once(PROPOSE), commits=4),
    "snapshot offer": deeper(
        "snapshot offer", once(by([1], "offer_snapshot", 2)), once(by([2], "crash"))
    ),
    "two senders": deeper("two senders", once(CRASH)),
    "removal": deeper("removal", slow=FSYNC),
    "addition": deeper("addition", once(SNAPSHOT)),
    "offers": deeper("offers", once(PROPOSE), commits=3),
    "offers to both": deeper("offers", cut=set()),
    "late offer": deeper("late offer", once(by(NODES, "read")), cut={1, 3}),
    "unused offer": deeper("late offer", once(by(NODES, "read")), cut={1, 2}, commits=2),
} | {
    f"{name} with offers": scenario._replace(has_clients=True)
    for name, scenario in QUICK.items()
    if not scenario.has_clients
}
