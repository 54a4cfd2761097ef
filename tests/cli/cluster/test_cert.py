"""`quorate cert`, judged by OpenSSL with the strict rules of Python."""

import contextlib
import os
import shlex
import shutil
import ssl
import subprocess
from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner

from quorate.admin.errors import CommandFailure
from quorate.cli.cluster.cert import cert
from quorate.cli.serve.options import ServeOptions, server_config
from quorate.cli.serve.serve import serve
from quorate.client.connection.access import client_context, read_password
from quorate.runtime.tls.contexts import load_contexts
from quorate.runtime.tls.failures import tls_problem
from quorate.runtime.tls_settings import TlsSettings
from quorate.server.ports.node_tls import NodeTls

pytestmark = pytest.mark.lowest_versions

CLUSTER = "cluster --initialize a/ü --member 1=10.0.0.1:1,Db1.test:2 --member 2=[::1]:1,[::1]:2"


def run(line):
    ended = CliRunner().invoke(cert, line.split(), catch_exceptions=False)
    assert ended.exit_code == 0, ended.output
    return ended.output


@pytest.fixture(autouse=True)
def _made(tmp_path):
    with contextlib.chdir(tmp_path):
        run(CLUSTER)
        yield


def handshake(server, host, *, client="tls/client", crl=None):
    """Returns the certificates of the server and of the client, as the other side sees them."""
    serving = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile="tls/ca.crt")
    serving.verify_mode = ssl.CERT_REQUIRED
    serving.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    serving.load_cert_chain(f"{server}.crt", f"{server}.key")
    asking = client_context("tls/ca.crt", f"{client}.crt", f"{client}.key", crl)
    for context in (serving, asking):
        context.verify_flags |= ssl.VERIFY_X509_STRICT
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = [asking.wrap_bio(down, up, False, host), serving.wrap_bio(up, down, True)]
    for end in ends * 3:
        with contextlib.suppress(ssl.SSLWantReadError):
            end.do_handshake()
    return [end.getpeercert() for end in ends]


def files():
    return {path.name: path.read_bytes() for path in Path("tls").iterdir() if path.is_file()}


def test_node_has_its_uri_and_hosts():
    node, _ = handshake("tls/node-1", "db1.test", client="tls/node-2")
    assert dict(node["subjectAltName"]) == {
        "URI": "quorate://a%2F%C3%BC/1",
        "IP Address": "10.0.0.1",
        "DNS": "db1.test",
    }
    handshake("tls/node-2", "localhost")
    with pytest.raises(ssl.SSLError) as raised:
        handshake("tls/node-1", "localhost")
    assert "connect to a name or address that" in tls_problem(raised.value)


def test_client_proves_no_node():
    run("client db1.test")
    _, client = handshake("tls/node-1", "db1.test", client="tls/db1.test")
    assert "subjectAltName" not in client
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake("tls/db1.test", "db1.test")


def test_secrets_are_private():
    for name in files():
        assert Path("tls", name).stat().st_mode & 0o777 == (0o644 if ".crt" in name else 0o600)
    assert read_password(Path("tls/admin-password")).decode() not in run(CLUSTER)


@pytest.mark.long
@pytest.mark.parametrize("line", [CLUSTER, "renew --days 500"])
def test_authority_keys_and_password_stay(line):
    before = files()
    run(line)
    changed = {name for name, _ in files().items() - before.items()}
    assert changed == {"node-1.crt", "node-2.crt", "client.crt"}
    handshake("tls/node-1", "10.0.0.1")


def test_members_from_configuration_file():
    Path("node.toml").write_text('id = 7\nmembers = "7=db7.test:1,db7.test:2"')
    assert "--config node.toml" in run("cluster --cluster c --config node.toml --host all.test")
    handshake("tls/node-7", "all.test")


@pytest.mark.long
@pytest.mark.parametrize(
    ("content", "members"),
    [
        (None, "--member 1=db1.test:1,db1.test:2"),
        ('members = "1=db1.test:1,db1.test:2"', ""),
        ('data_dir = "mine"', "--member 1=db1.test:1,db1.test:2"),
    ],
)
def test_printed_command_is_complete(content, members):
    Path("node.toml").write_text(content or "")
    printed = run(f"cluster --cluster c {members} {'--config node.toml' if content else ''}")
    command = printed.replace("\\\n", "").partition("quorate serve")[2].splitlines()[0]
    given = serve.make_context("serve", shlex.split(command)).params
    config = server_config(msgspec.convert(given, ServeOptions))
    assert config.data_dir == ("mine" if "mine" in (content or "") else "data-1")
    NodeTls(config.tls, config.node, config.peer_address).set_cluster(config.initialize)


def test_without_steps_all_files_are_made():
    assert "quorate " not in run(f"{CLUSTER} --steps none --tls-dir new")
    assert {path.name for path in Path("new").iterdir()} > files().keys()


def test_revocation_covers_earlier_certificates_and_no_later_one():
    shutil.copytree("tls", "old")
    for line in ("renew", "revoke node-1", "revoke node-2", "node 1 db1.test --cluster c"):
        run(line)
    with pytest.raises(ssl.SSLError, match="revoked"):
        handshake("old/node-1", "db1.test", crl="tls/ca.crl")
    handshake("tls/node-1", "db1.test", crl="tls/ca.crl")
    assert files()["node-1.key"] != Path("old/node-1.key").read_bytes()


