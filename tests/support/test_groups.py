import re
import subprocess
import sys

import pytest

GROUP = """
import pytest

@pytest.mark.xdist_group("one")
@pytest.mark.parametrize("number", range(8))
def test(number):
    pass
"""


@pytest.mark.long
def test_parallel_runs_keep_a_group_together(tmp_path):
    """With pytest 9.2, xdist 3.8 silently ignored groups, and each worker started its own nodes."""
    (tmp_path / "test_group.py").write_text(GROUP)
    command = [sys.executable, "-m", "pytest", "-n2", "--dist=loadgroup", "-v"]
    ran = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)
    assert len(set(re.findall(r"\[gw\d\]", ran.stdout))) == 1
