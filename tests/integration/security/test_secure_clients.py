"""Clerks, commands and unmodified Redis clients with a cluster that needs TLS and a password."""

import asyncio
import contextlib
import json
import os
import shlex
import shutil
import subprocess

import pytest
import redis
from benchmarks.harness.jobs.programs import NODE_MODULES
from tests.support.cluster import SteadyCluster
from tests.support.eventually import HANG_S, eventually
from tests.support.running import QUORATE, error_of, quorate

from quorate import AsyncClerk, Clerk, NoPermissionError, Redis, TlsError
from quorate.asyncio import Redis as AsyncRedis
from quorate.cli.shell.session import NoServerError, ShellSession
from quorate.client.connection.access import Access
from quorate.runtime.net.local_ports import LOOPBACK, free_ports
from quorate.runtime.tls.certificate_authority import CertificateAuthority

pytestmark = [pytest.mark.processes, pytest.mark.long]


@contextlib.contextmanager
def serving(directory, **options):
    with SteadyCluster.create(directory, **options) as cluster:
        cluster.start()
        asyncio.run(cluster.wait_until_serving())
        yield cluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory = tmp_path_factory.mktemp("secure")
    with serving(directory, secure=True) as cluster:
        set_user(cluster, "app on >secret +get +set ~app:*")
        yield cluster


@pytest.fixture
def ca(cluster):
    return cluster.tls_dir / "ca.crt"


def set_user(cluster, rules):
    with contextlib.closing(ShellSession(cluster.servers, cluster.access)) as session:
        assert session.execute(f"ACL SETUSER {rules}".encode().split()).text == "OK"


def both_clerks_raise(error, text, servers, **options):
    async def put():
        async with AsyncClerk(servers, **options) as clerk:
            await clerk.put("k", "v")

    with pytest.raises(error, match=text):
        asyncio.run(put())
    with Clerk(servers, **options) as clerk, pytest.raises(error, match=text):
        clerk.get("k")


# --------------------------------------------------------------------- Clerks


def test_user_with_only_get_and_set(cluster, ca):
    with Clerk(f"rediss://app:secret@{cluster.servers[0]}", ca=ca) as clerk:
        for forbidden in (
            lambda: clerk.get("other"),
            lambda: clerk.put("other", "v"),
            lambda: clerk.delete("app:k"),
            lambda: clerk.transaction(lambda t: t.put("other", "v")),
        ):
            with pytest.raises(NoPermissionError):
                forbidden()
        clerk.put("app:k", "v")
        clerk.transaction(lambda t: t.put("app:k", t.get("app:k") * 2))
        assert clerk.get("app:k") == b"vv"


async def test_large_values(cluster):
    value = os.urandom(2_000_000)
    options = {"password": cluster.access.password, "tls": cluster.access.tls}
    with Clerk(cluster.servers, **options) as blocking:
        async with AsyncClerk(cluster.servers, **options) as clerk:
            blocking.put("one", value)
            await clerk.put("two", await clerk.get("one"))
            assert blocking.get("two") == value


def test_one_bad_certificate_fails_no_call(cluster, ca):
    misnamed = cluster.servers[0].replace(LOOPBACK, "localhost")
    both_clerks_raise(TlsError, "not valid for 'localhost'", misnamed, ca=ca)
    with Clerk([misnamed, cluster.servers[1]], ca=ca, username="app", password="secret") as clerk:
        clerk.put("app:k", "v")


def test_node_without_tls_and_password(tmp_path):
    with serving(tmp_path, nodes=1) as plain:
        both_clerks_raise(TlsError, "does not speak TLS", plain.servers, tls=True)
        for command in ("status", "shell"):
            assert "leave out" in error_of(quorate(command, "--tls", "--servers", *plain.servers))
        with Clerk(plain.servers, password="not needed yet") as clerk:
            clerk.put("k", "v")


def both_redis_clients_fail(server, **options):
    """Without a limit on retries, only a refusal ends the call."""

    async def ping():
        client = AsyncRedis(host=server, retry_timeout=None, **options)
        async with contextlib.aclosing(client):
            await client.ping()

    with pytest.raises(redis.ConnectionError, match="ALERT"):
        Redis(host=server, retry_timeout=None, **options).ping()
    with pytest.raises(redis.ConnectionError, match="ALERT"):
        asyncio.run(ping())


