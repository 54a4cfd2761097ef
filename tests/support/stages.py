"""Assigns tests to stages by their markers. `pytest --stage NAME` runs one stage.

Importing all test files takes longer than some stages run, and each worker does it. So a stage
imports only the files whose text allows one of its tests. For that, a test file has to spell out
the markers in `_SPELLED_OUT` itself, instead of getting them from a helper. Collection checks this.

PYTEST_DONT_REWRITE, because other helpers import this plugin before pytest does.
"""

import itertools
import re
from collections.abc import Callable
from pathlib import Path

import pytest

_SPELLED_OUT = {
    "both_builds",
    "interpreted",
    "lowest_versions",
    "machines",
    "processes",
    "serial",
    "smoke",
}
_NOT_QUICK = {"long", "skipif"}
"""A test with a condition for skipping it needs something that a fresh machine may lack."""
_MARKER = re.compile(r"\bmark\.(\w+)")
_FILE_MARKERS = re.compile(r"^pytestmark = (\[\n.*?^\]|[^\n]*)", re.MULTILINE | re.DOTALL)


def starts_processes(markers: set[str]) -> bool:
    return bool(markers & {"processes", "machines"})


def _is_quick(markers: set[str]) -> bool:
    return not markers & _NOT_QUICK and ("smoke" in markers or not starts_processes(markers))


STAGES: dict[str, Callable[[set[str]], bool]] = {
    "quick": _is_quick,
    "compiled": lambda markers: not starts_processes(markers) and "interpreted" not in markers,
    "interpreted": lambda markers: (
        bool(markers & {"interpreted", "both_builds"}) and not _is_quick(markers)
    ),
    "lowest-versions": lambda markers: "lowest_versions" in markers,
    "processes": lambda markers: starts_processes(markers) and "serial" not in markers,
    "remaining": lambda markers: (
        not _is_quick(markers) and ("interpreted" in markers or not starts_processes(markers))
    ),
    "serial": lambda markers: "serial" in markers,
}
"""Tells for each stage whether it runs a test with these markers. None runs those of the soak."""


def is_in_stage(markers: set[str], stage: str) -> bool:
    return "soak" not in markers and STAGES[stage](markers)


def _markers_in(source: str) -> tuple[set[str], set[str]]:
    """Returns the markers that all tests of a file have, and the others that it spells out."""
    of_file = _FILE_MARKERS.search(source)
    certain = set(_MARKER.findall(of_file[1])) if of_file else set()
    return certain, _SPELLED_OUT.intersection(_MARKER.findall(source)) - certain


def may_have_tests(source: str, stage: str) -> bool:
    """Whether a test file with this text can contain a test of the stage."""
    certain, possible = _markers_in(source)
    possible.add("long")  # helpers add it too
    return any(
        is_in_stage(certain.union(added), stage)
        for count in range(len(possible) + 1)
        for added in itertools.combinations(possible, count)
    )


def markers_of(item: pytest.Item) -> set[str]:
    return {mark.name for mark in item.iter_markers()}


# ---------------------------------------------------------------------- hooks


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--stage", choices=STAGES, help="run only the tests of this stage")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    stage = config.option.stage
    if stage and collection_path.match("test_*.py"):
        return None if may_have_tests(collection_path.read_text(), stage) else True
    return None


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    selected, deselected = [], []
    for path, of_file in itertools.groupby(items, lambda item: item.path):
        certain, possible = _markers_in(path.read_text())
        for item in of_file:
            markers = markers_of(item)
            if wrong := (markers & _SPELLED_OUT | certain) - possible - (markers & certain):
                raise pytest.UsageError(
                    f"{item.nodeid}: the file's text does not show whether the test has the marker "
                    f"`{min(wrong)}`; see tests/support/stages.py"
                )
            is_selected = not config.option.stage or is_in_stage(markers, config.option.stage)
            (selected if is_selected else deselected).append(item)
    config.hook.pytest_deselected(items=deselected)
    items[:] = selected
