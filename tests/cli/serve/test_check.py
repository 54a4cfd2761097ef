"""`--check` of a node and of a proxy, overridden settings, and the notification of systemd."""

import os
import socket
import subprocess

import pytest
from tests.cli.serve.test_errors import Node, refusal
from tests.support.eventually import HANG_S
from tests.support.faketime import faketime_library
from tests.support.running import QUORATE, quorate

from quorate.protocol.addresses import parse_address
from quorate.runtime.net.local_ports import free_ports, is_free, is_held_by_stranger
from quorate.server.ports.listening import CannotListenError, UnixSocketSettings
from quorate.server.start_checks import check_ports

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.fixture
def node(tmp_path):
    return Node(tmp_path / "data")


@pytest.fixture
def start_as_service(tmp_path):
    """Starts `quorate`, and returns its first notification."""
    processes, name = [], f"quorate-test-{os.getpid()}"

    def start(*arguments):
        variables = os.environ | {"NOTIFY_SOCKET": f"@{name}"}
        processes.append(subprocess.Popen([*QUORATE, *arguments], env=variables, cwd=tmp_path))
        return systemd.recv(4096).decode()

    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(f"\0{name}")
        systemd.settimeout(HANG_S)
        yield start
    for process in processes:
        process.kill()
        process.wait()


def connect(address):
    socket.create_connection(("127.0.0.1", int(address.partition(":")[2]))).close()


def test_a_check_creates_nothing(node):
    done = quorate(*node.arguments, "--initialize=c", "--check")
    assert (done.returncode, done.stderr) == (0, b"")
    assert not node.directory.exists()


@pytest.mark.parametrize(
    ("has_data", "options"),
    [(False, ()), (True, ("--initialize=d",)), (True, ("--unix-socket=/nowhere/socket",))],
)
def test_a_check_fails_as_a_start_does(node, has_data, options):
    if has_data:
        node.initialize()
    arguments = [*node.arguments, *options]
    assert refusal(*arguments, "--check", status=1) == refusal(*arguments, status=1)


def test_a_check_notices_the_id_of_another_machine(node):
    listening = (f"--listen-peer={node.peer}", f"--listen-client={node.client}")
    options = ("--member=1=192.0.2.1:8001,192.0.2.1:7001", "--initialize=c", "--check")
    done = quorate(*node.arguments[:-1], *listening, *options)
    assert done.returncode == 0
    assert b"192.0.2.1:8001, which is not this machine's" in done.stderr


def warnings_of(*arguments, env=None):
    done = quorate(*arguments, "--initialize=c", "--check", env=env)
    assert done.returncode == 0, done.stderr
    return done.stderr.decode()


def test_a_check_compares_listen_options_with_the_advertised_addresses(node):
    other = f"127.0.0.1:{free_ports(1)[0]}"
    swapped = (f"--listen-peer={node.client}", f"--listen-client={node.peer}")
    assert f"{node.client}, which is its peer port" in warnings_of(*node.arguments, *swapped)
    moved = (*node.arguments, f"--listen-client={other}")
    assert f"{node.client}, which nothing listens on" in warnings_of(*moved)
    with socket.create_server(parse_address(node.client)):  # the old Redis
        assert "another program listens on" in warnings_of(*moved)
    named = node.client.replace("127.0.0.1", "localhost")
    assert "advertises" not in warnings_of(*node.arguments, f"--listen-client={named}")


def test_a_check_warns_of_what_the_running_node_would_report(node, tmp_path):
    (tmp_path / "file").touch()
    text = warnings_of(*node.arguments, "--maxmemory=512", f"--archive={tmp_path}/file/archive")
    assert "maxmemory is only 512 bytes" in text
    assert "the archive cannot be written" in text
    assert "can crash" in warnings_of(*node.arguments, "--maxmemory=1GiB", "--memory=1GiB")
    assert not warnings_of(*node.arguments, "--maxmemory=64MiB", f"--archive={tmp_path}/a/b")
    assert "${HOME} in" in refusal(*node.arguments, "--data-dir=${HOME}/q", "--check", status=2)


def test_a_check_tries_the_certificate(node, tmp_path):
    member = f"--member=1={node.peer},{node.client}"
    options = ("--initialize=c", member, "--days=2", f"--tls-dir={tmp_path}/tls")
    assert quorate("cert", "cluster", *options).returncode == 0
    moved = member.replace(",127.0.0.1", ",127.0.0.9")
    later = {"LD_PRELOAD": faketime_library(), "FAKETIME": "+45h"}
    text = warnings_of(*node.arguments[:-1], moved, f"--tls-dir={tmp_path}/tls", env=later)
    assert "renew it" in text
    assert "is not valid for 127.0.0.9" in text


