"""`quorate upgrade` with real nodes. `tests/admin/test_upgrade.py` has the rules."""

import asyncio
import json
import os
import subprocess

import pytest
from tests.cli.fake_servers import fake_servers, member, status
from tests.support.eventually import HANG_S
from tests.support.running import QUORATE, Lines, error_of

from quorate.wire.announcement import OLDEST_PEER_RELEASE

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


@pytest.mark.long
async def test_it_warns_before_a_compiled_node_is_replaced():
    async with fake_servers(1) as (node,):
        own = member(1, node.address)
        installed = {"build": "compiled", "version": OLDEST_PEER_RELEASE}
        node.statuses = [status(1, node.address, own, role="leader", leader=1, **installed)]
        ended = await asyncio.to_thread(
            subprocess.run,
            [*QUORATE, "upgrade", "--check", WAIT, f"--servers={node.address}"],
            env={**os.environ, "QUORATE_COMPILE": "0"},
            capture_output=True,
            text=True,
            check=True,
        )
    assert "Safe: node 1 can be stopped now." in ended.stdout
    assert "quorate: warning: node 1 is compiled, and this installation is interp" in ended.stderr
    assert "`QUORATE_COMPILE=1 pip install " in ended.stderr
