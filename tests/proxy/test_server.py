"""`quorate proxy` as a process."""

import asyncio
import contextlib
import http.client
import re
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest
import redis
from tests.support.cluster import Connection, SteadyCluster
from tests.support.eventually import eventually
from tests.support.running import QUORATE, quorate
from tests.support.steady import real_timeouts

from quorate.proxy.core.connection.client import TIMED_OUT_AFTER_US
from quorate.runtime.net.local_ports import free_ports
from quorate.runtime.tls.certificate_authority import CertificateAuthority
from quorate.wire.resp_client import encode_command
from quorate.wire.resp_limits import MIB

pytestmark = [pytest.mark.processes, pytest.mark.long]

MANUAL = Path(__file__).parents[2] / "docs/develop/proxy.md"


@contextlib.contextmanager
def running_proxy(*options):
    with subprocess.Popen(
        [*QUORATE, "proxy", *options], stderr=subprocess.PIPE, text=True
    ) as process:
        try:
            assert any("serves clients" in line for line in process.stderr)
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def proxy_for(cluster, *more):
    """Yields the process, and a function that connects to it."""
    (port,) = free_ports(1)
    options = f"--servers={cluster.servers[0]}", f"--listen=127.0.0.1:{port}", "--timeout=0"
    with running_proxy(*options, *more) as process, contextlib.ExitStack() as stack:
        yield process, lambda: stack.enter_context(Connection(("127.0.0.1", port)))


def peak_bytes(process):
    status = Path(f"/proc/{process.pid}/status").read_text()
    return int(re.search(r"VmHWM:\s*(\d+)", status)[1]) * 1024


def get(port, path):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()


@pytest.mark.fresh_processes
def test_proxy_serves_through_a_freeze_and_finishes_its_work_at_sigterm(start_cluster, tmp_path):
    cluster, (port, web), path = start_cluster(), free_ports(2), tmp_path / "s"
    options = [f"--servers={','.join(cluster.servers)}", "--timeout=0", f"--unix-socket={path}"]
    options += [f"--listen=127.0.0.1:{port}", f"--listen-http=127.0.0.1:{web}"]
    with running_proxy(*options) as process, Connection(("127.0.0.1", port)) as client:
        eventually(lambda: get(web, "/readyz")[0] == 200, "it is ready")
        with redis.Redis(unix_socket_path=str(path), socket_timeout=None) as local:
            assert local.incr("n") == 1
            with pytest.raises(redis.ResponseError, match="connect without Sentinel"):
                local.execute_command("SENTINEL", "MASTER", "mymaster")
        client.send(encode_command("ECHO", bytes(200_000)) * 200)  # more than the sockets hold
        assert client.replies(200) == [bytes(200_000)] * 200
        with real_timeouts(), cluster.paused(cluster.leader()):
            assert client.call("INCR", "n") == 2
        for name in re.findall(r"# TYPE (\w+)", get(web, "/metrics")[1]):
            assert f"`{name}" in MANUAL.read_text()
        with cluster.paused(*cluster.nodes):
            client.send(b"INCR n\r\n")
            eventually(lambda: "buffer_bytes 8\n" in get(web, "/metrics")[1], "it has arrived")
            wait_for_line(process, "commands are waiting")
            process.terminate()
            assert "stopping" in next(line for line in process.stderr if "INFO" in line)
            assert (get(web, "/livez")[0], get(web, "/readyz")[0]) == (200, 503)
        assert client.replies(1) == [3]
        client.socket.close()
        assert process.wait() == 0
    assert not path.exists()


def wait_for_line(process, text):
    assert any(text in line for line in process.stderr)


