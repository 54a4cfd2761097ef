"""A recording shows what happened in a run, and recording does not change the run."""

import random
from collections import Counter
from functools import cache
from itertools import pairwise

import msgspec
import pytest
from tests.planted_bugs.plants import raft_plants, replica_plants

from quorate.raft.configuration import NodeId
from quorate.raft.messages import AppendEntries, AppendEntriesAnswer, PreVote
from quorate.replica.replica import Replica
from quorate.simulator.checks.history import History
from quorate.simulator.cluster import SECOND_US
from quorate.simulator.machines.network import Network
from quorate.simulator.machines.scheduler import Scheduler, Trace
from quorate.simulator.recording import MAX_TEXT, RunRecorder
from quorate.simulator.settings import PERFECT, RunOptions
from quorate.simulator.violations import HistoryError, InvariantError
from quorate.verification.swarm.world import World

ONE, TWO = NodeId(1), NodeId(2)
SEED = 5


def run(seed, recorder=None, *, churn=False):
    return World(RunOptions(seed=seed, seconds=2, churn=churn), recorder).run()


@cache
def recorded(seed, *, churn=False):
    recorder = RunRecorder()
    report = run(seed, recorder, churn=churn)
    return report, recorder.recording()


def without_indices(state):
    """Returns the fields of a state that are kept of the whole run."""
    return state.node, state.role, state.why, state.is_paused, state.term, state.leader


def turning_points(recording):
    """Returns the states that differ from the one before in more than indices."""
    latest = {}
    found = []
    for state in recording.states:
        before = latest.get(state.node)
        if before is None or without_indices(before) != without_indices(state):
            found.append(state)
        latest[state.node] = state
    return found


# ---------------------------------------------------------------------- a run


@pytest.mark.long
@pytest.mark.parametrize("churn", [False, True])
def test_recording_changes_nothing(*, churn):
    report, _ = recorded(SEED, churn=churn)
    assert report == run(SEED, churn=churn)


@pytest.mark.long
@pytest.mark.parametrize("churn", [False, True])
def test_recording_agrees_with_report(*, churn):
    report, recording = recorded(SEED, churn=churn)
    assert recording.failure is None
    assert recording.ended == report.virtual_us
    assert len(recording.nodes) == report.servers
    led = {state.term for state in recording.states if state.role == "leader"}
    assert len(led) == report.leaders
    assert sum(not message.is_twin for message in recording.messages) == report.messages
    outcomes = Counter(call.outcome for call in recording.calls)
    assert outcomes["acknowledged"] == report.acknowledged
    assert outcomes["unknown"] == report.unknown
    assert outcomes["not executed"] == report.not_executed
    assert outcomes["answered"] == report.reads
    assert max(state.commit_index for state in recording.states) == report.committed


@pytest.mark.long
@pytest.mark.parametrize("churn", [False, True])
def test_states_are_ordered_and_distinct(*, churn):
    report, recording = recorded(SEED, churn=churn)
    assert [s.at for s in recording.states] == sorted(s.at for s in recording.states)
    assert {state.node for state in recording.states} == set(recording.nodes)
    assert len(recording.nodes) == report.servers
    for node in recording.nodes:
        own = [state for state in recording.states if state.node == node]
        for before, after in pairwise(own):
            assert msgspec.structs.replace(before, at=after.at) != after
    down = [state for state in recording.states if state.role == "down"]
    assert down
    assert all(state.why for state in down)
    assert any(message.kind == "Hello" for message in recording.messages) == churn


# ---------------------------------------------------------------------- a run that fails


def failing(plant, error, text=""):
    """Returns the recording of the first run that a planted bug makes fail with this text."""
    for seed in range(1, 11):
        recorder = RunRecorder()
        with pytest.MonkeyPatch.context() as patches:
            plant(patches)
            try:
                run(seed, recorder)
            except error as failure:
                if text in str(failure):
                    return recorder.recording()
    pytest.fail("no run has failed")


@pytest.mark.interpreted
def test_failure_names_its_server():
    recording = failing(raft_plants.vote_not_persisted, InvariantError)
    failure = recording.failure
    assert failure.kind == "InvariantError"
    (node,) = failure.nodes
    assert failure.text.startswith(f"node {node} votes for")
    assert failure.at == recording.ended
    latest = [state for state in recording.states if state.node == node][-1]
    assert latest.role == "candidate"


def test_failure_without_name_is_attributed():
    def receive(_replica, *_message):
        raise AssertionError

    recorder = RunRecorder()
    with pytest.MonkeyPatch.context() as patches:
        patches.setattr(Replica, "receive", receive)
        with pytest.raises(AssertionError):
            run(SEED, recorder)
    recording = recorder.recording()
    failure = recording.failure
    assert failure.text == "an assertion does not hold"
    (arrived,) = [message for message in recording.messages if message.fate == "arrived"]
    assert failure.nodes == (arrived.to,)
    assert failure.at == arrived.ended


@pytest.mark.long
@pytest.mark.interpreted
def test_contradictory_calls_are_marked():
    recording = failing(replica_plants.duplicates_not_detected, HistoryError, "times in")
    assert "times in" in recording.failure.text
    (call,) = [call for call in recording.calls if call.is_wrong]
    assert call.what.startswith("append ")


