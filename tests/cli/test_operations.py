"""`quorate put`, `get`, the other operations on data, and `status` on a real cluster."""

import asyncio
import contextlib
import json
import socketserver
import threading

import msgspec
import pytest
from tests.support.in_process import quorate
from tests.support.running import error_of

from quorate.admin.errors import CommandFailure
from quorate.cli.cluster.status import pid_of_leader
from quorate.client.clerk.blocking import Clerk
from quorate.runtime.net.local_ports import free_ports

pytestmark = [pytest.mark.processes, pytest.mark.lowest_versions]


def test_put_append_get_delete(servers):
    assert quorate("put", servers, "k", "a").stdout == b"OK\n"
    assert quorate("append", servers, "k", "bc").stdout == b"3\n"
    assert quorate("get", servers, "k").stdout == b"abc"
    assert quorate("delete", servers, "k").stdout == b"1\n"
    assert quorate("delete", servers, "k").stdout == b"0\n"


def test_a_missing_key_is_an_error(servers):
    missing = quorate("get", servers, "nowhere")
    assert (missing.returncode, missing.stdout) == (1, b"")
    assert missing.stderr == b"quorate: error: there is no key 'nowhere'\n"
    assert quorate("put", servers, "empty", "").returncode == 0
    assert quorate("get", servers, "empty").returncode == 0


def test_binary_values_from_stdin(servers):
    value = bytes(range(256)) * 100
    assert quorate("put", servers, "binary", "-", stdin=value).returncode == 0
    assert quorate("append", servers, "binary", "-", stdin=b"\0").returncode == 0
    assert quorate("get", servers, "binary").stdout == value + b"\0"


def test_a_value_with_a_leading_dash(servers):
    assert quorate("put", servers, "--", "dash", "-x").returncode == 0
    assert quorate("get", servers, "dash").stdout == b"-x"


def test_incr(servers):
    assert quorate("incr", servers, "count").stdout == b"1\n"
    assert quorate("incr", servers, "count", "10").stdout == b"11\n"
    assert quorate("incr", servers, "--", "count", "-5").stdout == b"6\n"


def test_ttl(servers):
    assert quorate("put", servers, "--ttl=1000", "short", "v").stdout == b"OK\n"
    assert 900 < float(quorate("ttl", servers, "short").stdout) <= 1000
    assert quorate("put", servers, "short", "v").returncode == 0
    assert quorate("ttl", servers, "short").stdout == b"never\n"
    missing = quorate("ttl", servers, "nowhere")
    assert (missing.returncode, missing.stdout) == (1, b"")
    assert error_of(missing) == "there is no key 'nowhere'"


def test_scan(servers):
    keys = ["s:1", "s:two\nlines", b"s:\xff", "other"]
    with Clerk(servers.removeprefix("--servers=")) as clerk:
        for key in keys:
            clerk.put(key, "v")
    assert quorate("scan", servers, "s:1").stdout == b"s:1\n"
    ended = quorate("scan", servers, "--null", "s:").stdout.split(b"\0")
    assert sorted(ended) == [b"", b"s:1", b"s:two\nlines", b"s:\xff"]
    assert {*ended, b"other"} <= set(quorate("scan", servers, "--null").stdout.split(b"\0"))
    assert quorate("scan", servers, "nothing").stdout == b""


@pytest.mark.parametrize(("options", "end"), [((), b"\n"), (("--null",), b"\0")])
def test_scan_prints_no_key_that_would_be_read_as_two(servers, options, end):
    """`quorate scan tmp: | xargs -n 1 quorate delete` deleted the key `accounts`."""
    prefix = f"tmp{end.hex()}:".encode()
    with Clerk(servers.removeprefix("--servers=")) as clerk:
        for name in (b"a", b"b" + end + b"accounts", b"c"):
            clerk.put(prefix + name, "v")
    ended = quorate("scan", servers, *options, prefix.decode())
    assert sorted(ended.stdout.split(end)) == [b"", prefix + b"a", prefix + b"c"]
    assert ended.returncode == 1
    assert "accounts" in error_of(ended)


def test_servers_from_the_environment(cluster):
    env = {"QUORATE_SERVERS": cluster.servers[0]}
    assert quorate("put", "k", "v", env=env).returncode == 0
    assert quorate("get", "k", env=env).stdout == b"v"


# ---------------------------------------------------------------------- failures


@pytest.fixture
def no_server():
    return f"--servers=127.0.0.1:{free_ports(1)[0]}"


def test_a_write_without_a_server(no_server):
    for arguments in (("put", "k", "v"), ("append", "k", "v"), ("delete", "k")):
        ended = quorate(arguments[0], no_server, "--timeout=0.05", *arguments[1:])
        assert ended.returncode == 3
        assert error_of(ended).startswith("not executed: ")


def test_a_read_without_a_server(no_server):
    ended = quorate("get", no_server, "--timeout=0.2", "k")
    assert ended.returncode == 5
    assert "the deadline has come" in error_of(ended)


def test_a_peer_address_is_recognized(cluster):
    peer = cluster.members[0].peer
    for timeout_s in (0.2, 2, 20):  # a busy machine may need longer to refuse it
        ended = quorate("get", f"--servers={peer}", f"--timeout={timeout_s}", "k")
        if "without an answer" in error_of(ended):
            break
    assert ended.returncode == 5
    assert f"{peer}: it ended the connection without an answer" in error_of(ended)
    assert error_of(ended).endswith("give the one for clients")


def test_a_refused_write_is_not_executed(servers):
    ended = quorate("put", servers, "k" * (64 * 1024 + 1), "v")
    assert ended.returncode == 3
    assert "exceeds maximum allowed size" in error_of(ended)