@pytest.mark.parametrize("is_url", [False, True])
async def test_redis_clients_check_the_host_name(cluster, ca, is_url):
    """redis-py 5 does not do that by default."""
    # Each case uses its own address, because the process remembers the members that it has found.
    misnamed = cluster.servers[2 if is_url else 1].replace(LOOPBACK, "localhost")

    def new(kind, **options):
        options |= {"ssl_ca_certs": str(ca), "password": cluster.access.password}
        if is_url:
            return kind.from_url(f"rediss://{misnamed}", **options)
        return kind(host=misnamed, ssl=True, **options)

    with new(Redis) as client, pytest.raises(redis.ConnectionError, match="Hostname mismatch"):
        client.ping()
    async with contextlib.aclosing(new(AsyncRedis)) as client:
        with pytest.raises(redis.ConnectionError, match="Hostname mismatch"):
            await client.ping()
    for unchecked in ({"ssl_check_hostname": False}, {"ssl_cert_reqs": "none"}):
        with new(Redis, **unchecked) as client:
            assert client.ping()


def test_node_that_asks_for_certificates(tmp_path):
    with serving(tmp_path, nodes=1, secure=True, serve_options=["--tls-auth-clients"]) as strict:
        ca = strict.tls_dir / "ca.crt"
        both_clerks_raise(TlsError, "asks for a certificate", strict.servers, ca=ca)
        cert, key, _ = CertificateAuthority.create(tmp_path / "other").issue("client")
        both_clerks_raise(TlsError, "does not trust", strict.servers, ca=ca, cert=cert, key=key)
        for files in ({}, {"ssl_certfile": str(cert), "ssl_keyfile": str(key)}):
            both_redis_clients_fail(strict.servers[0], ssl=True, ssl_ca_certs=str(ca), **files)
        assert run(strict, "put k v").stdout == b"OK\n"


# --------------------------------------------------------------------- commands


def run(cluster, line, **changes):
    variables = {
        "SERVERS": ",".join(cluster.servers),
        "TLS_DIR": str(cluster.tls_dir),
        "PASSWORD": cluster.access.password.decode(),
    }
    environment = {f"QUORATE_{name}": value for name, value in (variables | changes).items()}
    return quorate(*line.split(), env=environment, stdin=b"ACL WHOAMI\n")


@pytest.mark.parametrize(
    ("line", "output"),
    [
        ("put k v", b"OK"),
        ("status", b"(in 364 d)"),
        ("explain", b"leads term"),
        ("member transfer", b"leads term"),
        ("snapshot", b"snapshot up to"),
        ("shell", b"default"),
    ],
)
def test_command(cluster, line, output):
    ended = run(cluster, line)
    assert (ended.returncode, ended.stderr) == (0, b"")
    assert output in ended.stdout
    assert "(give --tls-dir, --ca or --tls)" in error_of(run(cluster, line, TLS_DIR=""))
    advice = "(give --tls-dir or --ca; if the node has --tls-public-cert, give --tls instead)"
    assert advice in error_of(run(cluster, f"{line} --tls", TLS_DIR=""))


@pytest.mark.parametrize(
    ("line", "password", "status", "advice"),
    [
        ("status", "", 1, "give --password-file"),
        ("get k", "wrong", 3, "check --user"),
        ("member list --user app", "secret", 1, "give another --user"),
        ("status --password-file missing", "", 2, "cannot read the password file missing"),
        ("status --servers redis://:secret@{}", "", 2, "on the command line"),
    ],
)
def test_wrong_login(cluster, line, password, status, advice):
    ended = run(cluster, line.format(cluster.servers[0]), PASSWORD=password)
    assert ended.returncode == status
    assert advice in error_of(ended)
    assert b"secret" not in ended.stderr


def test_a_node_without_a_majority_answers_its_administrator(tmp_path):
    with serving(tmp_path, secure=True) as cluster:
        CertificateAuthority(cluster.tls_dir).renew("node-1", days=29)
        cluster.kill(*cluster.running)
        cluster.start_node(1)
        eventually(lambda: any(asyncio.run(cluster.statuses())), "the node answers")
        assert b"(in 28 d)" in run(cluster, "status").stdout
        explained = run(cluster, "explain").stdout
        assert b"no leader" in explained
        assert b"node-1.crt of node 1 is valid until" in explained
        assert b"without a leader" in run(cluster, "status", PASSWORD="wrong").stderr


def test_new_node_knows_only_the_default_user(cluster, tmp_path):
    """The command waited for a minute, and advised to start the node that was running."""
    set_user(cluster, "operator on >secret +@quorate")
    folder = cluster.tls_dir
    CertificateAuthority(folder).issue_node(cluster.cluster_id, 4, [LOOPBACK])
    client, peer = (f"{LOOPBACK}:{port}" for port in free_ports(2))
    serve = f"serve --id 4 --join {cluster.servers[0]} --client {client} --peer {peer}".split()
    serve += ["--data-dir", tmp_path, "--tls-dir", folder, "--stop-with-stdin"]
    serve += ["--admin-password-file", folder / "admin-password"]
    with subprocess.Popen([*QUORATE, *serve], stdin=subprocess.PIPE):
        ended = run(cluster, f"member add {client} --user operator", PASSWORD="secret")
    assert b"knows only the user `default`" in ended.stderr


