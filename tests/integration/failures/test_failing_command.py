"""A command stops a cluster, and the steps of docs/operate/repair.md pass it."""

import re
import shlex
import subprocess

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from tests.deploy.deployments import DOCS
from tests.integration.faulty_machines import set_disk
from tests.planted_bugs.failing_command import HALF, PROGRAM
from tests.support.eventually import HANG_S, eventually
from tests.support.machines import Machines
from tests.support.steady import steady

from quorate.server.disk.log_writer import SLOW_SYNC_S

pytestmark = [pytest.mark.processes, pytest.mark.long]


def printed_steps(page, heading):
    """Returns the commands of each block in a section of a page."""
    section = (DOCS / page).read_text().split(f"\n## {heading}\n")[1]
    blocks = re.findall(r"```sh\n(.*?)\n *```", section.split("\n## ")[0], re.DOTALL)
    return [block.replace("\\\n", "").splitlines() for block in blocks]


def words_on(machine, line, leader=None):
    """Returns a line of the page for a machine. The page's node 1 is the recovered one."""
    leader = leader or machine
    line = re.sub(r"--id \d", f"--id {machine.node}", line)
    for printed, real in {
        "/var/lib/quorate": str(machine.data_dir),
        "10.0.0.1:7001": leader.client,
        "10.0.0.1:8001": leader.peer,
        "10.0.0.2:7001": machine.client,
        "10.0.0.2:8001": machine.peer,
    }.items():
        line = line.replace(printed, real)
    return shlex.split(line.strip().removeprefix("sudo "))


def run(words, status=0):
    words = [*PROGRAM, *words[1:]] if words[0] == "quorate" else words
    ended = subprocess.run(words, capture_output=True, text=True, timeout=HANG_S, check=False)
    assert ended.returncode == status, ended.stderr
    return ended.stdout + ended.stderr


def serve(machine, words):
    assert words[:2] == ["quorate", "serve"]
    machine.start(*words[2:])


def client_of(machine):
    return redis.Redis(port=machine.port, retry=Retry(NoBackoff(), 0), socket_timeout=HANG_S)


def hang_disk(node):
    """Lets a node keep working while nothing more reaches its disk."""
    set_disk(node, sync_delay_s=2 * SLOW_SYNC_S)  # one slow fsync moves later ones to a thread
    with client_of(node) as client:
        client.set("slow", "write")
    written = node.status().last_index
    eventually(lambda: node.status().durable_index >= written, "the slow fsync returns")
    set_disk(node, sync_delay_s=HANG_S)


def stop_cluster(nodes, leader):
    """Writes, and stops the cluster with a command that never reaches the leader's disk."""
    with client_of(leader) as client:
        client.rpush("list", "before the snapshot")
        for node in nodes:
            with client_of(node) as own:
                own.llen("list")  # a read waits until this node has applied the write
                own.execute_command("QUORATE.SNAPSHOT")
        eventually(lambda: all(n.status().snapshot_index for n in nodes), "all have a snapshot")
        hang_disk(leader)
        client.rpush("list", "before")
        pipeline = client.pipeline(transaction=False).rpush("list", "beside")
        with pytest.raises(redis.ConnectionError):
            pipeline.setrange("poison", 0, "secret").rpush("list", "behind").execute()
    set_disk(leader, syncs_fail=True)  # the leader waits for the fsync before it exits
    assert leader.wait() == 1
    set_disk(leader)
    # The last node may never learn that the command is committed, and then does not fail.
    eventually(lambda: sum(node.is_running for node in nodes) <= 1, "a majority fails")
    failed = [node for node in nodes if not node.is_running]
    for node in nodes:
        node.kill()
    return failed


def test_the_steps_of_the_page_keep_every_other_write(tmp_path):
    """The page ran `verify` on any failed node, whose disk may lack the command that stopped it."""
    (look,), (verify,), (recover,) = printed_steps(
        "operate/repair.md", "A command that stops the nodes"
    )
    (start,), (move, join, add) = printed_steps(
        "operate/backup.md", "Starting the new cluster by hand"
    )
    patient = ["--command-timeout-s=600"]  # without the leader's disk, a write needs both followers
    with Machines(tmp_path, steady(PROGRAM[-1]), patient) as machines:
        nodes = machines.found(3)
        leader = machines.leader(nodes)
        failed = stop_cluster(nodes, leader)

        def last_entry(node):
            found = re.search(r"last entry: term (\d+), index (\d+)", run(words_on(node, look)))
            return int(found[1]), int(found[2])

        *others, chosen = sorted(nodes, key=last_entry)
        place = re.search(r"--skip (\S+)`", run(words_on(chosen, verify), status=1))[1]
        for node in failed:
            line = node.log.splitlines()[-1].removeprefix("quorate: error: ")
            assert line.startswith(f"command {place} (SETRANGE on 'poison' in database 0) fails: ")
            assert line.endswith(f"--data-dir {node.data_dir} --id {node.node} --skip {place}`")
            assert "secret" not in node.log

        # An operator who starts with the failed leader is pointed to the other nodes.
        assert "other nodes may have later" in run(words_on(leader, verify))
        advised = shlex.split(leader.log.split("`")[-2])
        assert "may lack acknowledged writes: choose the node" in run(advised, status=1)

        run(words_on(chosen, recover.replace("1207:2", place)))
        serve(chosen, words_on(chosen, start))
        machines.wait_until_serving([chosen])
        for node in others:
            run(words_on(node, move))
            serve(node, words_on(node, join, chosen))
            run(words_on(node, add, chosen))
        chosen.stop()
        machines.wait_until_serving(others)
        with client_of(others[0]) as client:
            kept = client.lrange("list", 0, -1)
            assert kept[:3] == [b"before the snapshot", b"before", b"beside"]
            assert kept[3:] in ([b"behind"], []), "it may not have reached the log"
            assert client.exists("poison", HALF) == 0
            assert client.set("new", "write")


def test_a_node_without_any_memory_left_still_names_the_command(tmp_path):
    with Machines(tmp_path, steady(PROGRAM[-1])) as machines:
        (node,) = machines.found(1)
        with client_of(node) as client, pytest.raises(redis.RedisError):
            client.setrange("poison", 0, "memory")
        assert node.wait() == 1
        assert "on 'poison' in database 0) fails: MemoryError" in node.log.splitlines()[-1]
