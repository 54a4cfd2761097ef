"""The folders of the package: imports go downward, and the manual describes each."""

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


def test_folders_are_documented():
    text = (ROOT / "docs/internals/architecture.md").read_text()
    for path in (ROOT / "src/quorate").glob("*/__init__.py"):
        assert text.count(f"\n| `{path.parent.name}/`") == 1, path.parent.name