def test_a_port_of_another_program_is_not_free(node):
    with socket.create_server(parse_address(node.client)):
        proxy = ("proxy", f"--listen={node.client}", f"--servers={node.peer}")
        assert "already in use" in refusal(*proxy, "--check", status=1)


def test_a_port_is_free_only_if_this_user_holds_it(monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as server:
        ports = {"client": [f"127.0.0.1:{server.getsockname()[1]}"]}
        check_ports(ports, None)
        with pytest.raises(CannotListenError, match="both have port"):
            check_ports({**ports, "http": ports["client"]}, None)
        monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
        with pytest.raises(CannotListenError, match="already in use"):
            check_ports(ports, None)


def test_a_port_is_free_if_its_process_cannot_be_seen():
    """A check failed beside its own node in another container on the host's network."""
    sender, receiver = socket.socketpair()
    with sender, receiver:
        with socket.create_server(("127.0.0.1", 0)) as server:
            port = server.getsockname()[1]
            socket.send_fds(sender, [b"x"], [server.fileno()])  # it listens, but is in no process
        assert not is_free(port)
        check_ports({"client": [f"127.0.0.1:{port}"]}, None)


def test_another_user_may_hold_the_port_on_another_address(monkeypatch):
    """A proxy on loopback could not be reinstalled beside a Redis on the machine's own address."""
    with socket.create_server(("127.0.0.2", 0)) as redis:
        port = redis.getsockname()[1]
        monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
        held = [is_held_by_stranger(host, port) for host in ("127.0.0.1", "127.0.0.2", "::")]
    assert held == [False, True, True]


def test_a_directory_in_run_has_to_be_created_at_every_boot():
    with pytest.raises(CannotListenError, match="add RuntimeDirectory=no-quorate to the unit"):
        check_ports({}, UnixSocketSettings("/run/no-quorate/s"))


def test_a_socket_cannot_replace_a_file(tmp_path):
    (tmp_path / "s").touch()
    with pytest.raises(CannotListenError, match="is not a socket"):
        check_ports({}, UnixSocketSettings(str(tmp_path / "s")))


@pytest.mark.parametrize("check", [(), ("--check",)])
def test_a_node_does_not_leave_its_data_behind(node, tmp_path, check):
    node.initialize()
    options = (f"--default-data-dir={node.directory}", f"--data-dir={tmp_path}/ssd", *check)
    text = refusal(*node.arguments, "--initialize=c", *options, status=1)
    assert f"move all files from {node.directory} to {tmp_path}/ssd" in text
    assert not (tmp_path / "ssd").exists()


def test_only_settings_that_lose_their_effect_are_logged(node, tmp_path):
    (tmp_path / "q.toml").write_text('id = 1\ndata_dir = "/a"\nmemory = "2GiB"\nheartbeat_ms = 9')
    variables = {"QUORATE_MEMORY": "2048MiB", "QUORATE_HEARTBEAT_MS": "8", "QUORATE_ID": "x"}
    options = (f"--config={tmp_path}/q.toml", "--initialize=c", "--check")
    done = quorate(*node.arguments, *options, env=variables)
    assert [line.partition("WARNING ")[2] for line in done.stderr.decode().splitlines()] == [
        "the environment variable QUORATE_ID has no effect, because --id overrides it",
        f"data_dir in {tmp_path}/q.toml has no effect, because --data-dir overrides it",
        (
            f"heartbeat_ms in {tmp_path}/q.toml has no effect, because the environment variable "
            "QUORATE_HEARTBEAT_MS overrides it"
        ),
    ]


@pytest.mark.fresh_processes  # the check reads the other's command line
def test_a_node_is_ready_before_it_has_joined(node, start_as_service):
    addresses = (f"--client={node.client}", f"--peer={node.peer}")
    arguments = (*node.arguments[:-1], *addresses, f"--join=127.0.0.1:{free_ports(1)[0]}")
    assert start_as_service(*arguments).startswith("READY=1\n")
    connect(node.client)
    assert quorate(*arguments, "--check").returncode == 0, "beside the running node"
    proxy = ("proxy", f"--listen={node.client}", f"--servers={node.peer}")
    assert "already in use" in refusal(*proxy, "--check", status=1)


@pytest.mark.fresh_processes  # the check reads the other's command line
def test_a_proxy_is_ready_without_a_cluster(node, start_as_service):
    arguments = ("proxy", f"--listen={node.client}", f"--servers={node.peer}")
    assert start_as_service(*arguments).startswith("READY=1\n")
    connect(node.client)
    assert quorate(*arguments, "--check").returncode == 0, "beside the running proxy"
