"""The command lines, variables and configuration files of the previous release are still accepted.

Otherwise a node would not come back from its upgrade.
"""

import subprocess
import sys

import pytest

pytestmark = [pytest.mark.processes, pytest.mark.long]

_PRINT_OPTIONS = """
import click
from quorate.cli.main import cli
from quorate.cli.serve.config_file import ConfigFile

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
for key in ConfigFile.__struct_fields__:
    print("configuration key", key)
"""


def options_of(python):
    return set(subprocess.check_output([*python, "-c", _PRINT_OPTIONS], text=True).splitlines())


def test_released_options_exist(previous_python):
    released = options_of(previous_python)
    assert "quorate serve --data-dir" in released
    assert released - options_of([sys.executable]) == set()
