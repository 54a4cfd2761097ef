"""Commands without options. They use fixed ports, so each test has a network of its own."""

import os
import shlex
import subprocess
import sys

import pytest
from tests.support.in_process import quorate
from tests.support.running import HANG_S, QUORATE, error_of

from quorate.cli.up.advice import DEFAULT_DIRECTORY, first_steps
from quorate.protocol.addresses import DEFAULT_SERVERS

pytestmark = pytest.mark.processes

ISOLATED = ("unshare", "--map-root-user", "--net", "sh", "-c")
PRELUDE = f"""
ip link set lo up || exit 77
quorate() {{ {shlex.join(QUORATE)} "$@"; }}
start() {{ {shlex.join(QUORATE)} "$@" >log 2>&1 & trap "kill $!; wait" EXIT; }}
"""


@pytest.fixture
def run(tmp_path):
    """Runs a script in which `start ARGUMENTS...` runs `quorate` in the background."""

    def run(script, **variables):
        ended = subprocess.run(
            [*ISOLATED, PRELUDE + script],
            cwd=tmp_path,
            env=os.environ | variables,
            capture_output=True,
            text=True,
            timeout=HANG_S,
            check=False,
        )
        if ended.returncode == 77 or ended.stderr.startswith("unshare"):
            pytest.skip("no network namespace can be made here")
        return ended

    return run


@pytest.mark.parametrize(
    ("command", "directory"),
    [
        pytest.param("serve", "quorate-node", marks=pytest.mark.long),
        pytest.param("up --nodes 1", "quorate-data", marks=pytest.mark.soak),
    ],
)
def test_commands_find_the_local_node(run, tmp_path, command, directory):
    ended = run(f"start {command}; quorate put --timeout {HANG_S} k v && quorate snapshot")
    assert ended.returncode == 0, ended.stderr
    assert ended.stdout.startswith("OK\nnode 1: snapshot up to index")
    assert (tmp_path / directory / ".gitignore").exists()
    assert directory in (tmp_path / "log").read_text()


@pytest.mark.long
def test_without_a_cluster_a_command_says_how_to_start_one(run):
    ended = run("quorate status")
    assert (ended.returncode, ended.stdout) == (1, "")
    assert "start a cluster with `quorate up`" in ended.stderr


@pytest.mark.soak
def test_without_a_cluster_an_operation_warns_once(run):
    ended = run("quorate get --timeout 4 k")
    assert ended.stderr.count("quorate: warning: ") == 1


@pytest.mark.long
def test_a_forgotten_option_changes_no_cluster_of_other_machines(run):
    ended = run(f"""
        start serve --single --insecure --peer 10.0.0.1:8001 --listen-peer 127.0.0.1:8001
        quorate put --timeout {HANG_S} k v && quorate member remove 1
    """)
    assert (ended.returncode, ended.stdout) == (2, "OK\n")
    assert "which other machines can reach: to change it, give --servers" in ended.stderr


@pytest.mark.long
def test_a_variable_turns_the_defaults_of_serve_off(run, tmp_path):
    ended = run("quorate serve", QUORATE_DATA_DIR="data")
    assert ended.returncode == 2
    assert "Missing option '--id'. For a trial with one node, add --single" in ended.stderr
    assert not list(tmp_path.iterdir())


def test_the_first_steps_activate_a_virtual_environment(monkeypatch):
    monkeypatch.setenv("PATH", "")
    assert f". {sys.prefix}/bin/activate" in first_steps(DEFAULT_DIRECTORY, DEFAULT_SERVERS)
    monkeypatch.setenv("PATH", f"{sys.prefix}/bin")
    assert "activate" not in first_steps(DEFAULT_DIRECTORY, DEFAULT_SERVERS)


def test_the_first_steps_override_a_variable_for_another_cluster(monkeypatch):
    monkeypatch.delenv("QUORATE_SERVERS", raising=False)
    assert "export" not in first_steps(DEFAULT_DIRECTORY, DEFAULT_SERVERS)
    monkeypatch.setenv("QUORATE_SERVERS", "db.test:7001")
    assert "export QUORATE_SERVERS=127.0.0.1:7001," in first_steps(
        DEFAULT_DIRECTORY, DEFAULT_SERVERS
    )


@pytest.mark.soak
def test_a_single_node_joins_no_cluster():
    ended = quorate("serve", "--single", "--join=127.0.0.1:1")
    assert ended.returncode == 2
    assert error_of(ended).startswith("--single is a cluster of one node")


@pytest.mark.soak
def test_an_accent_in_the_configuration_file(run, tmp_path):
    """In an ASCII locale, it ended the node with a traceback."""
    (tmp_path / "node.toml").write_text('single = true\ndata_dir = "donn\u00e9es"', "utf-8")
    script = f"start serve --config node.toml; quorate put --timeout {HANG_S / 2} k v"
    assert run(script, LC_ALL="C", PYTHONCOERCECLOCALE="0", PYTHONUTF8="0").stdout == "OK\n"
    assert (tmp_path / os.fsdecode("donn\u00e9es".encode())).is_dir()
