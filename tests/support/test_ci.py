"""The runner behind `.ci/run`, in a small repository whose stages only report that they ran."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from tests.support.ci import LINT, PREPARATION, TESTS

pytestmark = pytest.mark.long

MAKEFILE = """
.DEFAULT:
\t@echo $@ >> build/ran
\t@if [ -f build/edit-in-$@ ]; then echo >> src/product.py; fi
\t@if [ -f build/interrupt-$@ ]; then kill -INT 0; fi
\t@if [ -f build/fail-$@ ]; then echo "FAILED tests/test_$@.py::test_it - no"; exit 1; fi
"""
MARK = "pytestmark = pytest.mark."
FILES = {
    "Makefile": MAKEFILE,
    ".gitignore": "build/",
    "build/ran": "",
    "src/product.py": "",
    "docs/guide.md": "",
    "docs/other.md": "",
    "tests/helper.py": "from tests.test_shared import (\n    scenario,\n)",
    "tests/test_alone.py": f"{MARK}processes\nPAGE = 'docs/guide.md'",
    "tests/test_shared.py": f"{MARK}processes",
}
ALWAYS = {"prepare-tests"}
READ_ALL = ALWAYS | {"lint", "test-compiled"}
ALL = {stage.targets.split()[-1] for stage in (PREPARATION, LINT, *TESTS)}


class Checkout:
    def __init__(self, root):
        self.root = root
        for name, text in FILES.items():
            self.append(name, text)
        subprocess.run(["git", "init", "--quiet"], cwd=root, check=True)
        subprocess.run(["git", "add", "."], cwd=root, check=True)

    def append(self, name, text="\n"):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        with (self.root / name).open("a") as file:
            file.write(text)

    def run(self, *, status=0, **variables):
        """Runs the runner, and returns the targets that it has made."""
        (self.root / "build/ran").write_text("")
        env = {"PATH": os.environ["PATH"], "PYTHONPATH": str(Path(__file__).parents[2])}
        ended = subprocess.run(
            [sys.executable, "-P", "-m", "tests.support.ci"],
            cwd=self.root,
            env=env | variables,
            capture_output=True,
            text=True,
            check=False,
            process_group=0,
        )
        assert ended.returncode == status, ended.stdout + ended.stderr
        self.summary = ended.stdout.partition("=== summary")[2]
        ran = (self.root / "build/ran").read_text().split()
        assert len(ran) == len(set(ran)), "nothing is retried"
        return set(ran)


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path)


def test_one_run_shows_all_failures_and_the_next_repeats_only_those(checkout):
    failing = {"lint", "test", "test-processes-serial"}
    for target in failing:
        checkout.append(f"build/fail-{target}")
    assert checkout.run(status=1) == ALL
    for target in failing:
        assert f"FAILED tests/test_{target}.py::test_it" in checkout.summary
    assert checkout.run(status=1) == ALWAYS | failing
    for target in failing:
        (checkout.root / f"build/fail-{target}").unlink()
    assert checkout.run() == ALWAYS | failing
    assert checkout.run() == ALWAYS


def test_ci_runs_everything_and_its_failure_is_remembered(checkout):
    checkout.run()
    checkout.append("build/fail-test")
    assert checkout.run(status=1, CI="true") == ALL
    assert checkout.run(status=1) == ALWAYS | {"test"}


def test_stage_is_repeated_if_one_of_its_inputs_has_changed(checkout):
    checkout.run()
    for changed, repeated in {
        "src/product.py": ALL,
        "src/untracked.py": ALL,
        "tests/helper.py": ALL,
        "tests/test_shared.py": ALL,
        "tests/test_alone.py": READ_ALL | {"test-processes-concurrent"},
        "docs/guide.md": READ_ALL | {"test-processes-concurrent"},
        "docs/other.md": READ_ALL,
        "build/ignored": ALWAYS,
        "build/redis/bin/redis-server": ALL - {"lint"},
    }.items():
        checkout.append(changed)
        assert checkout.run() == repeated, changed
    (checkout.root / "src/product.py").unlink()
    assert checkout.run() == ALL


def test_page_is_an_input_if_a_pattern_can_match_it(checkout):
    checkout.append("tests/test_alone.py", "\nglob('*.md')")
    checkout.run()
    checkout.append("docs/other.md")
    assert checkout.run() == READ_ALL | {"test-processes-concurrent"}


def test_run_of_selected_tests_does_not_count_for_all(checkout):
    checkout.run(PYTEST_ADDOPTS="-k some")
    assert checkout.run() == ALL


def test_stages_run_after_a_failed_preparation_but_are_not_remembered(checkout):
    checkout.append("build/fail-prepare-tests")
    assert checkout.run(status=1) == ALL
    assert checkout.run(status=1) == ALL - {"lint"}


def test_stage_is_not_remembered_if_a_file_changed_while_it_ran(checkout):
    checkout.append("build/edit-in-test-processes-serial")
    checkout.run()
    (checkout.root / "build/edit-in-test-processes-serial").unlink()
    (checkout.root / "src/product.py").write_text("")
    assert checkout.run() == ALWAYS | {"test-processes-serial"}


def test_interrupted_run_shows_the_failures_so_far(checkout):
    checkout.append("build/fail-test")
    checkout.append("build/interrupt-test-compiled")
    assert checkout.run(status=130) == READ_ALL | {"test"}
    assert "FAILED tests/test_test.py::test_it" in checkout.summary


def test_options_of_make_hide_no_failure(checkout):
    checkout.append("build/fail-test")
    assert checkout.run(status=1, MAKEFLAGS="-i") == ALL


def test_everything_runs_without_git(checkout):
    shutil.rmtree(checkout.root / ".git")
    assert checkout.run() == checkout.run() == ALL
