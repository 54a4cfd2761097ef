"""Every client gets a password but no TLS option, and connects to a node on another machine."""

import json
import sys
from pathlib import Path

import pytest
from tests.support.eventually import eventually

from quorate.cli.up.cluster import QUORATE
from quorate.runtime.tls.certificate_authority import CertificateAuthority

pytest.importorskip("celery")
pytestmark = [pytest.mark.machines]

PASSWORD = "open-sesame"
PROGRAM = Path(__file__).with_name("logging_in.py")


@pytest.mark.parametrize("requires_tls", [True, False])
def test_password_goes_only_to_a_node_that_accepts_plain_text(new_network, tmp_path, requires_tls):
    network = new_network(2)
    node, user = network.hosts
    network.capture(packets := tmp_path / "packets")
    (password_file := tmp_path / "password").write_text(PASSWORD)
    options = [f"--admin-password-file={password_file}", f"--member=1={node.peer},{node.client}"]
    if requires_tls:
        authority = CertificateAuthority.create(tmp_path / "tls")
        authority.issue("node-1", hosts=[node.address], uris=["quorate://c/1"])
        options.append(f"--tls-dir={authority.directory}")
    node.serve("--initialize=c", *options, is_secure=requires_tls)
    servers = f"--servers={node.client}"
    user.start(*QUORATE, "proxy", "--listen=127.0.0.1:6379", servers)
    eventually(lambda: "serves clients" in node.log, "the node runs")
    connect = ("bash", "-c", ": </dev/tcp/127.0.0.1/6379")
    eventually(lambda: user.run(*connect).returncode == 0, "the proxy listens")

    login = ("env", f"QUORATE_PASSWORD={PASSWORD}", f"QUORATE_SOURCE_PASSWORD={PASSWORD}")
    done = user.run(*login, sys.executable, PROGRAM, node.client, 6379)
    assert done.returncode == 0, done.stderr
    errors = dict(map(json.loads, done.stdout.splitlines()))
    for name, *arguments in (
        ("status",),
        ("put", "k", "v"),
        ("shell", "GET", "k"),
        ("bench", "--seconds=0.1", "--connections=2", "--keys=10"),
        ("backup", tmp_path / "backup.tar"),
        ("export", dump := tmp_path / "dump.rdb"),
        ("import", f"redis://{node.client}" if requires_tls else dump, "--replace"),
    ):
        done = user.run(*login, *QUORATE, name, servers, *arguments)
        errors[name] = done.stderr if done.returncode else ""

    if requires_tls:
        assert not {name: text for name, text in errors.items() if "only TLS" not in text}
    else:
        assert not {name: text for name, text in errors.items() if text}
    user.run("bash", "-c", f"echo last packet >/dev/tcp/{node.client.replace(':', '/')}")
    eventually(lambda: b"last packet" in packets.read_bytes(), "the capture is complete")
    assert (PASSWORD.encode() in packets.read_bytes()) != requires_tls
    assert PASSWORD not in node.log + str(errors)