@pytest.mark.parametrize("end", ["second signal", "drain timeout", "successor"])
@pytest.mark.fresh_processes
def test_draining_proxy_serves_new_connections_until_its_end(start_cluster, tmp_path, end):
    """Sidekiq could not push its jobs back if it got SIGTERM together with the proxy."""
    cluster, (port, web), path = start_cluster(nodes=1), free_ports(2), tmp_path / "s"
    options = [f"--servers={cluster.servers[0]}", "--timeout=0", f"--unix-socket={path}"]
    options += [f"--listen=127.0.0.1:{port}", f"--listen-http=127.0.0.1:{web}"]
    drain = f"--drain-timeout={0.1 if end == 'drain timeout' else 3600}"
    with (
        running_proxy(*options, drain) as process,
        Connection(("127.0.0.1", port)) as worker,
        contextlib.ExitStack() as stack,
    ):
        if end == "successor":
            assert "already in use" in str(quorate("proxy", *options).stderr)
        assert worker.call("RPUSH", "jobs", "a") == 1
        process.terminate()
        wait_for_line(process, "stopping")
        if end != "drain timeout":
            with Connection(("127.0.0.1", port)) as late:
                assert late.call("RPUSH", "jobs", "b") == 2
            assert worker.call("BLPOP", "jobs", "0.01") is None
        if end == "second signal":
            process.terminate()
        elif end == "successor":
            stack.enter_context(running_proxy(*options))
        assert process.wait() == 0
        assert worker.replies(1) == []
        assert path.exists() == (end == "successor")
        if end == "successor":
            with Connection(("127.0.0.1", port)) as again:
                assert again.call("BLPOP", "jobs", "0") == [b"jobs", b"a"]
            assert get(web, "/livez")[0] == 200


@pytest.mark.fresh_processes
def test_proxy_that_stops_in_an_outage_answers_a_write_in_doubt(start_cluster):
    cluster = start_cluster(nodes=1)
    with proxy_for(cluster, "--drain-timeout=3600") as (process, connect):
        client = connect()
        assert client.call("INCR", "n") == 1
        with cluster.paused(1):
            client.send(b"INCR n\r\n")
            process.terminate()
            wait_for_line(process, "stopping")
            process.send_signal(signal.SIGINT)
            assert client.reply().code == "UNKNOWN"
            assert process.wait() == 1


@pytest.mark.parametrize("signals", [True, False])
@pytest.mark.fresh_processes
def test_certificates_are_reloaded_without_closing_clients(tmp_path, signals):
    directory = CertificateAuthority.create(tmp_path / "foreign").directory
    with SteadyCluster.create(tmp_path / "cluster", nodes=1, secure=True) as cluster:
        cluster.start()
        asyncio.run(cluster.wait_until_serving())
        with proxy_for(cluster, f"--ca={directory}/ca.crt") as (process, connect):
            wait_for_line(process, "trust")
            client = connect()
            for content, logged in [
                (b"half a file", "keeping the previous"),
                ((cluster.tls_dir / "ca.crt").read_bytes(), "reloaded"),
            ]:
                (directory / "ca.crt").write_bytes(content)
                if signals:
                    process.send_signal(signal.SIGHUP)
                wait_for_line(process, logged)
            assert client.call(*cluster.access.login) == b"OK"
            assert client.call("INCR", "n") == 1


@pytest.mark.fresh_processes
def test_links_last_only_while_the_nodes_authority_is_trusted(tmp_path):
    ca = CertificateAuthority.create(tmp_path / "foreign").ca
    foreign = ca.read_bytes()
    with SteadyCluster.create(tmp_path / "cluster", nodes=1, secure=True) as cluster:
        cluster.start()
        asyncio.run(cluster.wait_until_serving())
        ca.write_bytes((cluster.tls_dir / "ca.crt").read_bytes() + foreign)
        with proxy_for(cluster, f"--ca={ca}") as (process, connect):
            client = connect()
            assert client.call(*cluster.access.login) == client.call("MONITOR") == b"OK"
            process.send_signal(signal.SIGHUP)
            wait_for_line(process, "reloaded")
            assert client.call("PING") == b"PONG"  # a monitor does not outlive its link
            ca.write_bytes(foreign)
            process.send_signal(signal.SIGHUP)
            while client.replies(1):
                pass


@pytest.mark.fresh_processes
def test_reload_keeps_a_client_certificate_whose_key_is_missing(tmp_path):
    authority = CertificateAuthority.create(directory := tmp_path / "tls")
    authority.issue("client")
    node, port = free_ports(2)
    options = f"--servers=127.0.0.1:{node}", f"--listen=127.0.0.1:{port}"
    with running_proxy(*options, f"--tls-dir={directory}") as process:
        (directory / "client.key").unlink()
        process.send_signal(signal.SIGHUP)
        line = next(line for line in process.stderr if "TLS certificates" in line)
        assert "keeping the previous" in line


