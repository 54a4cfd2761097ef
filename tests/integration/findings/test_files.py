"""Findings about files and secrets on real nodes, each from its beginning to its end."""

import shutil

import pytest
from tests.integration.findings.observer import Observer
from tests.integration.security.test_tls import found
from tests.support.eventually import eventually

from quorate.client.connection.access import Access, client_context
from quorate.runtime.net.local_ports import LOOPBACK
from quorate.runtime.tls.certificate_authority import CertificateAuthority

pytestmark = [pytest.mark.processes, pytest.mark.long]


def start_alone(machines, *options, access=None):
    node = machines.new(1)
    node.access = access or node.access
    node.start("--initialize=c", f"--member=1={node.peer},{node.client}", *options)
    eventually(lambda: (status := node.status()) and status.leader, "it leads")
    return node


def problem_of(node, text):
    def matches():
        return any(text in problem.text for problem in node.status().file_problems)

    eventually(matches, f"the node reports: {text}")


def test_bad_renewal_and_expiry(machines, tmp_path):
    authority = CertificateAuthority.create(tmp_path / "tls")
    (node,) = found(machines, authority, 1)
    observer = Observer(node.client, lambda: node.log, (f"--ca={authority.ca}",))
    shutil.copy(authority.issue("other").key, authority.directory / "node-1.key")
    assert "node-1.key is not the key" in observer.sees("tls-files-unusable")
    authority.issue_node("c", 1, [LOOPBACK], days=20)
    observer.sees_end("tls-files-unusable")
    assert "node-1.crt of node 1 is valid until" in observer.sees("certificate-expiring")
    authority.renew("node-1")
    observer.sees_end("certificate-expiring")
    authority.renew("node-1", days=5 / 86_400)
    eventually(lambda: "finding certificate-expired: " in node.log, "the log reports its end")
    authority.renew("node-1")  # no client could connect before
    observer.sees_end("certificate-expired")


def test_authority_that_another_node_does_not_know(machines, tmp_path):
    """The open links went on, and the next restart of either node would have cut it off."""
    old, new = (
        CertificateAuthority.create(tmp_path / "old"),
        CertificateAuthority.create(tmp_path / "new"),
    )
    nodes = [machines.new(1), machines.new(2)]
    members = [f"--member={m.node}={m.peer},{m.client}" for m in nodes]
    both = tmp_path / "both.crt"
    both.write_text(old.ca.read_text() + new.ca.read_text())
    for node in nodes:
        old.issue_node("c", node.node, [LOOPBACK])
        shutil.copytree(old.directory, tmp_path / f"tls-{node.node}")
        node.access = Access(tls=client_context(both))
        node.start("--initialize=c", *members, f"--tls-dir={tmp_path}/tls-{node.node}")
    eventually(lambda: all((s := m.status()) and s.leader for m in nodes), "all know a leader")
    observer = Observer(nodes[0].client, lambda: nodes[0].log, (f"--ca={both}",))
    issued = new.issue_node("c", 1, [LOOPBACK])
    for source, name in ((both, "ca.crt"), (issued.cert, "node-1.crt"), (issued.key, "node-1.key")):
        shutil.copy(source, tmp_path / "tls-1" / name)
    assert "does not trust the certificate of this node" in observer.sees("peer-distrusted")
    shutil.copy(new.ca, tmp_path / "tls-1" / "ca.crt")
    problem_of(nodes[0], "its certificate is not trusted")
    for node in nodes:
        shutil.copy(both, tmp_path / f"tls-{node.node}" / "ca.crt")
    observer.sees_end("peer-distrusted")
    assert all(link.is_up for node in nodes for link in node.status().links)


