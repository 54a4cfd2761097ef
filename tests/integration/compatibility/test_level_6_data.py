"""This code opens a data directory that the release of level 6 wrote."""

import contextlib
import json
import tarfile

import pytest
from tests.integration.compatibility.record_level_6 import ACCESS, ANSWERS, DATA, READS, Client
from tests.support.eventually import eventually

from quorate.wire.announcement import LEVELS

pytestmark = pytest.mark.processes


@pytest.fixture
def answers():
    """The answers of the release; see `record_level_6.py`."""
    return json.loads(ANSWERS.read_text())


@pytest.fixture
def node(machines):
    """The only node, on a copy of its directory and at new addresses; it does not run yet."""
    machine = machines.new(1)
    machine.access = ACCESS
    with tarfile.open(DATA) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # from Python 3.11.4 on
        archive.extractall(machine.directory)
    return machine


def start(node, answers):
    """Returns the status when the node has applied its log."""

    def status_if_caught_up():
        status = node.status()
        return status if status and status.last_index == status.last_applied > last else None

    last = answers["last_index"]
    node.start()
    return eventually(status_if_caught_up, "the node has applied its log")


def send(node, *lines, **login):
    with contextlib.closing(Client(node.port, **login)) as client:
        return [client(line) for line in lines]


def check_everything(node, answers):
    assert send(node, *answers["sessions"]) == list(answers["sessions"].values())
    assert send(node, *READS) == answers["reads"]  # so nothing was executed again
    for user, other in (("early", "late"), ("late", "early")):
        login = {"username": user, "password": f"{user}-password"}
        own, foreign = send(node, f"GET {user}:text", f"GET {other}:text", **login)
        assert own == "some words"
        assert "permissions" in foreign["error"]


def test_all_data_and_the_level_are_kept(node, answers):
    status = start(node, answers)
    assert status.snapshot_index == answers["snapshot_index"] < answers["last_index"]
    assert status.level == 6
    check_everything(node, answers)


@pytest.mark.long
def test_the_release_opens_the_directory_again(node, answers, release_of_level_6):
    """This code has written a snapshot into it, and entries behind that."""
    start(node, answers)
    send(node, "BGSAVE")
    eventually(lambda: node.status().snapshot_index > answers["last_index"], "a new snapshot")
    send(node, "SET new value", "DEL new")
    node.kill()
    node.program = release_of_level_6
    start(node, answers)
    check_everything(node, answers)


@pytest.mark.long
def test_all_data_is_kept_at_the_next_level(node, answers):
    start(node, answers)
    assert send(node, "QUORATE.LEVEL RAISE", "BGSAVE")[0] == "OK"
    eventually(lambda: node.status().level == LEVELS.highest, "the level is raised")
    check_everything(node, answers)
    node.kill()
    assert start(node, answers).level == LEVELS.highest
    check_everything(node, answers)