@pytest.mark.long
@pytest.mark.parametrize(
    ("line", "problem"),
    [
        ("authority", "never overwritten"),
        ("client ca", "never overwritten"),
        ("renew ca", "never overwritten"),
        ("revoke ca", "has made no ca.crt"),
        ("client node-1", "are for nodes"),
        ("client ../other", "bad name"),
        ("client --tls-dir missing", "there is no missing/ca.key"),
        ("renew node-9", "cannot read tls/node-9.crt"),
        ("node 3 0.0.0.0 --cluster c", "all addresses"),
        ("node 3 a..b --cluster c", "bad host"),
        ("cluster --cluster c --member 1=a:1", "bad member"),
        (f"{CLUSTER} --steps systemd", "members from --config"),
    ],
)
def test_mistake_changes_nothing(line, problem):
    before = files()
    with pytest.raises(CommandFailure, match=problem):
        run(line)
    assert files() == before


@pytest.mark.long
@pytest.mark.parametrize("line", ["node 3 host --cluster c", "renew", "client", CLUSTER])
def test_a_nodes_directory_leads_to_the_existing_authority(line, monkeypatch):
    """The error advised a new authority, whose certificates no node would have trusted."""
    Path("tls/ca.key").unlink()
    monkeypatch.setenv("QUORATE_TLS_DIR", "tls")
    with pytest.raises(CommandFailure, match=r"QUORATE_TLS_DIR.*machine that has ca\.key") as error:
        run(line)
    assert "cert authority" not in str(error.value)


@pytest.mark.parametrize("host", ["10.0.0.9", "new.test"])
def test_node_at_a_new_address_is_told_to_get_a_new_certificate(host):
    with pytest.raises(ssl.SSLError) as error:
        handshake("tls/node-1", host)
    assert "quorate cert node" in tls_problem(error.value)


@pytest.mark.long
@pytest.mark.parametrize(
    ("names", "problem"),
    [
        (["missing"], "cannot read tls/missing: No such file"),
        (["ca.key"], "holds no certificate"),
        (["ca.crt", "client.crt"], "its private key"),
        (["ca.crt", "client.crt", "node-1.key"], "is not the key of"),
    ],
)
def test_client_names_the_wrong_file(names, problem):
    with pytest.raises(ValueError, match=problem):
        client_context(*(f"tls/{name}" for name in names))


@pytest.mark.parametrize("line", ["renew", CLUSTER])
def test_revoked_key_that_is_copied_back_gets_no_certificate(line):
    shutil.copytree("tls", "old")
    run("revoke node-1")
    shutil.copytree("old", "tls", dirs_exist_ok=True)
    with pytest.raises(CommandFailure, match="the key of node-1 was revoked"):
        run(line)


@pytest.mark.long
@pytest.mark.parametrize("order", [("tls", "new"), ("new", "tls")])
def test_revocation_during_a_change_of_the_authority(order):
    """Only the first list of the file was kept."""
    shutil.copytree("tls", "old")
    for line in ("revoke node-1", f"{CLUSTER} --tls-dir new", "revoke client --tls-dir new"):
        run(line)
    for name in ("ca.crt", "ca.crl"):
        Path("tls", name).write_text("".join(Path(folder, name).read_text() for folder in order))
    run("revoke node-2")
    handshake("new/node-1", "db1.test", crl="tls/ca.crl")
    with pytest.raises(ssl.SSLError, match="revoked"):
        handshake("old/node-1", "db1.test", crl="tls/ca.crl")


needs_openssl = pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl")


def make_with_openssl(name, signer, names="DNS:db"):
    line = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN="
    line += f"{name} -keyout tls/{name}.key -out tls/{name}.crt -addext subjectAltName={names}"
    line += " -addext keyUsage=keyCertSign,digitalSignature"
    if signer:
        line += f" -CA tls/{signer}.crt -CAkey tls/{signer}.key"
    subprocess.run(line.encode("latin-1").split(), check=True, capture_output=True)


@needs_openssl
def test_client_trusts_an_intermediate_authority_as_nodes_do():
    for name, signer in (("root", None), ("ca", "root"), ("node-1", "ca")):
        make_with_openssl(name, signer)
    assert all(handshake("tls/node-1", "db", client="tls/node-1"))


@needs_openssl
def test_certificate_with_an_unreadable_name_proves_nothing():
    """Reading it raised an error that ends a node."""
    make_with_openssl("node-1", "ca", "DNS:db,email:jürgen@db")
    own = TlsSettings(directory="tls").find_files(1)
    assert load_contexts(own, authenticates_clients=False).own.names == ()


def test_the_names_of_new_files_are_durable(monkeypatch):
    durable, fsync = set(), os.fsync

    def record(descriptor):
        fsync(descriptor)
        if (path := Path(f"/proc/self/fd/{descriptor}").resolve()).is_dir():
            durable.update(path.iterdir())

    monkeypatch.setattr(os, "fsync", record)
    run(f"{CLUSTER} --tls-dir new/tls")
    assert {*Path("new").resolve().glob("**/*"), Path("new").resolve()} <= durable
