"""The simulated overloads are real overloads, and their clients notice false replies."""

import pytest
from tests.support.soak import new_seeds

from quorate.node.calls.replies import NOT_EXECUTED, UNKNOWN, WRITE_OVERLOADED
from quorate.simulator.faults.schedule import KINDS
from quorate.simulator.machines.network import ClientStream
from quorate.simulator.settings import RunOptions
from quorate.simulator.violations import HistoryError, LivenessError
from quorate.verification.swarm.overload import Bottleneck, Overload, simulate_overloads
from quorate.verification.swarm.world import World

pytestmark = pytest.mark.long

ACKNOWLEDGED = b":1\r\n"
SEEDS = range(1, 11)
"""Not every seed overloads its cluster, so a test tries these until one does."""


def overload_with_slow_disks():
    for seed in SEEDS:
        Overload(seed, Bottleneck.DISKS).run()


@pytest.mark.parametrize("bottleneck", Bottleneck)
def test_each_bottleneck_makes_nodes_reject_writes(bottleneck):
    runs = (Overload(seed, bottleneck).run() for seed in SEEDS)
    event = "not executed" if bottleneck is Bottleneck.LONG_SCRIPTS else "rejected for overload"
    assert any(each[f"writes {event}"] and each["half-closed"] for each in runs)


@pytest.mark.parametrize("seed", [1, *new_seeds(50)])
def test_seed_determines_the_overloads(seed):
    assert simulate_overloads(seed) == simulate_overloads(seed)


@pytest.mark.parametrize(
    ("true", "false", "text"),
    [
        (UNKNOWN, NOT_EXECUTED, "NOT_EXECUTED was executed 1 times"),
        (WRITE_OVERLOADED, ACKNOWLEDGED, "ACKNOWLEDGED was executed 0|has missed"),
        (ACKNOWLEDGED, WRITE_OVERLOADED, "overload has rejected"),
    ],
    ids=["false rejection", "false acknowledgement", "exempt write rejected"],
)
def test_false_reply_is_noticed(true, false, text, monkeypatch):
    send = ClientStream.send_to_client

    def send_false_reply(stream, data):
        send(stream, false if data == true else data)

    monkeypatch.setattr(ClientStream, "send_to_client", send_false_reply)
    with pytest.raises(HistoryError, match=text):
        overload_with_slow_disks()


def test_missing_reply_is_noticed(monkeypatch):
    monkeypatch.setattr(ClientStream, "send_to_client", lambda _stream, _data: None)
    with pytest.raises(LivenessError, match="all calls are answered"):
        overload_with_slow_disks()


@pytest.mark.parametrize("is_left_out", [False, True])
def test_run_ends_with_overloads_unless_they_are_left_out(is_left_out):
    clients = World(RunOptions(seed=3)).clients
    kinds = [kind for kind in KINDS if is_left_out or kind != "overload"]
    world = World(RunOptions(seed=3, seconds=30, tempo=24, without=(*kinds, *clients)))
    assert ("overload: writes acknowledged" in world.run().happened) != is_left_out
    assert world.faults == ({} if is_left_out else {"overload": 1})
