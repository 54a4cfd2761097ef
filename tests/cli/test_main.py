"""Rules for all commands: usage errors, output streams, environment variables."""

import os
import subprocess
import sys
from pathlib import Path

import click
import pytest
from tests.support.in_process import quorate
from tests.support.running import QUORATE, error_of

from quorate.cli.command_table import COMMANDS
from quorate.cli.common.parameters import variables_of
from quorate.cli.environment import unknown_variables
from quorate.cli.main import cli
from quorate.cli.serve.serve import serve

pytestmark = pytest.mark.lowest_versions

STATUS = "status --servers 127.0.0.1:1 --json"
NO_ANSWER = "quorate: error: none of these nodes answers: run `quorate explain` to find out why\n"
FULL = Path("/dev/full")


def run_in_shell(command):
    """Runs `quorate COMMAND`, with redirections."""
    return subprocess.run(
        ["sh", "-c", f'exec "$PYTHON" -m quorate.cli {command}'],
        env=os.environ | {"PYTHON": sys.executable},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


# --------------------------------------------------------------------- usage


@pytest.mark.parametrize("group", [(), ("member",)])
def test_a_group_alone_prints_its_help(group):
    ended = quorate(*group)
    assert (ended.returncode, ended.stdout) == (2, b"")
    assert ended.stderr.startswith(b"Usage: quorate")
    assert ended.stderr == quorate(*group, "--help").stdout


@pytest.mark.long
@pytest.mark.parametrize(
    ("typed", "error"),
    [
        ("set k v", "No such command 'set': the commands are up, shell, proxy, "),
        (
            "--servers 127.0.0.1:1 get k",
            "No such option --servers before the command: put options after the command, as in `qu",
        ),
        ("member remove 1,2", "Invalid value for 'ID': '1,2' is not a node number: give one numbe"),
        ("up --nodes three", "Invalid value for '--nodes': 'three' is not a valid whole number"),
        (
            "status --timeout 2,5",
            "Invalid value for '--timeout': '2,5' is not a number of seconds, such as 2.5",
        ),
    ],
)
def test_usage_errors_say_what_to_type(typed, error):
    ended = quorate(*typed.split())
    assert (ended.returncode, ended.stdout) == (2, b"")
    assert error_of(ended).startswith(error)


@pytest.mark.long
@pytest.mark.parametrize("name", COMMANDS)
def test_the_summary_is_that_of_the_command(name):
    command = cli.get_command(click.Context(cli), name)
    assert COMMANDS[name].summary == command.help.splitlines()[0]


@pytest.mark.parametrize("group", [(), ("member",), ("cert",)])
def test_no_summary_is_cut_off(group):
    _, _, below_usage = quorate(*group, "--help").stdout.partition(b"\n")
    assert b"..." not in below_usage


@pytest.mark.long
def test_the_help_imports_no_command(monkeypatch):
    monkeypatch.setenv("QUORATE_COMPILE", "1")
    monkeypatch.setenv("QUORATE_SERVERS", "127.0.0.1:1")
    program = "import sys; from quorate.cli.main import run; run(['--help']); print(*sys.modules)"
    words = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert "acknowledge" in words
    assert {command.module for command in COMMANDS.values()}.isdisjoint(words)
    assert "quorate.admin.survey" not in words


# --------------------------------------------------------------------- streams


@pytest.mark.parametrize("command", ["--help", STATUS])
@pytest.mark.long
def test_a_closed_pipe_ends_silently(command):
    read, write = os.pipe()
    os.close(read)
    with os.fdopen(write, "wb") as closed_pipe:
        ended = subprocess.run(
            [*QUORATE, *command.split()],
            stdout=closed_pipe,
            stderr=subprocess.PIPE,
            timeout=60,
            check=False,
        )
    assert (ended.returncode, ended.stderr) == (1, b"")


@pytest.mark.long
@pytest.mark.skipif(not FULL.exists(), reason="the system has no /dev/full")
def test_output_to_a_full_disk(monkeypatch):
    """Python added its own error and exited with 120, unless its streams were unbuffered."""
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    ended = run_in_shell(f"{STATUS} > {FULL}")
    assert ended.returncode == 1
    (line,) = ended.stderr.splitlines()
    assert line.startswith("quorate: error: No space left on device. Free some space")


@pytest.mark.long
@pytest.mark.parametrize("streams", [">&-", ">&- 2>&-", "<&- >&- 2>&-"])
@pytest.mark.parametrize("command", [STATUS, "status --servers 127.0.0.1:1"])
def test_closed_streams_change_nothing(command, streams):
    ended = run_in_shell(f"{command} {streams}")
    error = "" if "2>&-" in streams else NO_ANSWER
    assert (ended.returncode, ended.stdout, ended.stderr) == (1, "", error)


@pytest.mark.long
def test_closed_input_is_no_empty_value():
    ended = run_in_shell("put --servers 127.0.0.1:1 k - <&-")
    assert ended.returncode == 2
    assert "standard input, which is closed" in ended.stderr
    assert ended.stderr.count("\n") == 1


# --------------------------------------------------------------------- environment variables

# A variable for --check, left in a service's environment, would keep the node from ever starting.
SERVE_OPTIONS = [option for option in serve.params if option.name != "check"]


@pytest.mark.long
@pytest.mark.parametrize("option", SERVE_OPTIONS, ids=lambda option: str(option.name))
def test_each_serve_option_has_a_variable(option):
    (flag,) = option.opts
    assert f"QUORATE_{flag.removeprefix('--').replace('-', '_').upper()}" in variables_of(option)


def commands_of(group):
    """Lists all commands, those of groups included."""
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        if isinstance(command, click.Group):
            yield from commands_of(command)
        else:
            yield command


def test_variables_of_all_commands_are_known():
    names = {name for c in commands_of(cli) for p in c.params for name in variables_of(p)}
    assert "QUORATE_SERVERS" in names
    assert list(unknown_variables(dict.fromkeys(names, ""))) == []


def test_unknown_variables_cause_a_warning():
    ended = quorate("--version", env={"QUORATE_SERVER": "127.0.0.1:1", "QUORATE_COLOUR": "red"})
    assert ended.returncode == 0
    assert ended.stderr.decode() == (
        "quorate: warning: the unknown environment variable QUORATE_COLOUR is ignored\n"
        "quorate: warning: the unknown environment variable QUORATE_SERVER is ignored: did you "
        "mean QUORATE_SERVERS?\n"
    )


def test_kubernetes_variables_cause_no_warning():
    names = (
        *("QUORATE_SERVICE_HOST", "QUORATE_SERVICE_PORT", "QUORATE_SERVICE_PORT_CLIENTS"),
        *("QUORATE_PORT", "QUORATE_PORT_7001_TCP", "QUORATE_PORT_7001_TCP_ADDR"),
        "QUORATE_CLIENT_PORT_7001_TCP_PROTO",
    )
    assert list(unknown_variables(dict.fromkeys(names, "tcp://10.0.0.1:7001"))) == []


@pytest.mark.long
@pytest.mark.parametrize("name", ["QUORATE_MEMBER", "QUORATE_MEMBERS"])
def test_both_variables_for_members(name):
    ended = quorate("serve", "--id=1", "--data-dir=d", env={name: "1=127.0.0.1:1"})
    assert ended.returncode == 2
    assert error_of(ended).startswith("bad member '1=127.0.0.1:1': write ID=PEERHOST")