def test_configuration_and_password(machines, tmp_path):
    config, password = tmp_path / "quorate.toml", tmp_path / "password"
    good = f'admin_password_file = "{password}"\n'
    config.write_text(good)
    password.write_text("first-secret\n")
    node = start_alone(machines, f"--config={config}", access=Access(password=b"first-secret"))
    login = tmp_path / "login"
    shutil.copy(password, login)
    observer = Observer(node.client, lambda: node.log, (f"--password-file={login}",))
    config.write_text("heartbeat = ")
    assert "is not TOML" in observer.sees("options-unusable")
    for text, problem in (
        ("heartbeat_ms = 0", "--heartbeat-ms"),
        ('tls_dir = "/nowhere"\nlog_format = "json"', "cannot read /nowhere/node-1.crt"),
        (f'{good}listen_http = "{node.client}"', "both have port"),
        ('admin_password_file = "/nowhere"', "cannot read the password file"),
    ):
        config.write_text(text)
        problem_of(node, problem)
    config.unlink()
    problem_of(node, "cannot read the configuration file")
    config.write_text(good)
    observer.sees_end("options-unusable")

    observer.run("shell", text="ACL SETUSER default resetpass >second-secret\n")
    login.write_text("second-secret")
    assert "-secret" not in observer.sees("admin-password-outdated") + node.log
    shutil.copy(login, password)
    observer.sees_end("admin-password-outdated")
    assert '{"' not in node.log


def test_config_set_overrides_the_option(machines):
    node = start_alone(machines, "--maxmemory=50mb")
    Observer(node.client, lambda: node.log, ()).run("shell", text="CONFIG SET maxmemory 60mb\n")
    eventually(lambda: "the option maxmemory has no effect" in node.log, "the node logs that")


def test_files_that_are_taken_from_under_the_node(machines, tmp_path):
    node = start_alone(machines, "--max-raft-state=64KiB")
    observer = Observer(node.client, lambda: node.log)
    observer.run("shell", text="ACL SETUSER reader on\n" + f"SET k {'x' * 50_000}\n" * 100)
    observer.run("snapshot")
    assert "data-files-missing" not in node.log
    (node.data_dir / "users").unlink()
    eventually((node.data_dir / "users").exists, "the node writes the users again")
    segment, away = max(node.data_dir.glob("*.wal")), tmp_path / "away"
    segment.rename(away)
    assert segment.name in observer.sees("data-files-missing")
    shutil.copy(away, segment)
    problem_of(node, "was replaced by a copy")
    away.replace(segment)
    for path in (node.data_dir / "identity.json", *node.data_dir.glob("*.snapshot"), node.data_dir):
        path.rename(away)
        problem_of(node, str(path))
        away.rename(path)
    observer.sees_end("data-files-missing")


@pytest.mark.soak
def test_node_is_healed_after_the_password_has_changed(machines, tmp_path):
    """It asked for the members with the password of its start, and so refused its leader."""
    authority, password = CertificateAuthority.create(tmp_path / "tls"), tmp_path / "password"
    password.write_text("first-secret")
    nodes = [machines.new(node) for node in (1, 2, 3)]
    members = [f"--member={m.node}={m.peer},{m.client}" for m in nodes]
    options = (f"--tls-dir={authority.directory}", f"--admin-password-file={password}")
    sick, archive = nodes[0], tmp_path / "archive"
    for node in nodes:
        authority.issue(f"node-{node.node}", hosts=[LOOPBACK])  # only the members' list proves it
        node.start("--initialize=c", *members, *options, f"--archive={archive}/{node.node}")
    login = (f"--ca={authority.ca}", f"--password-file={password}")
    observer = Observer(sick.client, lambda: sick.log, login)
    eventually(lambda: list(archive.glob("1/c/log/*/*/*")), "it archives")
    sick.stop()
    sick.start(*options, f"--archive={archive}/1")  # without the members, as a node that has joined
    eventually(lambda: observer.run("put", "k", "v").returncode == 0, "it serves")
    observer.run("shell", text="ACL SETUSER default resetpass >second-secret\n")
    eventually(lambda: "finding admin-password-outdated: " in sick.log, "the node reports it")
    password.write_text("second-secret")
    observer.sees_end("admin-password-outdated")
    (archive / "1").rename(tmp_path / "share")
    observer.sees("archive-begun-anew")
    healed = observer.run("member", "heal", "1", "--force", "--timeout=30")
    assert healed.returncode == 0, healed.stderr
    observer.sees("archive-begun-anew")
