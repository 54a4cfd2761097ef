"""The pytest plugin that gives users' tests a Quorate node, a cluster or a simulation.

pytest finds this module through its entry point, and loads it in every run wherever Quorate is
installed. The module therefore imports the rest of Quorate only inside fixtures, and uses only
features that old pytest releases also support.
"""

from __future__ import annotations

import contextlib
import os
import shlex
import sys
from importlib.machinery import ModuleSpec, PathFinder
from typing import TYPE_CHECKING

import pytest

from quorate import testing

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

_OPTIONS = "quorate_serve_options"


class _PlainImporter:
    """Imports Quorate's modules without pytest's assertion rewriting.

    pytest rewrites the assertions of every package that provides a plugin. That would recompile
    each module, and slow down the assertions in a simulated or embedded node.
    """

    def find_spec(self, name: str, path: Sequence[str] | None, *_: object) -> ModuleSpec | None:
        return PathFinder.find_spec(name, path) if name.startswith("quorate.") else None


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    importer = _PlainImporter()
    sys.meta_path.insert(0, importer)
    early_config.add_cleanup(lambda: sys.meta_path.remove(importer))


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addini(_OPTIONS, "options of `quorate serve` for the fixtures' nodes", type="args")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> None:
    """Adds the logs of all nodes in a failed test's fixtures to the test report."""
    if call.excinfo is None or call.when == "teardown":
        return
    if "quorate.testing.temporary.cluster" not in sys.modules:
        return
    nodes: list[testing.TemporaryNode] = []
    for value in (getattr(item, "funcargs", None) or {}).values():
        if isinstance(value, testing.TemporaryNode):
            nodes.append(value)
        elif isinstance(value, testing.TemporaryCluster):
            with contextlib.suppress(RuntimeError):  # the cluster is not running
                nodes += value.nodes
    for node in dict.fromkeys(nodes):
        with contextlib.suppress(RuntimeError):  # the node's cluster has stopped
            item.add_report_section(call.when, f"Quorate node {node.id}", node.report())


# ---------------------------------------------------------------------- virtual time


@pytest.fixture
def simulation(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> testing.Simulation:
    """Runs a replicated class and its clients on a simulated cluster with injected faults."""
    file = os.path.relpath(request.path, request.config.invocation_params.dir)
    test = f"{file}::{str(request.node.nodeid).partition('::')[2]}"
    return testing.Simulation(
        command=f"pytest {shlex.quote(test)}", pages=tmp_path_factory.getbasetemp()
    )


# ---------------------------------------------------------------------- real processes


@pytest.fixture
def quorate_node(_quorate_single: testing.TemporaryCluster) -> Iterator[testing.TemporaryNode]:
    """A Quorate node shared by all tests. Each test finds it running and in a clean state."""
    with _quorate_single.fresh() as cluster:
        yield cluster.nodes[0]


@pytest.fixture
def quorate_cluster(
    quorate_session_cluster: testing.TemporaryCluster,
) -> Iterator[testing.TemporaryCluster]:
    """A three-node Quorate cluster shared by all tests. It is repaired and reset for each test."""
    with quorate_session_cluster.fresh() as cluster:
        yield cluster


@pytest.fixture(scope="session")
def quorate_session_node(_quorate_single: testing.TemporaryCluster) -> testing.TemporaryNode:
    """The same node as `quorate_node`, but without the reset, for wider-scoped fixtures."""
    return _quorate_single.nodes[0]


@pytest.fixture(scope="session")
def quorate_session_cluster(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[testing.TemporaryCluster]:
    """The same cluster as `quorate_cluster`, but without the reset, for wider-scoped fixtures."""
    with _new_cluster(3, pytestconfig, tmp_path_factory) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def _quorate_single(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[testing.TemporaryCluster]:
    with _new_cluster(1, pytestconfig, tmp_path_factory) as cluster:
        yield cluster


def _new_cluster(
    nodes: int, config: pytest.Config, directories: pytest.TempPathFactory
) -> testing.TemporaryCluster:
    # Use pytest's temporary directory, which a later run cleans up if this run is killed.
    return testing.TemporaryCluster(
        nodes, serve_options=config.getini(_OPTIONS), parent_dir=directories.getbasetemp()
    )
