"""Tools for users who test their own applications. Servers and clients never use them.

`TemporaryCluster` runs real nodes for the duration of a `with` block. You can kill, pause or
partition each `TemporaryNode`. With pytest, use the fixtures `quorate_node` and `quorate_cluster`.
See docs/develop/testing.md for examples.

`Simulation`, or the fixture `simulation`, runs a replicated class in virtual time and injects
faults. See docs/develop/embedding/index.md#a-test-with-crashes.

`temporary` and `proxies` implement the real clusters, `classes` the simulation, and `pytest_plugin`
the fixtures. The tools with which Quorate checks itself are in `quorate.verification`.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from quorate.cli.up.cluster_file import LocalClusterError
    from quorate.testing.classes.clients import SimulatedNode
    from quorate.testing.classes.simulation import Simulation, SimulationError, SimulationSummary
    from quorate.testing.temporary.cluster import TemporaryCluster, TemporaryNode

__all__ = [
    "LocalClusterError",
    "SimulatedNode",
    "Simulation",
    "SimulationError",
    "SimulationSummary",
    "TemporaryCluster",
    "TemporaryNode",
]

_HOMES = {
    "LocalClusterError": "quorate.cli.up.cluster_file",
    "SimulatedNode": "quorate.testing.classes.clients",
    "Simulation": "quorate.testing.classes.simulation",
    "SimulationError": "quorate.testing.classes.simulation",
    "SimulationSummary": "quorate.testing.classes.simulation",
    "TemporaryCluster": "quorate.testing.temporary.cluster",
    "TemporaryNode": "quorate.testing.temporary.cluster",
}
"""The module that defines each name. Imports are lazy because every pytest run loads this file."""

if not TYPE_CHECKING:  # a type checker would otherwise accept any name as an attribute

    def __getattr__(name: str) -> object:
        if name not in _HOMES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(import_module(_HOMES[name]), name)

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})