@pytest.mark.parametrize(("option", "status"), [("--listen", 2), ("--listen-http", 0)])
def test_only_clients_beyond_loopback_need_insecure(option, status, tmp_path):
    node, port = free_ports(2)
    others = f"--servers=127.0.0.1:{node}", f"--unix-socket={tmp_path}/s", "--check"
    ended = quorate("proxy", *others, f"{option}=0.0.0.0:{port}")
    assert (ended.returncode, "--insecure" in str(ended.stderr)) == (status, bool(status))


@pytest.mark.parametrize(
    ("listen", "server"),
    [("127.0.0.1", "0.0.0.0"), ("127.0.0.1", "localhost"), ("localhost", "127.0.0.1")],
)
def test_own_address_among_the_servers_is_named(listen, server):
    """The proxy connected to itself, and reported that no node serves."""
    node, port = free_ports(2)
    servers = f"--servers=127.0.0.1:{node},{server}:{port}"
    ended = quorate("proxy", servers, f"--listen={listen}:{port}")
    assert f"the proxy's own address {server}:{port}" in str(ended.stderr)


@pytest.mark.parametrize("option", ["--listen", "--listen-http", "--unix-socket"])
def test_address_in_use_names_its_option(option, tmp_path):
    node, free, port = free_ports(3)
    path = str(tmp_path / "s")
    others = f"--servers=127.0.0.1:{node}", f"--listen=127.0.0.1:{free}"
    with (
        socket.create_server(("127.0.0.1", port)),
        socket.create_server(path, family=socket.AF_UNIX),
    ):
        taken = path if option == "--unix-socket" else f"127.0.0.1:{port}"
        ended = quorate("proxy", *others, f"{option}={taken}")
    assert ended.returncode == 1
    assert re.search(f"Stop what uses it, or choose another with {option}(?!-)", str(ended.stderr))


def test_replaced_cluster_needs_a_restart_of_the_proxy(tmp_path):
    """The error advised restarting the application, which changes nothing."""
    node, peer, port = free_ports(3)
    serve = [sys.executable, "-m", "quorate", "serve", "--id=1"]
    serve += [f"--member=1=127.0.0.1:{peer},127.0.0.1:{node}"]

    def write():
        with Connection(("127.0.0.1", port)) as client:
            return client.call("INCR", "n")

    replies = []
    with running_proxy(f"--servers=127.0.0.1:{node}", f"--listen=127.0.0.1:{port}", "--timeout=0"):
        for name in ("rehearsal", "production"):
            options = f"--initialize={name}", f"--data-dir={tmp_path / name}"
            with subprocess.Popen([*serve, *options]) as process:
                try:
                    write()
                    replies.append(str(write()))
                finally:
                    process.kill()
    assert replies[0] == "2"
    assert re.search("NOTEXECUTED.* belongs to cluster .* restart the proxy, with", replies[1])


def test_readiness_check_with_a_wrong_login_names_the_options(start_cluster, tmp_path):
    (web,), password = free_ports(1), tmp_path / "password"
    password.write_text("wrong")
    options = f"--listen-http=127.0.0.1:{web}", "--user=nobody", f"--password-file={password}"
    with proxy_for(start_cluster(nodes=1), *options):
        eventually(lambda: "the proxy's --user" in get(web, "/readyz")[1], "it gives advice")


def test_statistics_name_the_commands_of_the_application(start_cluster):
    with proxy_for(start_cluster(nodes=1)) as (_, connect):
        client = connect()
        client.send(b"RPUSH q a\r\nMULTI\r\nINCR q\r\nEXEC\r\nBLPOP q 0\r\n")
        client.replies(5)
        text = client.call("INFO", "commandstats", "errorstats").decode()
    for name in ("rpush", "multi", "incr", "exec", "blpop"):
        assert f"cmdstat_{name}:calls=1," in text
    assert "errorstat_WRONGTYPE:count=1\r" in text