@pytest.mark.parametrize("login", [b"auth typist", b"HELLO 3 AUTH typist"])
def test_shell_repeats_its_last_login(cluster, login):
    set_user(cluster, "typist reset on >first +@all")
    whoami = [b"ACL", b"WHOAMI"]
    with contextlib.closing(
        ShellSession(cluster.servers[:1], Access(tls=cluster.access.tls))
    ) as shell:
        assert shell.execute(whoami).code == "NOAUTH"
        shell.execute([*login.split(), b"first"])
        shell.connect().close()
        assert shell.execute(whoami) == b"typist"
        set_user(cluster, "typist resetpass >second")
        shell.connect().close()
        with pytest.raises(NoServerError, match="WRONGPASS"):
            shell.execute(whoami)
        shell.execute([*login.split(), b"second"])
        assert shell.execute(whoami) == b"typist"


def test_commands_that_cert_prints_start_a_cluster(tmp_path):
    addresses = iter(f"{LOOPBACK}:{port}" for port in free_ports(6))
    members = [f"--member={node}={next(addresses)},{next(addresses)}" for node in (1, 2, 3)]
    with contextlib.chdir(tmp_path), contextlib.ExitStack() as nodes:
        made = quorate("cert", "cluster", "--initialize", "my cluster", "--days=10", *members)
        lines = made.stdout.decode().replace("\\\n", "").splitlines()
        *starts, status = [shlex.split(line)[1:] for line in lines if line.startswith("  quorate")]
        for start in starts:
            command = [*QUORATE, *start, "--stop-with-stdin"]
            nodes.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE))
        options = status[1:]
        assert quorate("put", "k", "v", "--timeout", HANG_S, *options).stdout == b"OK\n"
        assert b"[certificate-expiring]" in quorate("explain", *options).stdout
        quorate("cert", "renew")
        eventually(lambda: quorate(*status).stdout.count(b"(in 364 d)") == 3, "all are renewed")


# --------------------------------------------------------------------- Redis clients


def output_of(*command, **variables):
    environment = os.environ | variables
    return subprocess.check_output(command, env=environment, text=True, timeout=HANG_S)


@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py(cluster, ca, protocol):
    for server in cluster.servers:
        url = f"rediss://app:secret@{server}"
        with redis.from_url(url, ssl_ca_certs=str(ca), protocol=protocol) as client:
            client.set("app:py", server)
            assert client.get("app:py") == server.encode()
            with pytest.raises(redis.exceptions.NoPermissionError):
                client.get("other")


@pytest.mark.skipif(shutil.which("redis-cli") is None, reason="needs redis-cli (redis-tools)")
def test_redis_cli(cluster, ca):
    command = ["redis-cli", "--tls", "--cacert", ca, "-p", cluster.servers[0].split(":")[1]]
    password = cluster.access.password.decode()
    assert output_of(*command, "GET", "app:cli").startswith("NOAUTH")
    assert output_of(*command, "SET", "app:cli", "v", REDISCLI_AUTH=password) == "OK\n"
    assert output_of(*command, "-3", "--user", "app", "--pass", "secret", "GET", "app:cli") == "v\n"


IOREDIS = """
const Redis = require("ioredis");
const tls = {ca: require("fs").readFileSync(process.env.CA)};
const admin = new Redis(`rediss://${process.env.SERVER}`, {tls, password: process.env.PASSWORD});
const app = new Redis(`rediss://app:secret@${process.env.SERVER}`, {tls});
(async () => {
    console.log(JSON.stringify([
        await admin.multi().set("app:js", "v").exec(),
        await app.get("app:js"),
        await app.get("other").catch((error) => error.message.split(" ")[0]),
    ]));
    admin.disconnect();
    app.disconnect();
})();
"""


@pytest.mark.skipif(
    not (NODE_MODULES / "ioredis").exists(), reason="needs `make install-test-programs`"
)
def test_ioredis(cluster, ca):
    password = cluster.access.password.decode()
    variables = {"CA": str(ca), "SERVER": cluster.servers[0], "PASSWORD": password}
    output = output_of("node", "-e", IOREDIS, NODE_PATH=str(NODE_MODULES), **variables)
    assert json.loads(output) == [[[None, "OK"]], "v", "NOPERM"]
