"""Command lines, variables and configuration files of earlier releases are still accepted.

`--preview-level` was once removed although 0.2.0 has it. A node with that option would not have
come back from its upgrade.
"""

import subprocess
import sys

import pytest
from tests.integration.compatibility.released import COMMIT, LEVEL_6, RELEASES

pytestmark = [pytest.mark.processes, pytest.mark.long]

_PRINT_OPTIONS = """
import importlib, sys
import click
from quorate.cli.main import cli

def print_options(path, command):
    print(path)
    for option in command.params:
        if isinstance(option, click.Option):
            variables = [option.envvar] if isinstance(option.envvar, str) else option.envvar or []
            for name in (*option.opts, *option.secondary_opts, *variables):
                print(path, name)
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            print_options(f"{path} {name}", command.get_command(context, name))

print_options("quorate", cli)
for key in importlib.import_module(sys.argv[1]).ConfigFile.__struct_fields__:
    print("configuration key", key)
"""


def options_of(python, config_module):
    printed = subprocess.check_output([*python, "-c", _PRINT_OPTIONS, config_module], text=True)
    return set(printed.splitlines())


@pytest.fixture(scope="module")
def present_options():
    return options_of([sys.executable], "quorate.cli.serve.config_file")


@pytest.mark.parametrize("commit", RELEASES)
def test_released_options_exist(python_of, present_options, commit):
    folder = "cli" if commit in {COMMIT, LEVEL_6} else "cli.serve"
    released = options_of(python_of(commit), f"quorate.{folder}.config_file")
    assert "quorate serve --data-dir" in released
    assert released - present_options == set()
