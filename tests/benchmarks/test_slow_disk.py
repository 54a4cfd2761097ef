"""`--fsync-delay-ms` reaches every program that a benchmark starts."""

import subprocess
import sys

import pytest
from benchmarks.figures import ROOT

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("_needs_compiler")]

DELAY_MS = 5
BENCHMARK = f"""
import subprocess, sys
from benchmarks.harness.slow_disk import slow_down_disk
slow_down_disk({DELAY_MS})
subprocess.run([sys.executable, "-c", *sys.argv[1:]], env={{}}, check=True)
"""
SERVER = """
import os, sys, time
file = os.open(sys.argv[1], os.O_CREAT | os.O_WRONLY)
for sync in (os.fsync, os.fdatasync):
    began = time.monotonic()
    sync(file)
    print((time.monotonic() - began) * 1000)
"""


def test_fsyncs_of_a_child_without_environment_are_delayed(tmp_path):
    command = [sys.executable, "-c", BENCHMARK, SERVER, tmp_path / "log"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if "needs seccomp" in done.stderr:
        pytest.skip(done.stderr)
    assert [float(ms) >= DELAY_MS for ms in done.stdout.split()] == [True, True], done.stderr
