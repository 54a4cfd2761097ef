"""The files of the checkout: version, pinned dependencies, and no traces of a machine."""

import itertools
import json
import re
import shutil
import subprocess
import tomllib
from collections.abc import Iterator
from importlib.metadata import version
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]


def test_changelog_has_current_version():
    assert version("quorate") == PROJECT["version"]
    assert f"\n## {PROJECT['version']}" in (ROOT / "CHANGELOG.md").read_text()


def project_files() -> Iterator[Path]:
    """Returns the files of the project, also where there is no git."""
    for folder in (".ci", ".github", "benchmarks", "deploy", "docs", "scripts", "src", "tests"):
        for path in (ROOT / folder).rglob("*"):
            is_generated = {"__pycache__", "quorate.egg-info"} & set(path.parts)
            if path.is_file() and path.suffix != ".so" and not is_generated:
                yield path
    for path in ROOT.iterdir():
        if path.is_file() and not path.name.startswith((".coverage", ".git")):
            yield path


@pytest.mark.long
def test_files_name_no_machine_or_registry():
    machine = re.compile(r"(?<![\w.-])/(?:root|home|Users|work|opt)/\w")
    registry = re.compile(
        r"(?:index|find)-(?:url|links)|https?://[^\s)]*(?:pypi|/simple)", re.IGNORECASE
    )
    for path in project_files():
        text = path.read_text(errors="replace")
        for pattern in (machine, registry):
            found = pattern.search(text)
            assert found is None, f"{path.relative_to(ROOT)}: {found[0]}"


def test_dependencies_are_pinned():
    pins = dict(
        line.split("#")[0].strip().lower().replace("_", "-").split("==")
        for line in (ROOT / "constraints/main.txt").read_text().splitlines()
        if line and not line.startswith("#")
    )
    extras = PROJECT["optional-dependencies"]
    for requirement in [*PROJECT["dependencies"], *itertools.chain(*extras.values())]:
        if not requirement.startswith("quorate["):
            assert re.split(r"[<>=!~ \[]", requirement)[0] in pins


def test_javascript_requires_the_version_of_node_that_is_installed():
    installed = (ROOT / ".node-version").read_text().strip()
    assert json.loads((ROOT / "package.json").read_text())["engines"] == {"node": f">={installed}"}


@pytest.mark.parametrize(("major", "status"), [(25, 1), (26, 0), (100, 0)])
def test_installation_accepts_no_older_node(tmp_path, major, status):
    for program in ("bash", "cat", "dirname"):
        (tmp_path / program).symlink_to(shutil.which(program))
    for program in ("node", "npm"):
        (tmp_path / program).write_text(f"#!/bin/sh\necho {major}")
        (tmp_path / program).chmod(0o755)
    command, env = ROOT / ".ci/install-node", {"PATH": str(tmp_path)}
    ended = subprocess.run([command], env=env, capture_output=True, text=True, check=False)
    assert ended.returncode == status
    assert ("need Node.js 26" in ended.stderr) == bool(status)
