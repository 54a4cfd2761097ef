"""The workflows for GitHub, and that they cover the Pythons that the package names."""

import os
import shutil
import subprocess
import sys
import tarfile
import tomllib
import zipfile
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).parents[2]
WORKFLOWS = ROOT / ".github/workflows"
ACTIONLINT = shutil.which("actionlint", path=ROOT / "build/actionlint/bin") or shutil.which(
    "actionlint"
)


@pytest.mark.skipif(not ACTIONLINT, reason="needs actionlint: run `make install-test-programs`")
def test_actionlint_finds_nothing():
    command = [ACTIONLINT, *WORKFLOWS.iterdir()]
    ended = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr


def test_each_python_of_the_classifiers_is_tested_and_the_default_gets_wheels():
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())
    versions = [
        each.rpartition(" ")[2]
        for each in settings["project"]["classifiers"]
        if "Python :: 3." in each
    ]
    tests = yaml.safe_load((WORKFLOWS / "tests.yml").read_text())["jobs"]["test"]
    assert tests["strategy"]["matrix"]["python"] == versions
    versions = (ROOT / ".python-version").read_text().split()
    builds = [f"cp{version.replace('.', '')}-*" for version in versions]
    assert settings["tool"]["cibuildwheel"]["build"] == builds
    (pythons,) = [
        s for s in wheel_jobs()["bundles"]["steps"] if "setup-python" in s.get("uses", "")
    ]
    assert pythons["with"]["python-version"].split() == versions


def wheel_jobs():
    return yaml.safe_load((WORKFLOWS / "wheels.yml").read_text())["jobs"]


@pytest.mark.parametrize(
    ("version", "tag", "error"),
    [
        ("1.2.3", "v1.2.3", ""),
        ("1.2.3", "v1.2.4", "name it v1.2.3"),
        ("1.2.3", "1.2.3", "name it v1.2.3"),
        ("1.2.3.dev0", "v1.2.3.dev0", "is unreleased"),
    ],
)
def test_tag_must_name_the_version_of_a_release(tmp_path, version, tag, error):
    settings = (ROOT / "pyproject.toml").read_text()
    current = tomllib.loads(settings)["project"]["version"]
    (tmp_path / "pyproject.toml").write_text(settings.replace(f'"{current}"', f'"{version}"'))
    command = ["bash", "-e", "-c", wheel_jobs()["version"]["steps"][-1]["run"]]
    env = os.environ | {"GITHUB_REF_NAME": tag}
    ended = subprocess.run(
        command, cwd=tmp_path, env=env, capture_output=True, text=True, check=False
    )
    assert ended.returncode == bool(error)
    assert error in ended.stdout


def write_wheel(directory, name, tag, *metadata):
    path = directory / f"{name}-1-{tag}.whl"
    lines = ["Metadata-Version: 2.1", f"Name: {name}", "Version: 1", *metadata]
    with zipfile.ZipFile(path, "w") as wheel:
        wheel.writestr(f"{name}-1.dist-info/METADATA", "\n".join(lines))
        wheel.writestr(f"{name}-1.dist-info/WHEEL", f"Wheel-Version: 1.0\nTag: {tag}")
    return path


@pytest.mark.long
@pytest.mark.parametrize("architecture", ["x86_64", "aarch64"])
def test_bundle_has_all_that_a_machine_with_the_oldest_glibc_needs(tmp_path, architecture):
    python = f"cp3{sys.version_info.minor}"

    def tag(glibc):
        return f"{python}-{python}-manylinux_2_{glibc}_{architecture}"

    requirements = ["Requires-Dist: native", "Requires-Dist: bucket; extra == 's3'"]
    wheels = [
        write_wheel(tmp_path, "quorate", tag(28), "Provides-Extra: s3", *requirements),
        write_wheel(tmp_path, "native", tag(24)),
        write_wheel(tmp_path, "bucket", "py3-none-any"),
        write_wheel(tmp_path, "pip", "py3-none-any"),
    ]
    write_wheel(tmp_path, "native", tag(34))
    env = os.environ | {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "PIP_NO_INDEX": "1",
        "PIP_FIND_LINKS": str(tmp_path),
    }
    archive = tmp_path / "bundle.tar"
    subprocess.run([ROOT / "scripts/bundle_wheels", archive, wheels[0]], env=env, check=True)
    with tarfile.open(archive) as bundle:
        files = {member.name for member in bundle if member.isfile()}
    assert files == {f"dist/wheels/{wheel.name}" for wheel in wheels}
