"""Small state machines of users."""

from collections import defaultdict
from dataclasses import dataclass
from datetime import UTC, datetime

import pytest

from quorate.replica import SECTION_BYTES, SimpleMachine
from quorate.replica.simple_machine import BATCH_VALUES
from quorate.replica.state_machine import SnapshotRefusedError


class Notes(SimpleMachine):
    def __init__(self):
        self.state = {}

    def apply(self, command):
        name, _, text = command.partition(b" ")
        self.state[name] = text
        return b""

    def query(self, query):
        return self.state.get(query)


@pytest.mark.parametrize("size", [0, 1, SECTION_BYTES - 100, 3 * SECTION_BYTES])
def test_snapshot_restores_the_state(size):
    notes, copy = Notes(), Notes()
    notes.apply(b"a " + b"x" * size)
    sections = notes.snapshot()
    notes.apply(b"b later")
    for section in sections:
        assert 0 < len(section) <= SECTION_BYTES
        copy.restore(section)
    assert copy.query(b"a") == b"x" * size
    assert copy.query(b"b") is None
    copy.apply(b"b later")
    assert copy.digest() == notes.digest()


@dataclass
class Job:
    runs: int = 0


class Holder(SimpleMachine):
    """Stores `value` at its first command."""

    def __init__(self, value):
        self.state, self.value = {"values": []}, value

    def apply(self, _command):
        self.state["values"].append(self.value)
        return b""

    def query(self, _query):
        return self.state


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (Job(), "type Job"),
        ({1}, "type set"),
        (defaultdict(int), "type defaultdict"),
        ({(1, frozenset()): 1}, "type frozenset"),
        (2**64, "more than 64 bits"),
        (datetime.min, "without a time zone"),  # noqa: DTZ901
    ],
)
def test_state_that_a_snapshot_would_change_is_refused_at_the_command(value, text):
    """A dataclass became a dict in a snapshot, and the next command stopped every node for good."""
    holder = Holder(value)
    with pytest.raises(TypeError, match=text):
        holder.apply(b"")


def test_initial_state_is_checked_once_it_is_complete():
    class Converted(Holder):
        def __init__(self, convert):
            super().__init__(None)
            self.state = convert({1})

    assert Converted(list).state == [1]
    with pytest.raises(TypeError, match="type set"):
        Converted(set)


@pytest.mark.parametrize(("value", "text"), [(Job(), "type Job"), (2**64, "cannot be encoded")])
def test_value_outside_the_sample_refuses_the_snapshot(value, text):
    holder = Holder([value, *range(3 * BATCH_VALUES)])
    holder.apply(b"")
    sections = holder.snapshot()
    assert next(sections) == b"", "a large state is checked in steps"
    with pytest.raises(SnapshotRefusedError, match=text):
        list(sections)


def test_tuples_and_shared_lists_go_on_working_and_are_logged_once(caplog):
    holder = Holder([(1, 2), {(3, 4): datetime.fromtimestamp(0, UTC)}])
    for _ in range(3):
        holder.apply(b"")
    list(holder.snapshot())
    assert caplog.messages == [
        "in a snapshot of Holder.state, a tuple becomes a list",
        "in a snapshot of Holder.state, a list or dict that is in two places becomes two copies",
    ]


def test_machine_that_converts_its_own_snapshots_is_not_checked():
    class Converting(Holder):
        def restore(self, section):
            super().restore(section)
            self.state["values"] = [Job(**job) for job in self.state["values"]]

    holder, copy = Converting(Job(1)), Converting(None)
    holder.apply(b"")
    copy.restore(*holder.snapshot())
    assert copy.state == holder.state


def test_checks_leave_inheritance_as_it_is():
    class Plain(Notes):
        pass

    class Echoing(Notes):
        def apply(self, command):
            return command

    @dataclass
    class Mixed(Plain, Echoing):
        state: object

    assert Mixed([]).apply(b"a") == b"a"
    with pytest.raises(TypeError, match="type set"):
        Mixed({1}).apply(b"a")
