"""Settings of Hypothesis, time limits, parallel runs, and the fixture for networks.

By default Hypothesis tries the same examples every time, so a new failure comes from the present
change. It has no time limits, because a busy machine is not a bug. `--hypothesis-profile=night`
searches longer, for new examples.
"""

import contextlib
import gc
import itertools
import signal
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings
from tests.support.event_loops import pytest_asyncio_loop_factories
from tests.support.networks import Network, why_impossible
from tests.support.processor_time import limit_real_time, pytest_addoption, pytest_runtest_call

from quorate.compilation import IS_COMPILED

__all__ = ["pytest_addoption", "pytest_asyncio_loop_factories", "pytest_runtest_call"]  # hooks
pytest_plugins = ["tests.support.fixtures", "tests.support.soak"]

settings.register_profile(
    "always", deadline=None, suppress_health_check=[HealthCheck.too_slow], print_blob=True
)
settings.register_profile("day", settings.get_profile("always"), derandomize=True)
settings.register_profile("night", settings.get_profile("always"), max_examples=2000)
settings.load_profile("day")


@pytest.hookimpl(tryfirst=True)  # xdist reads the groups in this hook too
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Runs files with real processes in parallel, but those with the marker `load` one by one.

    Two tests under load would disturb each other's measurements. The tests of a file may share
    nodes, so a file is never split.

    Tests for the other build of the core, compiled or interpreted, are deselected.
    """
    other = "interpreted" if IS_COMPILED else "compiled"
    config.hook.pytest_deselected(items=[item for item in items if item.get_closest_marker(other)])
    items[:] = [item for item in items if not item.get_closest_marker(other)]
    for item in items:
        if item.get_closest_marker("processes"):
            is_load = item.get_closest_marker("load") is not None
            file_name = f"{item.path.parent.name}.{item.path.stem}"
            item.add_marker(pytest.mark.xdist_group("load" if is_load else file_name))
    limit_real_time(items)
    check_process_files(items)


def check_process_files(items: list[pytest.Item]) -> None:
    """The Makefile finds these files by their text, and would skip any other in silence."""
    for path in {item.path for item in items if item.get_closest_marker("processes")}:
        if "mark.processes" not in path.read_text("utf-8"):
            raise pytest.UsageError(f"{path}: write `pytest.mark.processes` in this file itself")


def pytest_sessionstart() -> None:
    # A shell starts background jobs with SIGINT ignored, which the tests' programs would inherit.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_collection_finish() -> None:
    """Keeps modules and tests out of garbage collections, each of which would take 0.4 s."""
    gc.freeze()


@pytest.fixture
def new_network(tmp_path: Path) -> Iterator[Callable[[int], Network]]:
    """Makes networks with as many hosts as wanted; they end with the test."""
    reason = why_impossible()
    if reason is not None:
        pytest.skip(reason)
    with contextlib.ExitStack() as stack:
        numbers = itertools.count(1)

        def new(hosts: int) -> Network:
            directory = tmp_path / f"network-{next(numbers)}"
            return stack.enter_context(Network(hosts, directory))

        yield new
