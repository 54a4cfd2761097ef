"""What the installer does on a machine: a directory with the real program, but without systemd."""

import os
import re
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from tests.deploy.deployments import DEPLOY
from tests.support.running import quorate

from quorate.raft.configuration import Member, NodeId
from quorate.runtime.files.disk import DirectoryDisk
from quorate.runtime.net.local_ports import free_ports
from quorate.storage.store import Store

pytestmark = [pytest.mark.processes, pytest.mark.long]

STAND_INS = {
    "id": "echo 0",
    "sync": "",
    "systemd-escape": "echo var-lib-quorate.mount",
    "systemctl": f"""echo "$*" >>"$MACHINE/systemctl.log"
case $* in
show*) echo {os.getpid()} ;;
enable*.service | enable*@* | enable*proxy)
    ln -sf unit "$MACHINE/etc/systemd/system/multi-user.target.wants/$4.service" ;;
esac""",
    # Only root may give files away.
    "install": f'{shutil.which("install")} $(echo "$@" | sed "s/-[og] quorate//g")',
}


class Machine:
    """A checkout whose installer and units use paths below `root`."""

    def __init__(self, root):
        self.root, self.checkout = root, root / "checkout/deploy/systemd"
        self.state, self.link = root / "var/lib/quorate", root / "usr/local/bin/quorate"
        client, peer, proxy, http = free_ports(4)
        self.proxy_port = proxy
        self.socket_unit = root / "etc/systemd/system/quorate-proxy.socket"
        self.member = Member(NodeId(1), f"127.0.0.1:{peer}", f"127.0.0.1:{client}")
        self.servers = self.member.client_address
        for path in (DEPLOY / "systemd").glob("*"):
            if path.is_file():
                text = re.sub(
                    r"(?<!\w)/(etc|var/lib|usr/local|run)/", rf"{root}/\1/", path.read_text()
                )
                text = text.replace(
                    "127.0.0.1:9379", f"127.0.0.1:{http} --listen 127.0.0.1:{proxy}"
                )
                self.write(self.checkout / path.name, text)
        for name, script in STAND_INS.items():
            self.write(root / "bin" / name, f"#!/bin/sh\n{script}\n")
        self.write(root / "checkout/dist/wheels/quorate-0-py3-none-any.whl", "")
        for name in (
            "etc/systemd/system/multi-user.target.wants",
            "var/lib",
            "usr/local/bin",
            "ssd",
        ):
            (root / name).mkdir(parents=True)
        self.link.symlink_to(Path(sys.executable).with_name("quorate"))
        self.configure()
        self.create_certificates()

    def write(self, path, text):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def configure(self, line=""):
        member = f"1={self.member.peer_address},{self.member.client_address}"
        self.write(self.checkout / "quorate.toml", f'members = ["{member}"]\n{line}\n')

    def create_certificates(self):
        options = (f"--config={self.checkout}/quorate.toml", f"--tls-dir={self.checkout}/tls")
        assert quorate("cert", "cluster", "--initialize=c", *options).returncode == 0

    def create_data(self, directory, node=1):
        with DirectoryDisk(directory, create=True) as disk:
            members = (self.member,) if node == 1 else ()
            Store.initialize(disk, cluster_id="c", node=NodeId(node), data_id="d", members=members)

    def add_build(self, script):
        """Makes `script` the program of the checkout's empty wheel."""
        venv = self.root / "usr/local/lib/quorate-0-e3b0c442"
        self.write(venv / "bin/quorate", f"#!/bin/sh\n{script}\n")
        (venv / ".installed").touch()
        return venv / "bin/quorate"

    def listen_at(self, options):
        unit = self.checkout / "quorate-proxy.service"
        self.write(unit, re.sub(r"(--listen-http \S+).*", rf"\1 {options}", unit.read_text()))

    def held_addresses(self):
        return re.findall(r"^ListenStream=(.*)", self.socket_unit.read_text(), re.MULTILINE)

    def has_stopped_socket(self):
        return "stop quorate-proxy.socket" in (self.root / "systemctl.log").read_text()

    def installed(self):
        files = [path for path in self.root.glob("etc/**/*") if path.is_file()]
        return {path: path.read_bytes() for path in files}, self.link.readlink()

    def install(self, role, *arguments):
        variables = {"MACHINE": str(self.root), "QUORATE_SERVERS": self.servers}
        return subprocess.run(
            ["./install", role, "localhost", *arguments],
            cwd=self.checkout,
            env=os.environ | variables | {"PATH": f"{self.root}/bin:{os.environ['PATH']}"},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )

    def accept(self, *arguments):
        done = self.install(*arguments)
        assert done.returncode == 0, done.stdout
        return done.stdout

    def reject(self, *arguments):
        before = self.installed()
        done = self.install(*arguments)
        assert done.returncode != 0, done.stdout
        assert self.installed() == before
        return done.stdout


