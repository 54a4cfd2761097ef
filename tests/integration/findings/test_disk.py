"""Findings about disks and snapshots, each from its beginning to its end."""

import os
from pathlib import Path

import pytest
from tests.integration.faulty_machines import FaultyMachines, connect, observe, set_disk
from tests.server.web.site import Port
from tests.support.eventually import HANG_S, eventually
from tests.support.machines import Machines
from tests.support.steady import STEADY_QUORATE

from quorate.verification.torture.faulty_disk import ReportedSpace
from quorate.wire.resp_client import encode_command

pytestmark = pytest.mark.long


def check_upgrade(machine):
    return observe(machine).run("upgrade", "--check", f"--node={machine.node}")


@pytest.mark.processes
def test_disks_that_get_slow_and_then_hang(tmp_path):
    """Such a follower was "catching up" and ready, until the next restart stopped all writes."""
    with FaultyMachines(tmp_path) as machines:
        leader, sick, other = machines.start()
        port = Port(machines.http[sick.node])
        with connect(leader) as client, connect(sick) as operator:
            set_disk(sick, sync_delay_s=0.3)
            set_disk(other, sync_delay_s=0.02)  # enough to move its syncs to a thread
            eventually(lambda: client.call("INCR", "n") and "slow-disk" in sick.log, "it is slow")
            observe(sick).sees("slow-disk")
            assert port.request("OPTIONS", "/readyz").status == 200
            set_disk(sick, sync_delay_s=0.02)
            observe(sick).sees_end("slow-disk", meanwhile=lambda: client.call("INCR", "n"))

            set_disk(sick, sync_delay_s=HANG_S)
            client.call("INCR", "n")
            operator.send(encode_command("QUORATE.SNAPSHOT"))
            observe(sick).sees("disk-hangs")
            assert port.get("/readyz").text.endswith("has been stuck for 5 s [disk-hangs]")
            assert [port.request(m, "/readyz").status for m in ("HEAD", "OPTIONS")] == [503, 503]
            assert "[disk-hangs]" in check_upgrade(other).stderr
            assert "[disk-hangs]" in observe(sick).run("status").stdout
            observe(leader).sees("follower-lagging")
            assert "only 2 of the 3 voters keep up" in observe(leader).sees("no-spare-voter")
            assert observe(leader).run("explain").returncode == 0

            set_disk(other, sync_delay_s=HANG_S)
            client.call("INCR", "n")
            observe(leader).sees("writes-stalled")
            assert observe(leader).run("explain").returncode == 1
            observe(sick).sees("snapshot-hangs")

            set_disk(other)
            set_disk(sick)
            observe(leader).sees_end("writes-stalled")
            observe(leader).sees_end("follower-lagging")
            observe(sick).sees_end("disk-hangs")
            observe(sick).sees_end("snapshot-hangs")
        port.wait_for("/readyz", "ready")
        assert check_upgrade(other).returncode == 0


@pytest.mark.processes
def test_snapshots_that_fail_or_are_lost(tmp_path):
    with FaultyMachines(tmp_path, "--max-raft-state=1000000") as machines:
        leader, sick, other = machines.start()
        with connect(sick) as client:
            client.call("SET", "k", "v")
            set_disk(sick, free_space=ReportedSpace.NO_GROWTH)
            client.call("QUORATE.SNAPSHOT")
            observe(sick).sees("snapshot-failed")
            assert sick.log.count("no snapshot can be taken") == 1
            set_disk(sick)
            eventually(lambda: client.call("QUORATE.SNAPSHOT") and sick.status().snapshot_index, "")
            observe(sick).sees_end("snapshot-failed")
            first_segment = min(sick.data_dir.glob("*.wal"))
            while first_segment.exists():  # or the log would replace the snapshot
                client.call("SET", "k", bytes(100_000))

        for machine in (sick, leader, other):
            machine.kill()
        for snapshot in sick.data_dir.glob("*.snapshot"):
            snapshot.write_bytes(bytes(snapshot.stat().st_size))
        sick.start()
        machines.wait_until_up(sick)
        assert observe(sick).sees("snapshot-lost").startswith("there is no leader\n")
        leader.start()
        other.start()
        observe(sick).sees_end("snapshot-lost")


@pytest.mark.machines
def test_a_disk_that_fills(tmp_path):
    volume = tmp_path / "volume"
    volume.mkdir()
    mount = f'mount -t tmpfs -o size=300m none {volume} && exec "$@"'
    with Machines(
        tmp_path, ("unshare", "-rm", "sh", "-c", mount, "-", *STEADY_QUORATE)
    ) as machines:
        (node,) = machines.found(1, prepare=lambda m: setattr(m, "data_dir", volume / "data"))
        assert "nothing is wrong" in observe(node).run("explain").stdout
        filler = Path(f"/proc/{node.status().pid}/root{volume}/filler")
        with filler.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, 50 * 2**20)
        observe(node).sees("disk-filling")
        filler.unlink()
        assert "nothing is wrong" in observe(node).sees_end("disk-filling")
