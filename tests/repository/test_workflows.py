"""The workflows for GitHub, and that they cover the Pythons that the package names."""

import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).parents[2]
WORKFLOWS = ROOT / ".github/workflows"
ACTIONLINT = shutil.which("actionlint", path=ROOT / "build/actionlint/bin") or shutil.which(
    "actionlint"
)


@pytest.mark.skipif(not ACTIONLINT, reason="needs actionlint: run `make test-programs`")
def test_actionlint_finds_nothing():
    command = [ACTIONLINT, *WORKFLOWS.iterdir()]
    ended = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr


def test_each_python_of_the_classifiers_is_tested_and_gets_wheels():
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())
    versions = [
        each.rpartition(" ")[2]
        for each in settings["project"]["classifiers"]
        if "Python :: 3." in each
    ]
    tests = yaml.safe_load((WORKFLOWS / "tests.yml").read_text())["jobs"]["test"]
    assert tests["strategy"]["matrix"]["python"] == versions
    builds = [f"cp{version.replace('.', '')}-*" for version in versions]
    assert settings["tool"]["cibuildwheel"]["build"] == builds
