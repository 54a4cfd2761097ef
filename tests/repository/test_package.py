"""The package itself: its version, and `python -m quorate`."""

import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

import pytest

import quorate
from quorate.compilation import BUILD


def run_python(*arguments):
    ended = subprocess.run(
        [sys.executable, *arguments], capture_output=True, text=True, check=False, timeout=300
    )
    assert ended.returncode == 0, ended.stderr
    return ended.stdout


def test_version():
    assert quorate.__version__ == version("quorate")
    with pytest.raises(AttributeError, match="'quorate' has no attribute 'verson'"):
        _ = quorate.verson


def test_import_does_not_read_metadata():
    program = "import sys, quorate; print('importlib.metadata' in sys.modules)"
    assert run_python("-c", program) == "False\n"


@pytest.mark.long
def test_package_runs_as_command():
    assert run_python("-m", "quorate", "--version") == f"quorate {quorate.__version__} ({BUILD})\n"


def test_each_dependency_has_a_lowest_version():
    script = Path(__file__).parents[2] / "scripts/lowest_versions"
    assert "lupa==2.8" in run_python(script).split()


@pytest.mark.long
def test_clients_load_nothing_of_a_node():
    program = (
        "import sys, quorate; print('quorate.client' in sys.modules); "
        "import quorate.redis; from quorate import AsyncClerk; print(*sys.modules)"
    )
    was_eager, *modules = run_python("-c", program).split()
    assert was_eager == "False"
    of_nodes = ("lupa", "quorate.kv", "quorate.node", "quorate.raft", "quorate.storage")
    assert not [name for name in modules if name.startswith(of_nodes)]
