"""Entries do what they did when they were written: a stored log gives the stored digests.

A level never changes, so neither does its log.
"""

import zlib
from itertools import dropwhile
from typing import get_args

import pytest
from tests.replica.recorded_logs import level2, level3
from tests.replica.recorded_logs.log import SETTINGS, apply, load, settings_of
from tests.replica.recorded_logs.outputs import take_outputs

from quorate.codec.batch import Submission, decode_batch, decode_results
from quorate.codec.log import decode_record
from quorate.kv.catalogue import COMMANDS
from quorate.kv.formats.entries import MALFORMED_REPLY, LoggedCommand, LongTransaction, is_failure
from quorate.kv.formats.subscriptions import CountNamedSubscribers
from quorate.kv.machine import KeyValueMachine
from quorate.kv.writes import AnyWrite, decode_write
from quorate.raft.entry import EntryKind
from quorate.replica.replicated_state import ReplicatedState
from quorate.replica.sessions import SessionTable
from quorate.wire.announcement import LEVELS

RELEASED_COMMANDS = {
    1: 4084735956,
    2: 743167573,
    3: 3014328553,
    4: 0,
    5: 4235306341,
    6: 4156275183,
    7: 3989597801,
    8: 0,
    9: 0,
    10: 0,
    11: 0,
}
"""The checksum of the names of each released level's commands on data."""


def new_state(max_value_bytes, limits):
    return ReplicatedState(
        KeyValueMachine(max_value_bytes),
        SessionTable(limits),
        latest_level=LEVELS.highest,
    )


def restarted(state):
    """Returns a copy from a snapshot."""
    copy = new_state(*SETTINGS["default"])
    for section in state.snapshot():
        if section:
            copy.restore(section)
    return copy


def is_short(level, settings):
    return level < 5 or settings == "crowded"


@pytest.mark.parametrize(
    "restarts",
    [
        pytest.param(False, id="running", marks=pytest.mark.both_builds),
        pytest.param(True, id="restarting", marks=pytest.mark.long),
    ],
)
@pytest.mark.parametrize(
    ("level", "settings"),
    [
        pytest.param(level, name, marks=() if is_short(level, name) else pytest.mark.long)
        for level in range(1, LEVELS.offered + 1)
        for name in settings_of(level)
    ],
)
def test_log_gives_the_same_digests(level, settings, restarts):
    state = new_state(*settings_of(level)[settings])
    for step in load(level, settings):
        state.machine.listen()
        (entry,) = decode_record(step.record).entries
        assert apply(state, entry) == (step.results, step.digest), step.title
        assert step.spent in {None, state.machine.last_steps}, step.title
        if step.outputs is not None:
            assert take_outputs(state, entry) == step.outputs, step.title
        if restarts:
            state = restarted(state)


def test_log_has_every_released_write():
    called = {
        line.partition(" ")[0].encode() for line in (level2.CALLS + level3.CALLS).splitlines()
    }
    called |= {step.title.encode() for level in (5, 6, 7) for step in load(level, "default")}
    assert called >= {
        name
        for name, command in COMMANDS.items()
        if command.is_write and command.level in RELEASED_COMMANDS
    }


@pytest.fixture(scope="module")
def entries_of_level_7():
    """The entries that follow the rise to level 7, each with its results."""
    entries = []
    for settings in SETTINGS:
        steps = dropwhile(lambda step: step.title != "level 7", load(7, settings))
        entries += [(*decode_record(step.record).entries, step.results) for step in steps]
    return entries


@pytest.fixture(scope="module")
def writes_of_level_7(entries_of_level_7):
    """The well-formed writes that were executed, each with its reply."""
    return [
        (decode_write(write), reply)
        for entry, results in entries_of_level_7
        if entry.kind == EntryKind.DATA
        for operation, result in zip(decode_batch(entry.data), decode_results(results), strict=True)
        if isinstance(operation, Submission) and operation.commands
        for write, reply in zip(operation.commands, result.outcomes, strict=True)
        if isinstance(reply, bytes) and reply != MALFORMED_REPLY
    ]


def test_log_of_level_7_has_every_kind_of_entry(entries_of_level_7):
    expected = set(EntryKind) - {EntryKind.VERSION, EntryKind.RULING}  # only a class has these
    expected.remove(EntryKind.PREFERENCE)  # of level 8
    assert {entry.kind for entry, _ in entries_of_level_7} == expected


@pytest.mark.long
def test_log_of_level_7_has_a_success_of_every_kind_of_write(writes_of_level_7):
    expected = set(get_args(AnyWrite)) - {LongTransaction}  # another view of `LoggedTransaction`
    expected.remove(CountNamedSubscribers)  # since level 12
    assert {type(write) for write, reply in writes_of_level_7 if not is_failure(reply)} == expected


def test_log_of_level_7_has_a_success_of_every_command(writes_of_level_7):
    """Level 7 counts the work of reads and of older commands too."""
    succeeded = {
        write.arguments[0]
        for write, reply in writes_of_level_7
        if isinstance(write, LoggedCommand) and not is_failure(reply)
    }
    assert succeeded == {name for name, command in COMMANDS.items() if command.level <= 7}


def test_log_of_level_7_has_every_subcommand(writes_of_level_7):
    called = {
        COMMANDS[write.arguments[0]].name_of(write.arguments)
        for write, _ in writes_of_level_7
        if isinstance(write, LoggedCommand)
    }
    expected = {
        form.name
        for command in COMMANDS.values()
        if command.subcommands is not None
        for form in command.subcommands.forms
        if max(command.level, form.level) <= 7
    }
    assert expected - called == set()


@pytest.mark.parametrize("level", RELEASED_COMMANDS)
def test_released_level_has_the_commands_of_its_release(level):
    names = b" ".join(sorted(name for name, each in COMMANDS.items() if each.level == level))
    assert zlib.crc32(names) == RELEASED_COMMANDS[level], (
        f"give a new command level={LEVELS.offered + 1}; level {level} now has {names.decode()}"
    )
