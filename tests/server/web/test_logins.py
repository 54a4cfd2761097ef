"""The HTTP port of a node with TLS, client certificates, and users."""

import asyncio
import re

import pytest
from tests.server.web.site import Port
from tests.support.cluster import SteadyCluster
from tests.support.eventually import HANG_S, eventually

from quorate.client.connection.access import client_context
from quorate.client.connection.ask import ask

pytestmark = [pytest.mark.processes, pytest.mark.long]

CALLS = {
    "add": {"address": "127.0.0.1:7199"},
    "backup": {},
    "clients": {},
    "cluster": {},
    "create": {"key": b"app:1", "value": b""},
    "delete": {"key": b"app:1", "seen": b""},
    "edit": {"key": b"app:1", "seen": b"", "value": b""},
    "expire": {"key": b"app:1", "ttl_s": None},
    "feeds": {},
    "key": {"key": b"secret"},
    "keys": {},
    "locks": {},
    "metrics": {},
    "remove": {"node": 2},
    "slow": {},
    "snapshot": {},
    "transfer": {"node": 1},
}


def send(cluster, line):
    words = line.encode().split()
    return asyncio.run(ask(cluster.servers[0], *words, timeout_s=HANG_S, access=cluster.access))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory, options = tmp_path_factory.mktemp("secure"), ["--tls-auth-clients"]
    with SteadyCluster.create(directory, nodes=1, secure=True, serve_options=options) as cluster:
        cluster.add_http_ports()
        cluster.start()
        asyncio.run(cluster.wait_until_serving())
        assert (
            send(cluster, "ACL SETUSER app on >pass:wörd +@read -scan -quorate.feed ~app:*")
            == b"OK"
        )
        yield cluster


@pytest.fixture
def admin(cluster):
    login = f"default:{cluster.access.password.decode()}"
    return Port(cluster.http_addresses[1], login, cluster.access.tls)


def test_only_health_checks_do_without_tls_and_certificate(cluster, admin):
    for tls in (None, client_context(cluster.tls_dir / "ca.crt")):
        port = admin._replace(tls=tls)
        assert port._replace(login="").wait_for("/readyz", "ready").status == 200
        assert port.get("/").status == port.get("/metrics").status == 403
        assert port.call("login").status == 403
    assert admin.get("/metrics", Host="any.example").status == 200


def test_every_call_needs_a_login_and_a_permission(admin):
    stranger, app = admin._replace(login=""), admin._replace(login="app:pass:wörd")
    for name, arguments in CALLS.items():
        assert stranger.call(name, **arguments).status == 401, name
        assert app.call(name, **arguments).status == 403, name
    assert app.call("login").json()["user"] == "app"
    assert admin.call("login").json()["has_other_users"]
    assert app.call("key", key=b"app:missing").status == 404
    assert stranger.get("/metrics").headers["WWW-Authenticate"].startswith("Basic")
    assert stranger.get("/metrics", Authorization="Basic ä").status == 401


def test_backup_needs_more_than_snapshots(cluster, admin):
    send(cluster, "ACL SETUSER operator on >secret +@all -acl|setuser ~app:*")
    operator = admin._replace(login="operator:secret")
    assert operator.call("snapshot").status == 200
    assert operator.call("backup").status == 403
    assert admin.call("backup").status == 200
    log = cluster.log_path(1)
    line = re.compile(r"user default at 127\.0\.0\.1:\d+ is downloading a backup")
    eventually(lambda: line.search(log.read_text()), "the backup is logged")


def test_wrong_password_is_in_the_acl_log(cluster, admin):
    assert admin._replace(login="guesser:wrong").call("login").status == 401
    (entry,) = send(cluster, "ACL LOG 1")
    assert b"guesser" in entry
    assert f"laddr={admin.address}".encode() in entry[entry.index(b"client-info") + 1]
