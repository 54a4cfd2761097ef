"""The folders of the package: imports go downward, and the manual describes each."""

import ast
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


@pytest.mark.long
def test_imports_go_only_downward():
    # In a process of its own: import-linter silences all existing loggers.
    program = "from importlinter.cli import lint_imports_command as lint; lint()"
    linted = subprocess.run(
        [sys.executable, "-c", program, "--no-cache"],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    assert linted.returncode == 0, linted.stdout


@pytest.mark.long
def test_parts_of_the_proxy_assign_only_to_their_own_state():
    """The exceptions are requests and runs under construction, and objects that a part wraps."""
    allowed = {"self", "call", "copy", "current", "request", "run", "take", "write"}
    wrapped = {
        "client_links": {"self.sender"},
        "context": {"self._state", "state"},
        "input": {"parser"},
        "late_messages": {"backlog", "session"},
        "shared": {"self._meter"},
        "open_transaction": {"self._state", "state"},
        "pinned": {
            *("self._connections", "self._driver", "self._request"),
            *("self.core", "core.subscriptions.heartbeat"),
        },
        "waiters": {"calls"},
    }
    for path in (ROOT / "src/quorate/proxy/core").rglob("*.py"):
        owners = {
            ast.unparse(node.value)
            for node in ast.walk(ast.parse(path.read_text()))
            if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
        }
        assert owners - allowed == wrapped.get(path.stem, set()), path.name


def test_benchmarks_and_scripts_import_no_tests():
    """Tests use the benchmarks' harness, so the opposite direction would be a cycle."""
    imports_tests = re.compile(r"^ *(from|import) tests\b", re.MULTILINE)
    paths = [*ROOT.glob("benchmarks/**/*.py"), *ROOT.glob("scripts/**/*.py")]
    assert [path for path in paths if imports_tests.search(path.read_text())] == []


def test_folders_are_documented():
    text = (ROOT / "docs/internals/architecture.md").read_text()
    for path in (ROOT / "src/quorate").glob("*/__init__.py"):
        assert text.count(f"\n| `{path.parent.name}/`") == 1, path.parent.name


def test_map_lists_the_test_folders_that_mirror_no_package():
    folders = {path.relative_to(ROOT).parts[1] for path in ROOT.glob("tests/*/**/test_*.py")}
    packages = {path.name for path in (ROOT / "src/quorate").iterdir()}
    rows = re.findall(r"^\| (`.*?) \|", (ROOT / "tests/README.md").read_text(), re.MULTILINE)
    assert set(re.findall(r"`(\w+)/`", " ".join(rows))) == folders - packages
