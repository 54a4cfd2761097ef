"""The life of a cluster with TLS and a password."""

import contextlib
import subprocess
import sys
from pathlib import Path

import pytest
from tests.integration.security.secure_load import KEY, PASSWORD, VALUE, SecureLoad
from tests.support.cluster import Connection
from tests.support.eventually import HANG_S, eventually
from tests.support.soak import first_in_ci

from quorate.client.connection.access import Access, client_context
from quorate.runtime.net.local_ports import LOOPBACK
from quorate.runtime.tls.certificate_authority import CertificateAuthority

pytestmark = [pytest.mark.processes, pytest.mark.long]

SECRETS = (KEY.encode(), VALUE, PASSWORD.encode())


@pytest.fixture
def authority(tmp_path):
    return CertificateAuthority.create(tmp_path / "certs")


@pytest.fixture
def password_file(tmp_path):
    path = tmp_path / "password"
    path.write_text(PASSWORD)
    return path


def wait_for_links(nodes):
    def is_linked(machine):
        status = machine.status()
        return status and status.leader and all(link.is_up for link in status.links)

    eventually(lambda: all(map(is_linked, nodes)), "all nodes are linked and know a leader")


@pytest.mark.soak
def test_from_insecure_to_secure_under_load(machines, authority, password_file):
    nodes, tls = machines.found(3), client_context(authority.ca)
    for machine in nodes:
        authority.issue_node("c", machine.node, [LOOPBACK])

    def restart_each(load, option):
        for machine in nodes:
            machine.stop()
            machine.access = Access(password=PASSWORD, tls=tls)
            machine.start(f"--tls-dir={authority.directory}", option)
            wait_for_links(nodes)
            load.wait_for_calls()

    with SecureLoad(machines.servers) as load:
        restart_each(load, "--tls-mode=allow")
    with SecureLoad(machines.servers, authority.ca) as load:
        restart_each(load, "--tls-mode=prefer")
        restart_each(load, f"--admin-password-file={password_file}")
    for machine in nodes:
        assert "refused:" not in machine.log
        with Connection((LOOPBACK, machine.port), tls) as stranger:
            assert stranger.call("GET", KEY).code == "NOAUTH"


def test_a_wrong_password_begins_no_new_cluster(machines, password_file, tmp_path):
    one, two = nodes = [machines.new(1), machines.new(2)]
    founding = ["--initialize=c", *(f"--member={m.node}={m.peer},{m.client}" for m in nodes)]
    for machine in nodes:
        machine.access = Access(password=PASSWORD)
        machine.start(*founding, f"--admin-password-file={password_file}")
    wait_for_links(nodes)
    (tmp_path / "wrong").write_text("wrong")
    wrong = f"--admin-password-file={tmp_path}/wrong"

    joining = machines.new(3)
    joining.start(f"--join={one.client}", wrong)
    assert joining.wait() == 1
    assert "cannot join" in joining.log

    two.kill()
    two.lose_data()
    for options in ([wrong], []):
        two.start(*founding, *options)
        assert two.wait() == 1
        assert "cannot tell whether cluster c exists already" in two.log.splitlines()[-1]
        assert not two.data_dir.exists()


# ---------------------------------------------------------------------- on several machines


@contextlib.contextmanager
def load_from(host, nodes, *ca):
    """Yields a function that waits for further calls. None may fail."""
    process = host.start(
        *("env", f"PYTHONPATH={Path(__file__).parents[3]}", sys.executable),
        *(
            "-m",
            "tests.integration.security.secure_load",
            ",".join(node.client for node in nodes),
            *ca,
        ),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )

    def wait_for_calls():
        print(file=process.stdin, flush=True)
        assert process.stdout.readline() == "done\n", process.communicate(timeout=2 * HANG_S)[0]

    wait_for_calls()
    yield wait_for_calls
    assert (process.communicate(timeout=HANG_S)[0], process.returncode) == ("", 0)


@pytest.mark.machines
def test_without_tls_a_capture_shows_all(new_network, tmp_path):
    network = new_network(3)
    *nodes, operator = network.hosts
    network.capture(tmp_path / "packets")
    network.found(2)
    with load_from(operator, nodes):
        eventually(
            lambda: all(secret in (tmp_path / "packets").read_bytes() for secret in SECRETS),
            "the capture has the secrets",
        )
    assert "WARNING --insecure: --client 10.77.0.1" in nodes[0].log


@pytest.mark.machines
@pytest.mark.parametrize("proof", first_in_ci("URI", "host"))
def test_a_secure_cluster_under_load(new_network, authority, password_file, tmp_path, proof):
    network = new_network(5)
    *nodes, operator = network.hosts
    *founders, newcomer = nodes
    network.capture(tmp_path / "packets")
    processes = {}

    def issue(host):
        (authority.directory / f"node-{host.number}.key").unlink(missing_ok=True)
        uris = [f"quorate://c/{host.number}"] if proof == "URI" else []
        authority.issue(f"node-{host.number}", hosts=[host.address], uris=uris)

    def serve(host, *options):
        secure = (f"--tls-dir={authority.directory}", f"--admin-password-file={password_file}")
        own = (f"--client={host.client}", f"--peer={host.peer}")
        processes[host] = host.serve(*secure, *own, *options, is_secure=True)

    def run(*arguments, at=founders):
        servers = ",".join(host.client for host in at)
        access = (f"--ca={authority.ca}", f"--password-file={password_file}")
        done = operator.quorate(*arguments, f"--servers={servers}", "--timeout=100", *access)
        # The other two founders may serve before the leader has a link to the first.
        assert done.returncode == 0 or "node 1 cannot be reached, so" in done.stderr, done.stderr
        return done.returncode == 0

    for host in founders:
        issue(host)
        serve(
            host, "--initialize=c", *(f"--member={h.number}={h.peer},{h.client}" for h in founders)
        )
    with load_from(operator, founders, authority.ca) as wait_for_calls:
        leader = founders[0]
        eventually(lambda: run("member", "transfer", leader.number), "the first founder leads")
        processes[leader].kill()
        wait_for_calls()

        issue(newcomer)
        serve(newcomer, f"--join={founders[1].client}")
        eventually(lambda: "serves clients" in newcomer.log, "the new node runs")
        run("member", "add", newcomer.client)
        run("member", "transfer", newcomer.number)
        wait_for_calls()

        for host in nodes:
            issue(host)
        eventually(
            lambda: all("reloaded the TLS" in host.log for host in nodes[1:]), "new certificates"
        )
        wait_for_calls()

        # The former leader does not know the present one, which needs it for a majority.
        serve(leader)
        eventually(lambda: leader.log.count("serves clients") == 2, "the former leader runs")
        processes[founders[1]].kill()
        wait_for_calls()
    packets = (tmp_path / "packets").read_bytes()
    assert len(packets) > 1_000_000
    assert [secret for secret in (*SECRETS, b"QUORATE") if secret in packets] == []
