"""`quorate upgrade` with real nodes. `test_upgrade_verdict.py` has the rules."""

import asyncio
import json
import subprocess

import pytest
from tests.support.eventually import HANG_S
from tests.support.running import QUORATE, Lines, error_of

pytestmark = pytest.mark.processes

WAIT = f"--wait={HANG_S / 2}"


def test_without_check_it_says_what_to_do(quorate):
    ended = quorate("upgrade")
    assert ended.returncode == 2
    assert "run `quorate upgrade --check`" in error_of(ended)


@pytest.mark.long
def test_all_members_are_found_from_one(quorate, cluster):
    ended = quorate("upgrade", "--check", WAIT, "--json", f"--servers={cluster.servers[0]}")
    assert ended.returncode == 0, ended
    verdict = json.loads(ended.stdout)
    assert (verdict["is_safe"], verdict["step"], verdict["node"]) == (True, "done", None)
    assert [member["client_address"] for member in verdict["members"]] == list(cluster.servers)
    assert {(m["release"], m["state"]) for m in verdict["members"]} == {("this", "ready")}


@pytest.mark.long
def test_it_waits_for_the_node_that_was_restarted(quorate, cluster, servers):
    statuses = asyncio.run(cluster.statuses())
    down, other = [status.id for status in statuses if status.role != "leader"][:2]
    check = ("upgrade", "--check", servers, f"--timeout={HANG_S / 4}")
    cluster.kill(down)
    ended = quorate(*check, f"--node={other}")
    assert ended.returncode == 1
    assert error_of(ended).startswith(f"not safe: node {down} does not answer")
    assert f"Not safe to stop node {other}:\n" in ended.stdout.decode()
    with subprocess.Popen(
        [*QUORATE, *check, f"--node={other}", WAIT],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as waiting:
        Lines(waiting.stderr).wait_for(f"waiting: node {down} does not answer")
        cluster.start_node(down)
        assert f"Safe: node {other} can be stopped now.\n" in waiting.stdout.read()
        assert waiting.wait(HANG_S) == 0
