"""Rules for the whole list of findings."""

import re
from pathlib import Path

import pytest

from quorate.node.findings.catalogue import FINDINGS

OBSERVING_TESTS = [
    text
    for path in Path(__file__).parents[2].rglob("test_*.py")
    if ".sees(" in (text := path.read_text()) and ".sees_end(" in text and path != Path(__file__)
]


def test_names_are_unique_and_plain():
    assert len({each.name for each in FINDINGS}) == len(FINDINGS)
    assert all(re.fullmatch(r"[a-z]+(-[a-z]+)+", each.name) for each in FINDINGS)


@pytest.mark.long
@pytest.mark.parametrize("name", [each.name for each in FINDINGS])
def test_a_real_node_is_seen_to_report_the_finding_and_its_end(name):
    assert any(f'"{name}"' in text for text in OBSERVING_TESTS), (
        "see tests/integration/findings/observer.py"
    )
