"""A backup from the download to a new cluster."""

import io
import shlex
import subprocess
import tarfile

import pytest
from tests.cli.running import QUORATE, error_of, quorate
from tests.integration.eventually import HANG_S
from tests.web.site import port_of

from quorate.runtime.clerk import Clerk
from quorate.runtime.local_ports import free_ports

pytestmark = pytest.mark.processes

VALUE = bytes(range(256)) * 4000


def unpack(archive, directory):
    directory.mkdir()
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        for file in files:
            (directory / file.name).write_bytes(files.extractfile(file).read())


@pytest.mark.long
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
        clerk.put("k", "new", timeout=HANG_S)


def test_damaged_snapshot_is_not_sent_and_the_node_goes_on(single, port):
    assert port.call("snapshot").status == 200
    (path,) = single.local.data_dir(1).glob("*.snapshot")
    with path.open("r+b") as file:
        file.seek(-4, io.SEEK_END)
        file.write(b"oops")
    assert port.call("backup").status == 500
    with single.connect(1) as client:
        assert client.call("SET", "k", "v") == b"OK"
    assert port.call("backup").status == 200
