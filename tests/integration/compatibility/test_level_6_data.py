"""This code opens a data directory that the release of level 6 wrote."""

import json

import pytest
from tests.integration.compatibility.record_level_6 import ANSWERS, DATA, READS
from tests.integration.compatibility.released import NEXT_RELEASE
from tests.integration.compatibility.sample_nodes import ACCESS, check_users, send, start, unpack
from tests.support.eventually import eventually

from quorate.wire.announcement import LEVELS

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.fixture
def answers():
    """The answers of the release; see `record_level_6.py`."""
    return json.loads(ANSWERS.read_text())


@pytest.fixture
def node(machines):
    """The only node, on a copy of its directory and at new addresses; it does not run yet."""
    machine = machines.new(1)
    machine.access = ACCESS
    unpack(DATA, machine.directory)
    return machine


def check_everything(node, answers):
    assert send(node, *answers["sessions"]) == list(answers["sessions"].values())
    assert send(node, *READS) == answers["reads"]  # so nothing was executed again
    check_users(node)


def test_all_data_and_the_level_are_kept(node, answers):
    status = start(node, answers)
    assert status.snapshot_index == answers["snapshot_index"] < answers["last_index"]
    assert status.level == 6
    check_everything(node, answers)


def test_all_data_is_kept_at_the_next_level(node, answers):
    node.program = NEXT_RELEASE
    start(node, answers)
    assert send(node, "QUORATE.LEVEL RAISE", "BGSAVE")[0] == "OK"
    eventually(lambda: node.status().level == LEVELS.highest, "the level is raised")
    check_everything(node, answers)
    node.kill()
    assert start(node, answers).level == LEVELS.highest
    check_everything(node, answers)
