"""A backup from the download to a new cluster."""

import io
import shlex
import subprocess
import tarfile

import pytest
from tests.server.web.site import port_of
from tests.support.cluster import Connection
from tests.support.eventually import HANG_S, eventually
from tests.support.in_process import quorate
from tests.support.running import QUORATE, error_of

from quorate.client.clerk.blocking import Clerk
from quorate.protocol.addresses import parse_address
from quorate.runtime.net.local_ports import free_ports

pytestmark = [pytest.mark.processes, pytest.mark.long]

VALUE = bytes(range(256)) * 4000


def unpack(archive, directory):
    directory.mkdir()
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        for file in files:
            (directory / file.name).write_bytes(files.extractfile(file).read())


def test_backup_becomes_a_new_cluster_and_never_the_old_member(single, tmp_path):
    with single.connect(1) as client:
        client.call("SET", "k", VALUE)
        client.call("ACL", "SETUSER", "app", "on", ">secret", "+@all", "~*")
        backup = port_of(single).call("backup")
        client.call("SET", "k", "later")
    assert single.local.cluster_id in backup.headers["Content-Disposition"]
    data = tmp_path / "data"
    unpack(backup.body, data)
    assert (data / "users").exists()
    client_address, peer_address = (f"127.0.0.1:{port}" for port in free_ports(2))
    node = ("--id", 1, "--data-dir", data, "--client", client_address, "--peer", peer_address)

    assert "is a copy or a backup" in error_of(quorate("serve", *node))

    recovered = quorate("recover", "--force-new-cluster", "--cluster-id", "new", *node)
    assert recovered.returncode == 0, recovered.stderr
    printed = recovered.stdout.decode().partition("start it:")[2].splitlines()[0]
    command = [*QUORATE, *shlex.split(printed)[1:], "--stop-with-stdin"]
    with (
        subprocess.Popen(command, stdin=subprocess.PIPE),
        Clerk(client_address, username="app", password="secret") as clerk,
    ):
        assert clerk.get("k", timeout=HANG_S) == VALUE
        with Connection(parse_address(client_address)) as client:  # in the node's own session
            eventually(lambda: client.call("SET", "k", "new") == b"OK", "a plain write works")


def test_damaged_snapshot_is_not_sent_and_the_node_goes_on(single, port):
    def fails_after_damage():
        assert port.call("snapshot").status == 200
        with max(single.local.data_dir(1).glob("*.snapshot")).open("r+b") as file:
            file.seek(-4, io.SEEK_END)
            file.write(b"oops")
        return port.call("backup").status == 500

    eventually(fails_after_damage, "no entry in between has caused a new snapshot")
    with single.connect(1) as client:
        assert client.call("SET", "k", "v") == b"OK"
    eventually(lambda: port.call("backup").status == 200, "a new snapshot is sent")
