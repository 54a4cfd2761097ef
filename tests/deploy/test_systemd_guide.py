"""The systemd guide: its length, the steps that it quotes, and what `install` sends to whom."""

import os
import re
import shlex
import shutil
import subprocess
import tarfile
from pathlib import Path

import pytest
from click.testing import CliRunner
from tests.deploy.deployments import DEPLOY, printed_command
from tests.integration.migration.guide_site import printed_blocks

from quorate.cli.cluster.cert import cert

PAGE = "deploy/systemd.md"
MACHINES = 3
SSH = """#!/bin/sh
case $4 in
find*) printf %s "${OTHER_UNIT:-}" ;;
mkdir*) cat > "$3.tar" ;;
esac
"""


@pytest.fixture(autouse=True)
def _workstation(tmp_path, monkeypatch):
    """A checkout with an empty wheel, whose `ssh` only saves what is sent as HOST.tar."""
    ignore = shutil.ignore_patterns("tls")
    shutil.copytree(DEPLOY / "systemd", tmp_path / "deploy/systemd", ignore=ignore)
    for name, text in {"bin/ssh": SSH, "bin/quorate": "", "dist/wheels/quorate-0.whl": ""}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=os.pathsep)
    monkeypatch.chdir(tmp_path / "deploy/systemd")


def printed_steps(*options):
    line = printed_command(f"operate/{PAGE}", "quorate cert cluster")
    ended = CliRunner().invoke(cert, [*shlex.split(line)[2:], *options], catch_exceptions=False)
    return "\n".join(re.findall(r"^  (.*)", ended.output, re.MULTILINE))


def shell(script):
    return subprocess.run(["sh", "-ec", script], capture_output=True, text=True, check=False)


def sent_to(host):
    with tarfile.open(f"{host}.tar") as tar:
        return {Path(f.name).name: tar.extractfile(f).read().decode() for f in tar if f.isfile()}


def test_three_nodes_and_three_proxies_take_at_most_20_commands():
    count = 0
    for block in printed_blocks(PAGE):
        lines = [line for line in block.replace("\\\n", "").splitlines() if line[0] != "#"]
        assert not re.search(r"[;&|`]|\$\(|\b(do|xargs)\b", " ".join(lines)), "hidden commands"
        count += len(lines) * (MACHINES if re.search("#.* each ", block) else 1)
    assert 0 < count <= 20


def test_guide_quotes_the_printed_steps():
    assert printed_steps() in printed_blocks(PAGE)


def test_guide_leaves_the_cluster_empty_for_an_import():
    assert set(re.findall(r"quorate (\w+)", "\n".join(printed_blocks(PAGE)))) == {"cert", "status"}


@pytest.mark.long
def test_each_machine_gets_only_its_own_secrets():
    Path("quorate.toml").rename("my nodes.toml")
    steps = printed_steps("--config=my nodes.toml", "--tls-dir=my tls", '--cluster=a/b & "5%"')
    done = shell(f"{steps}\n{printed_command(f'operate/{PAGE}', './install proxy')}")
    assert done.returncode == 0, done.stderr
    common = {"apply", "quorate-0.whl", "ca.crt"}
    assert sent_to("10.0.0.10").keys() == common | {"quorate-proxy.service", "quorate-proxy.socket"}
    common |= {"quorate@.service", "quorate-time-sync.target", "quorate.toml", "admin-password"}
    for node in (1, 2, 3):
        files = sent_to(f"10.0.0.{node}")
        assert files.keys() == common | {f"node-{node}.crt", f"node-{node}.key"}
        assert r'Environment="QUORATE_INITIALIZE=a/b & \"5%%\""' in files["quorate@.service"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("script", "problem"),
    [
        ("OTHER_UNIT=quorate@1.service ./install node host 2 c", "already runs quorate@1"),
        ("./install node host 4 c", "node-4.crt"),
        ("./install node 1 host c", "usage"),
        ("QUORATE_SERVERS= ./install proxy host", "QUORATE_SERVERS"),
        ("touch ../../dist/wheels/quorate-1.whl; ./install program host", "several versions"),
        ("rm -r ../../dist; ./install program host", "make wheel"),
    ],
)
def test_mistake_sends_nothing(script, problem):
    printed_steps()
    done = shell(script)
    assert done.returncode != 0
    assert problem in done.stderr
    assert not [*Path().glob("*.tar")]
