"""`quorate proxy` on sockets that it inherits. The tests hold the sockets, as systemd does."""

import contextlib
import signal
import socket
import subprocess
import time

import pytest
from tests.support.cluster import Connection
from tests.support.running import QUORATE

from quorate.proxy.server import FINISH_TIMEOUT_S
from quorate.runtime.net.local_ports import free_ports
from quorate.wire.resp_client import encode_command

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.fixture
def held():
    with socket.create_server(("127.0.0.1", *free_ports(1))) as listening:
        yield listening


@pytest.fixture
def no_node():
    return f"--servers=127.0.0.1:{free_ports(1)[0]}"


def address_of(listening):
    return "{}:{}".format(*listening.getsockname())


@contextlib.contextmanager
def activated(sockets, *options, pid="$$"):
    """Starts a proxy with the sockets as its descriptors 3 and up."""
    descriptors = [each.fileno() for each in sockets]
    copies = " ".join(f"{200 + n}<&{each}" for n, each in enumerate(descriptors))
    moves = " ".join(f"{3 + n}<&{200 + n}-" for n in range(len(sockets)))
    script = f'LISTEN_FDS={len(sockets)} LISTEN_PID={pid} exec "$@" {copies} {moves}'
    with subprocess.Popen(
        ["bash", "-c", script, "bash", *QUORATE, "proxy", *options],
        pass_fds=descriptors,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def line_with(process, text):
    return next(line for line in process.stdout if text in line)


def outcome(sockets, *options, **more):
    with activated(sockets, *options, **more) as process:
        output, _ = process.communicate()
        return process.returncode, output


@pytest.mark.fresh_processes
def test_subscriber_that_does_not_read_does_not_delay_a_restart(start_cluster, held):
    """All clients waited for it for 20 s."""
    servers = f"--servers={start_cluster(nodes=1).servers[0]}"
    with (
        activated([held], servers, "--timeout=0") as proxy,
        Connection(held.getsockname()) as subscriber,
        Connection(held.getsockname()) as publisher,
    ):
        subscriber.call("SUBSCRIBE", "c")
        for _ in range(15):
            publisher.call("PUBLISH", "c", bytes(1_000_000))
        proxy.send_signal(signal.SIGINT)
        assert proxy.wait(FINISH_TIMEOUT_S / 2) == 0


def test_restart_closes_neither_the_port_nor_the_unix_socket(start_cluster, held, tmp_path):
    cluster, path = start_cluster(nodes=1), tmp_path / "s"
    options = [f"--servers={cluster.servers[0]}", "--timeout=0", "--drain-timeout=3600"]
    options += [f"--listen={address_of(held)}", f"--unix-socket={path}"]
    with socket.create_server(str(path), family=socket.AF_UNIX) as unix:
        with activated([held, unix], *options) as old, Connection(held.getsockname()) as idle:
            assert line_with(old, "serves clients").endswith(f"on {address_of(held)}, {path}\n")
            assert idle.call("INCR", "n") == 1
            old.send_signal(signal.SIGINT)
            line_with(old, "stopping")
            waiting = Connection(held.getsockname())
            waiting.send(b"INCR n\r\n")
            assert old.wait() == 0
        with waiting, socket.socket(socket.AF_UNIX) as local:
            local.connect(str(path))
            local.sendall(b"PING\r\n")
            with activated([held, unix], *options):
                assert waiting.replies(1) == [2]
                assert waiting.call("INCR", "n") == 3
                assert local.recv(100) == b"+PONG\r\n"


@pytest.mark.fresh_processes
def test_sigterm_still_drains_and_a_successor_takes_over(start_cluster, held):
    cluster = start_cluster(nodes=1)
    options = [f"--servers={cluster.servers[0]}", "--timeout=0", "--drain-timeout=3600"]
    options += [f"--listen-http=127.0.0.1:{free_ports(1)[0]}"]
    with activated([held], *options) as old, Connection(held.getsockname()) as worker:
        assert line_with(old, "serves clients").endswith(f"on {address_of(held)}\n")
        assert worker.call("RPUSH", "jobs", "a") == 1
        old.terminate()
        line_with(old, "stopping")
        with Connection(held.getsockname()) as late:
            assert late.call("BLPOP", "jobs", "0.01") is None
        with activated([held], *options):
            assert old.wait() == 0
            with Connection(held.getsockname()) as again:
                assert again.call("BLPOP", "jobs", "0") == [b"jobs", b"a"]


@pytest.mark.parametrize("ending", ["close", "reset", "close behind a full buffer"])
@pytest.mark.fresh_processes
def test_connection_that_was_closed_in_the_backlog_executes_nothing(start_cluster, held, ending):
    """Its client has timed out, and resends the write on a new connection."""
    cluster = start_cluster(nodes=1)
    with socket.create_connection(held.getsockname()) as timed_out:
        timed_out.sendall(b"RPUSH jobs first\r\n")
        if ending == "reset":
            timed_out.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
        elif ending != "close":
            timed_out.send(encode_command("ECHO", bytes(400_000)), socket.MSG_DONTWAIT)
    with Connection(held.getsockname()) as client:
        client.send(b"RPUSH jobs resent\r\n")
        with activated([held], f"--servers={cluster.servers[0]}", "--timeout=0"):
            assert client.replies(1) == [1]
            with socket.create_connection(held.getsockname()) as hasty:  # it has not waited
                hasty.sendall(b"RPUSH other hasty\r\n")
            assert client.call("BLPOP", "other", "0") == [b"other", b"hasty"]
            assert client.call("LRANGE", "jobs", "0", "-1") == [b"resent"]


@pytest.mark.fresh_processes
def test_timeout_counts_from_the_arrival_of_a_waiting_command(start_cluster, held):
    """Otherwise the write could be executed just as its client gives up and resends it."""
    cluster, timeout_s = start_cluster(nodes=1), 1
    with Connection(held.getsockname()) as client:
        client.send(b"INCR n\r\n")
        time.sleep(timeout_s)  # any longer wait has the same result
        with activated([held], f"--servers={cluster.servers[0]}", f"--timeout={timeout_s}"):
            assert client.reply().code == "NOTEXECUTED"
    with Connection(cluster.address(1)) as direct:
        assert direct.call("GET", "n") is None


def test_held_socket_on_all_interfaces_needs_insecure(no_node):
    (port,) = free_ports(1)
    with socket.create_server(("0.0.0.0", port)) as everywhere:
        status, output = outcome([everywhere], no_node)
        assert (status, "allow it with --insecure" in output) == (2, True)
        with activated([everywhere], no_node, "--insecure", f"--listen=127.0.0.1:{port}") as proxy:
            assert line_with(proxy, "serves clients").endswith(f"on 0.0.0.0:{port}\n")


def test_held_socket_must_not_be_among_the_servers(held):
    status, output = outcome([held], f"--servers={address_of(held)}")
    assert (status, "the proxy's own address" in output) == (2, True)


def test_only_listening_stream_sockets_are_accepted(no_node, tmp_path):
    with (
        socket.socket() as not_listening,
        socket.socket(type=socket.SOCK_DGRAM) as udp,
        (tmp_path / "file").open("w") as file,
    ):
        for wrong in (not_listening, udp, file):
            status, output = outcome([wrong], no_node)
            assert (status, "descriptor 3 in LISTEN_FDS is not a listening" in output) == (1, True)


def test_check_counts_only_its_own_inherited_sockets_as_free(held, no_node):
    options = no_node, "--check", f"--listen={address_of(held)}"
    assert outcome([held], *options)[1].endswith(f"it would serve clients on {address_of(held)}\n")
    assert "already in use" in outcome([held], *options, pid=1)[1]
