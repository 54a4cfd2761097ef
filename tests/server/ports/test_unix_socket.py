"""The file of a node's Unix socket, and how a node treats the clients that come through it."""

import asyncio
import os
import socket
import stat
import tempfile
from contextlib import closing
from pathlib import Path

import pytest
import redis
from tests.node.memory_cluster import Cluster
from tests.support.cluster import SteadyCluster

from quorate.node.features.logins.failures import FREE_FAILURES, FailedLogins
from quorate.protocol.addresses import unix_address
from quorate.server.ports.listening import CannotListenError, UnixListener, UnixSocketSettings


@pytest.fixture
def path():
    """A short path: those of `tmp_path` may be too long for a socket."""
    with tempfile.TemporaryDirectory() as directory:
        yield Path(directory) / "q.sock"


def listening(path, **settings):
    return closing(UnixListener(UnixSocketSettings(str(path), **settings)))


def refusal(path):
    with pytest.raises(CannotListenError) as caught:
        listening(path)
    return str(caught.value).removeprefix(f"cannot listen on the Unix socket {path}: ")


def connect(path):
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(str(path))


def test_file_has_its_permissions_and_is_removed(path):
    with listening(path, permissions=0o660):
        assert stat.filemode(path.stat().st_mode) == "srw-rw----"
    assert not path.exists()


def test_stale_socket_is_replaced(path):
    with socket.socket(socket.AF_UNIX) as crashed:
        crashed.bind(str(path))
    with listening(path):
        connect(path)


def test_socket_in_use_is_left_alone(path):
    with listening(path):
        assert refusal(path).startswith("Address already in use. Stop what uses it")
        connect(path)


def test_other_file_is_left_alone(path):
    path.write_text("precious")
    assert refusal(path).startswith("The path exists, and is not a socket. Choose another path")
    assert path.read_text() == "precious"


def test_socket_of_a_successor_is_not_removed(path):
    with listening(path) as first:
        path.unlink()
        with listening(path):
            first.close()
            connect(path)


def test_missing_directory(path):
    assert refusal(path / "q").endswith(f"Create the directory {path}")


@pytest.mark.skipif(os.geteuid() == 0, reason="root may write everywhere")
def test_directory_that_is_not_writable(path):
    path.parent.chmod(0o500)
    assert refusal(path).startswith(f"Permission denied. Let this user write to {path.parent}")


def test_its_clients_share_the_delay_after_failed_logins():
    failed, address = FailedLogins(), unix_address("/run/a:b c/q.sock")
    for number in range(FREE_FAILURES):
        failed.add(address, (b"default", b"%d" % number), 0)
    assert failed.earliest(address, (b"default", b"next"), 0) > 0
    assert failed.earliest("127.0.0.1:5000", (b"default", b"next"), 0) == 0


def test_monitor_and_audit_log_name_the_socket():
    cluster = Cluster(1)
    server = cluster.run_until_led()
    monitor, client = server.connect(), server.connect(unix_address("/run/my q.sock"))
    monitor.send("MONITOR")
    cluster.settle()
    client.send("PING")
    client.send("CONFIG", "RESETSTAT")
    cluster.settle()
    assert b' [0 unix:/run/my?q.sock] "PING"' in monitor.take()
    assert "user default at /run/my?q.sock:0 sent: CONFIG RESETSTAT" in server.audit


@pytest.mark.long
@pytest.mark.processes
def test_node_serves_it_without_tls_and_with_passwords(path, tmp_path):
    options = (f"--unix-socket={path}",)
    with SteadyCluster.create(tmp_path / "one", nodes=1, serve_options=options, secure=True) as one:
        one.start()
        asyncio.run(one.wait_until_serving())
        with redis.from_url(f"unix://{path}") as client, pytest.raises(redis.AuthenticationError):
            client.get("k")
        with redis.from_url(f"unix://{path}?db=2", password=one.access.password) as client:
            assert client.set("k", "v")
            described = client.client_info()
            assert (described["addr"], described["flags"]) == (f"{path}:0", "U")
            assert int(described["fd"]) > 2
            assert client.config_get("unixsocket") == {"unixsocket": str(path)}
            info = client.info()
            assert info["used_memory_peak"] >= info["used_memory"] > 0
            assert info["used_cpu_user"] > 0
            _, port = client.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
            assert int(port) == info["tcp_port"]
        one.stop()
    assert not path.exists()
