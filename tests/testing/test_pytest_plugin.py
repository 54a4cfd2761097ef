"""The fixtures, in a run of pytest as a user starts it."""

import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from tests.support.eventually import HANG_S

pytestmark = [pytest.mark.processes, pytest.mark.long]

ROOT = Path(__file__).parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
PLUGIN = PROJECT["entry-points"]["pytest11"]["quorate"]


def run_pytest(directory, tests):
    (directory / "test_user.py").write_text(tests)
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-p", PLUGIN, "-Werror", "--basetemp=temporary"],
        cwd=directory,
        env=os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=HANG_S,
        check=False,
    ).stdout


def test_plugin_loads_next_to_nothing_and_changes_no_module(tmp_path):
    (tmp_path / "conftest.py").write_text(  # as pytest does for a package with an entry point
        "import pytest; pytest.register_assert_rewrite('quorate')"
    )
    tests = """
import sys

def test_modules():
    loaded = {name.removeprefix("quorate.") for name in sys.modules if name.startswith("quorate.")}
    assert loaded == {"compilation", "testing", "testing.pytest_plugin"}
    import quorate.protocol.addresses
    assert "@pytest_ar" not in vars(quorate.protocol.addresses)
"""
    output = run_pytest(tmp_path, tests)
    assert " 1 passed in " in output, output


def test_cluster_needs_neither_pytest_nor_redis_py():
    program = "import sys; from quorate.testing import *; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert "quorate.testing.temporary.cluster" in modules
    assert not {"pytest", "redis"} & set(modules)


def test_examples_of_the_manual_pass_and_a_failure_shows_the_log(tmp_path):
    pytest.importorskip("celery")
    page = (ROOT / "docs/develop/testing.md").read_text()
    (tmp_path / "pyproject.toml").write_text(re.search(r"```toml\n(.*?)```", page, re.DOTALL)[1])
    examples = "".join(re.findall(r"```python\n(.*?)```", page, re.DOTALL))
    failing = """
def test_failing(quorate_node, quorate_session_node):
    assert quorate_node is quorate_session_node
    assert quorate_node.redis().dbsize() == 0
    assert quorate_node.redis().config_get("maxmemory") == {"maxmemory": str(64 * 2**20)}
    quorate_node.stop()
    raise ZeroDivisionError
"""
    output = run_pytest(tmp_path, examples + failing)
    assert f" 1 failed, {examples.count('def test_')} passed in " in output, output
    assert "test_failing - ZeroDivisionError" in output
    assert len(re.findall(r"Quorate node 1 is stopped.*\n.* INFO ", output)) == 1
    assert not list((tmp_path / "temporary").iterdir())
