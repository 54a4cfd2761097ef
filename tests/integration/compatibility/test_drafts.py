"""Nodes and data of another draft of the latest level are refused, and stay as they are."""

import sys

import pytest
import redis
from tests.support.eventually import eventually
from tests.support.machines import QUORATE

from quorate.wire.announcement import LEVELS

pytestmark = pytest.mark.processes

_NEXT_DRAFT = f"""
from quorate.wire import announcement
announcement.LEVELS = announcement.Levels(1, {LEVELS.highest}, draft={LEVELS.draft + 1})
from quorate.cli.main import main
main()
"""
NEXT_DRAFT = (sys.executable, "-P", "-c", _NEXT_DRAFT)
THIS, NEXT = (f"draft {LEVELS.draft + later} of level {LEVELS.highest}" for later in (0, 1))


@pytest.mark.long
@pytest.mark.parametrize("has_snapshot", [False, True])
def test_data_directory(machines, has_snapshot):
    (node,) = machines.found(1)
    with redis.Redis(port=node.port) as client:
        client.set("k", "v")
    if has_snapshot:
        assert machines.quorate("snapshot", f"--servers={node.client}").returncode == 0
    node.stop()
    node.program = NEXT_DRAFT
    node.start()
    assert node.wait() == 1
    error = f"quorate: error: the data has {THIS}, and this release knows {NEXT}: use the release"
    assert node.log.splitlines()[-1].startswith(error)
    node.program = QUORATE
    node.start()
    machines.wait_until_serving([node])
    with redis.Redis(port=node.port) as client:
        assert client.get("k") == b"v"


@pytest.mark.long
def test_backup_and_new_member(machines, tmp_path):
    machines.program = NEXT_DRAFT
    (node,) = machines.found(1)
    backup = tmp_path / "backup.tar"
    assert machines.quorate("backup", backup, f"--servers={node.client}").returncode == 0
    ended = machines.quorate("verify", backup)
    assert ended.returncode == 1
    assert "another draft" in ended.stderr

    machines.program = QUORATE
    newcomer = machines.new(2)
    newcomer.start(f"--join={node.client}")
    machines.wait_until_up(newcomer)
    machines.run_member("add", newcomer.client, "--learner", "--timeout=1", servers=[node])
    refusal = f"node 2 knows {THIS} and node 1 runs {NEXT}"
    eventually(lambda: refusal in node.log and refusal in newcomer.log, "both log the refusal")