NODE = ("node", "1", "c")


@pytest.fixture
def machine(tmp_path):
    return Machine(tmp_path)


def test_mistakes_leave_an_installed_node_unchanged(machine):
    assert "needs one for quorate://d/1" in machine.reject("node", "1", "d")
    assert f"with its data in {machine.state}" in machine.accept(*NODE)
    machine.configure("memroy = 1")
    assert f"{machine.root}/etc/quorate/quorate.toml is not valid" in machine.reject(*NODE)
    machine.configure()
    machine.create_data(machine.state, node=2)
    assert "data directory of node 2" in machine.reject(*NODE)


def test_a_proxy_is_checked_with_the_drop_ins_of_its_machine(machine):
    machine.accept("proxy")
    drop_in = machine.root / "etc/systemd/system/quorate-proxy.service.d/override.conf"
    machine.write(drop_in, "[Service]\r\nEnvironment=QUORATE_PROXY_TIMEOUT=soon\r\n")
    assert "QUORATE_PROXY_TIMEOUT" in machine.reject("proxy")


@pytest.mark.parametrize("role", ["proxy", "backup"])
def test_a_password_in_the_servers_is_not_copied_into_a_unit(machine, role):
    machine.servers = f"rediss://default:hunter2@{machine.servers}"
    output = machine.reject(role)
    assert "remove the login" in output
    assert "hunter2" not in output


def test_the_socket_unit_follows_the_addresses_of_the_proxy(machine):
    port, (other,) = machine.proxy_port, free_ports(1)
    machine.accept("proxy")
    assert machine.held_addresses() == [f"127.0.0.1:{port}"]
    machine.listen_at(
        f"--insecure --listen 127.0.0.1:{port} --listen 0.0.0.0:{port} --listen 127.0.0.2:{other}"
    )
    machine.accept("proxy")
    assert machine.held_addresses() == [f"0.0.0.0:{port}", f"127.0.0.2:{other}"]
    assert machine.has_stopped_socket()
    machine.listen_at(f"--unix-socket {machine.root}/s")
    machine.accept("proxy")
    assert not machine.socket_unit.exists()


def test_a_port_counts_as_free_only_if_the_socket_unit_holds_it(machine):
    address = ("127.0.0.1", machine.proxy_port)
    with socket.create_server(address):
        assert "already in use" in machine.reject("proxy")
    machine.accept("proxy")
    with socket.create_server(address):
        machine.accept("proxy")
        machine.add_build(f'exec {machine.link.readlink()} "$@"')
        machine.accept("program")
        machine.listen_at(f"--insecure --listen 192.0.2.1:{machine.proxy_port}")
        assert "does not have that address" in machine.reject("proxy")
    assert not machine.has_stopped_socket()


def test_a_program_that_accepts_no_sockets_gets_no_socket_unit(machine):
    machine.add_build("echo the proxy can start")
    machine.accept("program")
    machine.accept("proxy")
    assert not machine.socket_unit.exists()


@pytest.mark.parametrize(
    ("right", "wrong"),
    [("Type=notify", "Type=forking"), ("WantedBy=multi-user.target", "WantedBy=multiuser.target")],
)
def test_a_unit_must_start_at_boot(machine, right, wrong):
    unit = machine.checkout / "quorate-proxy.service"
    machine.write(unit, unit.read_text().replace(right, wrong))
    assert f"it needs {right}" in machine.reject("proxy")


