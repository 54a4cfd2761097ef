"""Nodes and data with other rules for the latest level are refused, and stay as they are."""

import pytest
import redis
from tests.integration.compatibility.released import program_with_draft
from tests.support.eventually import eventually
from tests.support.steady import STEADY_QUORATE

from quorate.wire.announcement import LEVELS, describe_rules

pytestmark = pytest.mark.processes

OTHER_DRAFT = program_with_draft(LEVELS.draft + 1)
THIS, OTHER = (describe_rules(LEVELS.highest, LEVELS.draft + more) for more in (0, 1))


@pytest.mark.long
@pytest.mark.parametrize("has_snapshot", [False, True])
@pytest.mark.parametrize("is_written_here", [False, True])
def test_data_directory(machines, has_snapshot, is_written_here):
    programs = [(STEADY_QUORATE, THIS), (OTHER_DRAFT, OTHER)]
    (writer, written), (reader, known) = programs if is_written_here else reversed(programs)
    machines.program = writer
    (node,) = machines.found(1)
    with redis.Redis(port=node.port) as client:
        client.set("k", "v")
    if has_snapshot:
        assert machines.quorate("snapshot", f"--servers={node.client}").returncode == 0
    node.stop()
    node.program = reader
    node.start()
    assert node.wait() == 1
    error = f"quorate: error: the data has {written}, and this release knows {known}: use the"
    assert node.log.splitlines()[-1].startswith(error)
    node.program = writer
    node.start()
    machines.wait_until_serving([node])
    with redis.Redis(port=node.port) as client:
        assert client.get("k") == b"v"


@pytest.mark.long
def test_backup_and_new_member(machines, tmp_path):
    machines.program = OTHER_DRAFT
    (node,) = machines.found(1)
    backup = tmp_path / "backup.tar"
    assert machines.quorate("backup", backup, f"--servers={node.client}").returncode == 0
    ended = machines.quorate("verify", backup)
    assert ended.returncode == 1
    assert "another draft" in ended.stderr

    machines.program = STEADY_QUORATE
    newcomer = machines.new(2)
    newcomer.start(f"--join={node.client}")
    machines.wait_until_up(newcomer)
    machines.run_member("add", newcomer.client, "--learner", "--timeout=1", servers=[node])
    refusal = f"node 2 knows {THIS} and node 1 runs {OTHER}"
    eventually(lambda: refusal in node.log and refusal in newcomer.log, "both log the refusal")
