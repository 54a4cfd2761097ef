"""The page on sizing agrees with the program behind it."""

from pathlib import Path

from benchmarks.harness.sizing_formulas import memory_rows, typical_rows

PAGE = Path(__file__).parents[2] / "docs/operate/deploy/sizing.md"


def test_the_limits_of_small_nodes_are_those_of_the_code():
    assert "\n".join(memory_rows()) in PAGE.read_text()


def test_typical_sizes_follow_from_the_formulas():
    assert "\n".join(typical_rows()) in PAGE.read_text()