def test_the_data_goes_to_the_chosen_disk(machine):
    ssd = machine.root / "ssd"
    (ssd / "photos").touch()
    for name, problem in ((ssd, "other files"), ("ssd", "full path"), (ssd / "a/b", "mount the")):
        machine.configure(f'data_dir = "{name}"')
        assert problem in machine.reject(*NODE)
    machine.configure(f'data_dir = "{ssd}/quorate/"')
    assert f"with its data in {ssd}/quorate" in machine.accept(*NODE)
    units = machine.root / "etc/systemd/system"
    assert f'ReadWritePaths="{ssd}/quorate"' in (units / "quorate@.service").read_text()
    assert (
        f"What={ssd}/quorate\nWhere={machine.state}"
        in (units / "var-lib-quorate.mount").read_text()
    )


@pytest.mark.parametrize("former", ["var/lib/quorate", "edited"])
def test_an_upgrade_never_changes_the_directory(machine, former):
    former, chosen = machine.root / former, machine.root / "ssd/quorate"
    old_unit = f"[Service]\nExecStart=quorate serve --id %i \\\n  --data-dir {former} --tls-dir x\n"
    machine.write(machine.root / "etc/systemd/system/quorate@.service", old_unit)
    machine.create_data(former)
    machine.configure("" if former != machine.state else f'data_dir = "{chosen}"')
    assert f"data is in {former}, but it would now use" in machine.reject(*NODE)
    machine.configure(f'data_dir = "{former}"')
    assert f"with its data in {former}" in machine.accept(*NODE)


def test_a_program_is_tried_with_the_unit_of_a_second_cluster(machine):
    units = machine.root / "etc/systemd/system"
    shutil.copy(machine.checkout / "quorate@.service", units / "quorate-sessions@.service")
    (units / "multi-user.target.wants/quorate-sessions@1.service").symlink_to("unit")
    machine.add_build("exit 1")
    assert "would not start" in machine.reject("program")


def test_the_installer_reads_the_configuration_as_the_node_does(machine):
    machine.configure(f'data_dir = "{machine.root}/ssd/quorate"')
    path = machine.checkout / "quorate.toml"
    path.write_text(path.read_text(), encoding="utf-16", newline="\r\n")  # as PowerShell saves it
    machine.accept(*NODE)
    assert (machine.root / "etc/systemd/system/var-lib-quorate.mount").exists()


def test_a_unit_that_systemd_would_not_start_is_rejected(machine):
    """Settings outside [Service] were not checked, so the installer failed after its changes."""
    (machine.root / "run/systemd/system").mkdir(parents=True)
    problem = "quorate-proxy.service: Failed to create quorate-proxy.service/start: Unit not found."
    machine.write(machine.root / "bin/systemd-analyze", f"#!/bin/sh\necho '{problem}'; exit 1\n")
    assert problem in machine.reject("proxy")


def test_a_new_program_must_accept_the_installed_options(machine):
    machine.accept(*NODE)
    machine.add_build(f'QUORATE_HEARTBEAT_MS=5000 exec {machine.link.readlink()} "$@"')
    assert "--heartbeat-ms" in machine.reject("program")


@pytest.mark.parametrize(
    ("usual", "own"), [("Type=notify", ""), ("=multi-user.target", "=default.target")]
)
def test_a_new_program_does_not_judge_how_an_installed_unit_starts(machine, usual, own):
    """The rules for a new unit blocked the upgrade of a machine whose own unit works."""
    machine.accept("proxy")
    unit = machine.root / "etc/systemd/system/quorate-proxy.service"
    machine.write(unit, unit.read_text().replace(usual, own))
    new = machine.add_build(f'exec {machine.link.readlink()} "$@"')
    assert "can start" in machine.accept("program")
    assert machine.link.readlink() == new


def test_a_machine_needs_a_wheel_for_its_python(machine):
    wheel = machine.root / "checkout/dist/wheels/quorate-0-py3-none-any.whl"
    wheel.rename(wheel.with_name("quorate-0-cp311-cp311-manylinux_2_28_vax.whl"))
    assert "no wheel fits this machine" in machine.reject("program")


@pytest.mark.parametrize("role", [NODE, ("proxy",)])
def test_a_machine_keeps_its_authority(machine, role):
    tls = machine.checkout / "tls"
    machine.accept(*role)
    old = (tls / "ca.crt").read_text()
    shutil.rmtree(tls)
    machine.create_certificates()  # as in a new checkout
    assert "another authority" in machine.reject(*role)
    new = (tls / "ca.crt").read_text()
    for authorities in (old + new, new):
        (tls / "ca.crt").write_text(authorities)
        machine.accept(*role)