def test_sentinel_clients_get_the_given_name_and_address(start_cluster):
    cluster = start_cluster(nodes=1)
    options = "--sentinel-name=shop", "--sentinel-address=proxy.test:16379"
    with proxy_for(cluster, *options) as (_, connect):
        assert {b"shop", b"proxy.test", b"16379"} <= {*connect().call("SENTINEL", "MASTERS")[0]}
    for address in ("0.0.0.0:6379", cluster.servers[0]):
        ended = quorate("proxy", f"--servers={cluster.servers[0]}", f"--sentinel-address={address}")
        assert "at which clients reach this proxy" in str(ended.stderr)


def test_proxy_and_nodes_check_each_others_certificates(tmp_path):
    foreign = CertificateAuthority.create(tmp_path / "foreign").directory
    strict = {"nodes": 1, "secure": True, "serve_options": ["--tls-auth-clients"]}
    with SteadyCluster.create(tmp_path / "cluster", **strict) as cluster:
        cluster.start()
        asyncio.run(cluster.wait_until_serving())
        with proxy_for(cluster, f"--tls-dir={cluster.tls_dir}") as (_, connect):
            client, subscriber = connect(), connect()
            assert client.call("GET", "k").code == "NOAUTH"
            for each in (client, subscriber):
                assert each.call(*cluster.access.login) == b"OK"
            subscriber.call("SUBSCRIBE", "c")
            client.call("PUBLISH", "c", bytes(MIB))
            assert subscriber.reply() == [b"message", b"c", bytes(MIB)]
            assert client.call("BLPOP", "l", "0.01") is None
        for folder, problem in [(cluster.tls_dir, "asks for a certificate"), (foreign, "trust")]:
            with proxy_for(cluster, f"--ca={folder}/ca.crt") as (process, connect):
                error = connect().call("INCR", "n")
                assert error.code == "NOTEXECUTED"
                assert "the proxy's --tls-dir" in error.text
                assert any(problem in line for line in process.stderr)
        with proxy_for(cluster) as (process, connect):
            for command in [("INCR", "n"), ("PING",), ("SUBSCRIBE", "c"), cluster.access.login]:
                assert "start the proxy with --tls-dir" in connect().call(*command).text
            assert "--tls-dir" in process.stderr.readline()


@pytest.mark.fresh_processes
def test_replies_on_their_way_from_a_node_count_as_buffers(start_cluster):
    """The links of waiting clients got their replies side by side, and none of them counted."""
    cluster, value = start_cluster(nodes=1), bytes(2 * MIB)
    with proxy_for(cluster, "--max-buffer-bytes=8MiB") as (process, connect):
        writer, before = connect(), peak_bytes(process)
        for wait, write in [
            ("SUBSCRIBE c", "PUBLISH c"),
            ("XREAD BLOCK 0 STREAMS s 0", "XADD s * f"),
        ]:
            clients = [connect() for _ in range(30)]
            for client in clients:
                client.send(wait.encode() + b"\r\n")
                if wait.startswith("SUBSCRIBE"):
                    client.reply()
            writer.call(*write.split(), value)
            for client in clients:
                with contextlib.suppress(ConnectionResetError):
                    client.socket.recv(1)
            assert peak_bytes(process) - before < 48 * MIB
        assert writer.call("PING") == b"PONG"


@pytest.mark.fresh_processes
def test_reply_that_crosses_a_timeout_is_not_taken_as_read(start_cluster):
    """The proxy sees the node's reply first, and only then that its client has closed."""
    cluster = start_cluster(nodes=1)
    with proxy_for(cluster) as (process, connect), cluster.connect(1) as direct:
        client = connect()
        client.call("SET", "n", 0)
        with cluster.paused(1):
            client.send(b"INCR n\r\n")
            time.sleep(1.5 * TIMED_OUT_AFTER_US / 1e6)
            process.send_signal(signal.SIGSTOP)
        eventually(lambda: direct.call("GET", "n") == b"1", "the write is executed")
        client.socket.close()
        process.send_signal(signal.SIGCONT)
        connect().call("INCR", "n")
        assert direct.call("GET", "n") == b"1"
