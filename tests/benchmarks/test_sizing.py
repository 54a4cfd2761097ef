"""The pages on sizing agree with the program behind them."""

from pathlib import Path

from benchmarks.harness.sizing_formulas import memory_rows, typical_rows

DOCS = Path(__file__).parents[2] / "docs"


def test_the_limits_of_small_nodes_are_those_of_the_code():
    assert "\n".join(memory_rows()) in (DOCS / "reference/node-memory.md").read_text()


def test_typical_sizes_follow_from_the_formulas():
    assert "\n".join(typical_rows()) in (DOCS / "operate/deploy/sizing.md").read_text()
