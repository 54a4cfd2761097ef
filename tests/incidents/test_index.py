"""The list of scenarios, in `conftest.py`, is complete and names files that exist."""

import re
from pathlib import Path

from tests.incidents import conftest

FOLDER = Path(__file__).parent
LISTED = re.findall(r"^ ?\d+\. .*(?:\n    .*)*", conftest.__doc__, re.MULTILINE)


def test_each_scenario_names_its_tests():
    assert len(LISTED) == 14
    for scenario in LISTED:
        files = re.findall(r"[\w/]+\.py", scenario)
        assert files
        for file in files:
            assert (FOLDER / file).exists() or (FOLDER.parent / file).exists(), file


def test_each_file_is_listed():
    for path in FOLDER.glob("test_*.py"):
        assert path == Path(__file__) or any(path.name in scenario for scenario in LISTED), path
