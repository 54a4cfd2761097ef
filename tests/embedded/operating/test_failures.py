"""Real nodes with a command that fails, or with a second cluster."""

import asyncio
import re
import shutil

import pytest
from tests.embedded.operating.test_backups import new_cluster
from tests.embedded.shelf import HOOKS, ON_REQUEST, QUICK, Shelf
from tests.integration.findings.observer import Observer
from tests.node.features.test_local_calls import Letters
from tests.support.eventually import eventually
from tests.support.in_process import quorate

from quorate import NodeStoppedError, OutcomeUnknownError, ReplicatedMachine

pytestmark = pytest.mark.long


def recurse():
    recurse()


@pytest.fixture
def hooks():
    yield HOOKS
    HOOKS.clear()


def test_the_caller_gets_the_error_and_the_node_goes_on(fleet, hooks):
    hooks.append(recurse)
    node = fleet.start(1, size=1, admin=None)
    for count in (1, 2):  # the second rebuild begins with a snapshot
        assert node.call(Shelf.put, "item") == count
        with pytest.raises(RecursionError, match="maximum recursion depth"):
            node.call(Shelf.run_hooks)
    fleet.stop(1)
    assert fleet.start(1, size=1, admin=None).call(Shelf.count) == 2


def test_recover_skips_a_command_that_fails_at_each_start(fleet, hooks):
    running = fleet.directory / "running"
    node = fleet.start(1, size=1, admin=None, directory=running, settings=ON_REQUEST)
    node.call(Shelf.run_hooks)
    node.call(Shelf.put, "later")
    shutil.copytree(running, fleet.directory / "1")  # as after a crash
    fleet.stop(1)
    hooks.append(recurse)
    with pytest.raises(NodeStoppedError) as raised:
        fleet.start(1, size=1).call(Shelf.count)
    fleet.stop(1)
    place = re.search(r"\d+:\d+", raised.value.__cause__.__notes__[0])[0]
    dry_run = ("recover", *new_cluster(fleet, 1)[:2], "--skip", place)
    assert b"calls run_hooks()" in quorate(*dry_run).stdout
    recover = ("recover", "--force-new-cluster", *new_cluster(fleet, 1))
    assert [quorate(*recover, "--skip", place).returncode for _ in range(2)] == [0, 0]
    assert b"with other --skip options" in quorate(*recover, "--skip=1:1").stderr
    assert b"stays skipped" in quorate(*dry_run).stderr
    for node in (1, 2):
        assert fleet.start(node, cluster="new").call(Shelf.count) == 1


def test_recover_skips_a_command_of_a_state_machine(fleet, caplog):
    class Picky(Letters):
        def apply(self, command):
            return super().apply(command.decode().encode())

    async def apply(cluster, *commands):
        own = {"members": {1: fleet.peers[1]}, "directory": fleet.directory / "1"}
        async with ReplicatedMachine(Picky, node=1, cluster=cluster, settings=QUICK, **own) as node:
            return [await node.apply(command) for command in commands]

    with pytest.raises(UnicodeDecodeError) as raised:
        asyncio.run(apply("old", b"a", b"\xff"))
    index = re.search(r"(\d+):1", raised.value.__notes__[0])[1]
    recover = ("recover", "--force-new-cluster", *new_cluster(fleet, 1), "--skip")
    assert b"there is no command" in quorate(*recover, f"{index}:2").stderr
    assert quorate(*recover, f"{index}:1").returncode == 0
    assert asyncio.run(apply("new", b"b")) == [b"ab"]
    assert "has skipped a command" in caplog.text


@pytest.mark.soak
def test_operators_see_that_a_member_has_to_try_the_command(fleet, hooks, caplog):
    caplog.set_level("INFO", "quorate")
    fleet.start_three()
    fleet.stop(3)
    fleet.nodes[1].call(Shelf.count)
    hooks.append(recurse)
    with pytest.raises(OutcomeUnknownError, match="not every member has tried it"):
        fleet.nodes[1].with_timeout(3).call(Shelf.run_hooks)
    observer = Observer(fleet.admins[1], lambda: caplog.text)
    observer.sees("command-undecided")
    fleet.run("member", "remove", "3")
    observer.sees_end("command-undecided")
    assert fleet.nodes[1].call(Shelf.count) == 1


@pytest.mark.soak
def test_both_sides_report_the_second_cluster_of_a_wiped_founder(fleet, caplog):
    caplog.set_level("INFO", "quorate")
    fleet.start(1, size=1).call(Shelf.put, "first")
    for node in (2, 3):
        fleet.start(node, join=[fleet.admins[1]])
    fleet.wait_for_voters(1, 2, 3)
    fleet.stop(2, 3)
    fleet.wipe(1)
    assert fleet.start(1, size=1).call(Shelf.count) == 0
    old = fleet.start(2)
    eventually(lambda: caplog.text.count("finding founded-twice: ") == 2, "both report it")
    assert "founded-twice" in [finding.name for finding in old.status().findings]
    Observer(fleet.admins[1], lambda: caplog.text).sees("founded-twice")
    fleet.wipe(1)
    of_old = Observer(
        fleet.admins[2], lambda: caplog.text.replace("finding founded-twice: ", "", 1)
    )
    of_old.sees_end("founded-twice")
