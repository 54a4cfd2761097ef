"""`quorate proxy` as a process."""

import contextlib
import http.client
import re
import subprocess
import sys
from pathlib import Path

import pytest
import redis
from tests.support.cluster import Connection
from tests.support.eventually import eventually
from tests.support.running import quorate

from quorate.runtime.net.local_ports import free_ports
from quorate.wire.resp_client import encode_command

pytestmark = [pytest.mark.processes, pytest.mark.long]

MANUAL = Path(__file__).parents[2] / "docs/develop/proxy.md"


@contextlib.contextmanager
def running_proxy(*options):
    command = [sys.executable, "-m", "quorate", "proxy", *options]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert any("serves clients" in line for line in process.stderr)
            yield process
        finally:
            process.kill()


def get(port, path):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()


def test_proxy_serves_through_a_freeze_and_finishes_its_work_at_sigterm(start_cluster, tmp_path):
    cluster, (port, web), path = start_cluster(), free_ports(2), tmp_path / "s"
    options = [f"--servers={','.join(cluster.servers)}", "--timeout=0", f"--unix-socket={path}"]
    options += [f"--listen=127.0.0.1:{port}", f"--listen-http=127.0.0.1:{web}"]
    with running_proxy(*options) as process, Connection(("127.0.0.1", port)) as client:
        eventually(lambda: get(web, "/readyz")[0] == 200, "it is ready")
        with redis.Redis(unix_socket_path=str(path), socket_timeout=None) as local:
            assert local.incr("n") == 1
        client.send(encode_command("ECHO", bytes(200_000)) * 200)  # more than the sockets hold
        assert client.replies(200) == [bytes(200_000)] * 200
        with cluster.paused(cluster.leader()):
            assert client.call("INCR", "n") == 2
        for name in re.findall(r"# TYPE (\w+)", get(web, "/metrics")[1]):
            assert f"`{name}" in MANUAL.read_text()
        with cluster.paused(*cluster.nodes):
            client.send(b"INCR n\r\n")
            eventually(lambda: "buffer_bytes 8\n" in get(web, "/metrics")[1], "it has arrived")
            process.terminate()
            assert "stopping" in next(line for line in process.stderr if "INFO" in line)
            assert (get(web, "/livez")[0], get(web, "/readyz")[0]) == (200, 503)
        assert client.replies(2) == [3]
        assert process.wait() == 0
    assert not path.exists()


@pytest.mark.parametrize("option", ["--listen", "--listen-http"])
def test_address_beyond_loopback_needs_insecure(option, tmp_path):
    node, port = free_ports(2)
    others = f"--servers=127.0.0.1:{node}", f"--unix-socket={tmp_path}/s"
    ended = quorate("proxy", *others, f"{option}=0.0.0.0:{port}")
    assert ended.returncode == 2
    assert "--insecure" in str(ended.stderr)