class SilentHandler(socketserver.StreamRequestHandler):
    """Opens sessions, and answers no operation."""

    def handle(self):
        with contextlib.suppress(OSError):
            while (line := self.rfile.readline()).startswith((b"*", b"$")):
                if line.startswith(b"*"):
                    continue
                argument = self.rfile.read(int(line[1:]) + 2)
                if argument == b"QUORATE.SESSION\r\n":
                    self.wfile.write(b":1\r\n")
                elif argument == b"QUORATE.IDENTITY\r\n":
                    self.wfile.write(b"*5\r\n$1\r\nc\r\n$0\r\n\r\n:0\r\n:1\r\n*0\r\n")
                elif argument in {b"QUORATE.LEADER\r\n", b"QUORATE.SERVERS\r\n"}:
                    self.wfile.write(b"$-1\r\n")


@pytest.fixture
def silent_server():
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), SilentHandler) as server:
        server.daemon_threads = True
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield f"--servers=127.0.0.1:{server.server_address[1]}"
        server.shutdown()
        thread.join()


def test_an_unanswered_write_is_unknown(silent_server):
    for timeout_s in (0.5, 5, 50):  # a busy machine may need longer to send it
        ended = quorate("append", silent_server, f"--timeout={timeout_s}", "k", "v")
        if ended.returncode != 3:
            break
    assert ended.returncode == 4
    assert error_of(ended).startswith(
        "the outcome is unknown, the write may have been executed once"
    )


@pytest.mark.parametrize(
    "arguments",
    [
        ("get", "--servers=a:nonsense", "k"),
        ("get", "--servers=", "k"),
        ("put", "--servers=127.0.0.1:1", "k"),
        ("get", "--servers=127.0.0.1:1", "--timeout=-1", "k"),
        ("put", "--servers=127.0.0.1:1", "--ttl=0", "k", "v"),
        ("put", "--servers=127.0.0.1:1", "--ttl=inf", "k", "v"),
        ("incr", "--servers=127.0.0.1:1", "k", "one"),
    ],
)
def test_usage_errors(arguments):
    ended = quorate(*arguments)
    assert ended.returncode == 2
    assert "--help" in error_of(ended)


# ---------------------------------------------------------------------- status


def test_status_as_json(cluster, servers):
    ended = quorate("status", servers, "--json")
    assert ended.returncode == 0
    nodes = json.loads(ended.stdout)
    fields = """
        id role term commit_index last_applied raft_state_bytes snapshot_index snapshot_bytes
        snapshot_age_ms snapshot_is_lost snapshot_has_failed snapshot_taking snapshot_receiving
        snapshot_restoring snapshots_sending client_address pid level latest_level build reachable
        tls_mode certificates archive findings snapshot_refusal is_embedded machine preference
        apply_lag_ms starved_percent throttled_percent overload_rejections
    """
    assert [set(node) for node in nodes] == [set(fields.split())] * 3
    assert [node["id"] for node in nodes] == [1, 2, 3]
    assert [node["client_address"] for node in nodes] == cluster.servers
    assert [node["pid"] for node in nodes] == [cluster.pid(m.id) for m in cluster.members]
    assert sorted(node["role"] for node in nodes) == ["follower", "follower", "leader"]
    for node in nodes:
        assert node["reachable"] is True
        assert node["term"] >= 1
        assert node["apply_lag_ms"] >= 0
        assert 0 < node["last_applied"] <= node["commit_index"]
        assert node["raft_state_bytes"] > 0
        assert node["snapshot_taking"] is None
        assert node["snapshots_sending"] == []


def test_status_lists_unreachable_nodes(cluster, no_server):
    ended = quorate("status", f"{no_server},{cluster.servers[0]}", "--json")
    assert ended.returncode == 0
    gone, alive = json.loads(ended.stdout)
    address = no_server.removeprefix("--servers=")
    assert gone == dict.fromkeys(alive) | {"client_address": address, "reachable": False}
    assert alive["reachable"] is True


def test_status_fails_if_no_node_answers(no_server):
    ended = quorate("status", no_server, "--json")
    assert ended.returncode == 1
    assert json.loads(ended.stdout)[0]["reachable"] is False


def test_status_keeps_its_timeout(silent_server):
    ended = quorate("status", silent_server, "--timeout=0.2")
    assert ended.returncode == 1
    assert b"unreachable" in ended.stdout


def test_status_finds_the_other_members(cluster):
    given = cluster.servers[1].replace("127.0.0.1", "localhost")
    table, _ = quorate("status", f"--servers={given}").stdout.decode().split("\n\n", 1)
    assert [row.split()[-2] for row in table.splitlines()[1:]] == cluster.servers


def test_status_gives_the_pid_of_the_leader(cluster):
    leader = asyncio.run(cluster.wait_until_serving())
    follower = next(server for server in cluster.servers if server != leader.client_address)
    ended = quorate("status", f"--servers={follower}", "--leader-pid")
    assert ended.stdout == b"%d\n" % cluster.pid(leader.id)


def test_a_pid_that_means_another_node_here_is_refused(cluster):
    """Process ids repeat among containers."""
    leader = asyncio.run(cluster.wait_until_serving())
    other = next(node for node in cluster.running if node != leader.id)
    elsewhere = msgspec.structs.replace(leader, pid=cluster.pid(other))
    with pytest.raises(CommandFailure, match="may be on another machine, in a container"):
        pid_of_leader({leader.client_address: elsewhere})


def test_status_as_a_table(cluster, servers):
    leader = asyncio.run(cluster.wait_until_serving())
    lines = quorate("status", servers).stdout.decode().splitlines()
    assert lines[0].split()[:3] == ["ID", "ROLE", "TERM"]
    assert [line.split()[:3] for line in lines if "leader" in line] == [
        [str(leader.id), "leader", str(leader.term)]
    ]