# ---------------------------------------------------------------------- bounds


@pytest.mark.long
def test_long_run_loses_old_details():
    recorder = RunRecorder(max_messages=300, max_details=100, max_calls=50)
    run(SEED, recorder)
    recording, (_, whole) = recorder.recording(), recorded(SEED)
    assert recording.messages == whole.messages[-300:]
    assert recording.calls == whole.calls[-50:]
    assert recording.states[-100:] == whole.states[-100:]
    assert turning_points(recording) == turning_points(whole)
    assert len(recording.states) < len(whole.states)
    for kept, everything, since in (
        (recording.messages, whole.messages, recording.messages_since),
        (recording.states, whole.states, recording.details_since),
        (recording.calls, whole.calls, recording.calls_since),
    ):
        assert since > 0
        assert [x for x in kept if time_of(x) >= since] == [
            x for x in everything if time_of(x) >= since
        ]
    assert (whole.messages_since, whole.details_since, whole.calls_since) == (0, 0, 0)


def test_heartbeat_answer_outlives_its_request():
    recorder = RunRecorder(max_messages=1)
    recorder.sent(ONE, TWO, AppendEntries(7, 1, 0, 0, 0, ()))
    recorder.sent(ONE, TWO, PreVote(8, 1, 0, 0))
    recorder.sent(TWO, ONE, AppendEntriesAnswer(7, 1, True, 0, 0, 0))
    (answer,) = recorder.recording().messages
    assert answer.kind == "HeartbeatAnswer"


def time_of(row):
    for name in ("at", "sent", "begun"):
        time = getattr(row, name, None)
        if isinstance(time, int):
            return time
    raise AssertionError(row)


def test_long_message_loses_its_middle():
    recorder = RunRecorder()
    recorder.failed(InvariantError("begins " + "x" * 10 * MAX_TEXT + " ends"))
    failure = recorder.recording().failure
    assert len(failure.text) < MAX_TEXT + 100
    assert failure.text.startswith("begins ")
    assert failure.text.endswith(" ends")


# ---------------------------------------------------------------------- messages and marks


class Wire:
    """A network between two servers, with a recorder."""

    def __init__(self):
        self.scheduler = Scheduler()
        self.recorder = RunRecorder()
        self.recorder.begin(self.scheduler, (), History())
        trace = Trace(self.scheduler)
        self.network = Network(self.scheduler, random.Random(1), PERFECT, trace, self.recorder)

    def send(self, sender, to, message):
        self.network.send(sender, to, message, lambda _sender, _message: None)

    def answer(self, sender, to, request):
        answer = AppendEntriesAnswer(request.id, request.term, True, 5, 0, 0)
        self.network.send(sender, to, answer, lambda _sender, _message: None)

    def wait(self):
        self.scheduler.run_until(self.scheduler.now + SECOND_US, lambda: None)


def test_fate_of_each_message_is_recorded():
    wire = Wire()
    vote = PreVote(id=7, term=3, last_log_index=5, last_log_term=2)
    link = [(ONE, TWO)]
    wire.send(ONE, TWO, vote)
    wire.wait()
    wire.send(ONE, TWO, vote)
    wire.network.cut(link)
    wire.wait()
    wire.send(ONE, TWO, vote)
    wire.network.restore(link)
    wire.send(ONE, TWO, vote)
    arrived, cut_off, lost, under_way = wire.recorder.recording().messages
    assert [m.fate for m in (arrived, cut_off, lost, under_way)] == [
        "arrived",
        "cut off",
        "lost",
        "under way",
    ]
    assert arrived.ended is not None
    assert arrived.ended > arrived.sent == 0
    assert cut_off.ended is not None
    assert cut_off.ended > cut_off.sent
    assert lost.ended == lost.sent
    assert under_way.ended is None
    assert (arrived.kind, arrived.id) == ("PreVote", 7)
    assert arrived.fields == "term 3, last entry 5 of term 2"


def test_heartbeats_have_kinds_of_their_own():
    wire = Wire()
    heartbeat = AppendEntries(
        id=1, term=3, prev_log_index=5, prev_log_term=2, leader_commit=4, entries=()
    )
    wire.send(ONE, TWO, heartbeat)
    wire.answer(TWO, ONE, heartbeat)
    # The other server may use this id too.
    wire.answer(ONE, TWO, heartbeat)
    kinds = [message.kind for message in wire.recorder.recording().messages]
    assert kinds == ["Heartbeat", "HeartbeatAnswer", "AppendEntriesAnswer"]


def test_faults_are_recorded_with_their_time():
    wire = Wire()
    wire.wait()
    wire.recorder.mark("killed", [ONE], None)
    wire.recorder.mark("cut off", [ONE, TWO], 3 * SECOND_US)
    killed, cut_off = wire.recorder.recording().marks
    assert (killed.at, killed.until, killed.what, killed.nodes) == (SECOND_US, None, "killed", (1,))
    assert (cut_off.at, cut_off.until, cut_off.nodes) == (SECOND_US, 3 * SECOND_US, (1, 2))
