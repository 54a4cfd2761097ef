"""Entries do what they did when they were written: a stored log gives the stored digests.

A level never changes, so neither does its log.
"""

import zlib

import pytest
from tests.replica.recorded_logs import level2, level3
from tests.replica.recorded_logs.log import SETTINGS, apply, load

from quorate.codec.log import decode_record
from quorate.kv.catalogue import COMMANDS
from quorate.kv.machine import KeyValueMachine
from quorate.replica.replicated_state import ReplicatedState
from quorate.replica.sessions import SessionTable
from quorate.wire.announcement import LEVELS

RELEASED_COMMANDS = {1: 4084735956, 2: 743167573, 3: 3014328553, 4: 0, 5: 4235306341, 6: 4156275183}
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


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("settings", SETTINGS)
@pytest.mark.parametrize("level", [1, 2, 3, 4, 5, 6])
def test_log_gives_the_same_digests(level, settings, restarts):
    state = new_state(*SETTINGS[settings])
    for step in load(level, settings):
        (entry,) = decode_record(step.record).entries
        assert apply(state, entry) == (step.results, step.digest), step.title
        assert step.spent in {None, state.machine.last_steps}, step.title
        if restarts:
            state = restarted(state)


def test_log_has_every_released_write():
    called = {
        line.partition(" ")[0].encode() for line in (level2.CALLS + level3.CALLS).splitlines()
    }
    called |= {step.title.encode() for level in (5, 6) for step in load(level, "default")}
    assert called >= {
        name
        for name, command in COMMANDS.items()
        if command.is_write and command.level in RELEASED_COMMANDS
    }


@pytest.mark.parametrize("level", RELEASED_COMMANDS)
def test_released_level_has_the_commands_of_its_release(level):
    names = b" ".join(sorted(name for name, each in COMMANDS.items() if each.level == level))
    assert zlib.crc32(names) == RELEASED_COMMANDS[level], (
        f"give a new command level={LEVELS.highest}; level {level} now has {names.decode()}"
    )
