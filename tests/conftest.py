"""Settings of Hypothesis, time limits, parallel runs, and the fixture for networks.

By default Hypothesis tries the same examples every time, so a new failure comes from the present
change. It has no time limits, because a busy machine is not a bug. `--hypothesis-profile=night`
searches longer, for new examples.
"""

import contextlib
import gc
import itertools
import os
import signal
import tempfile
from collections.abc import Callable, Generator, Iterator
from pathlib import Path

import pytest
from benchmarks.harness.networks.hosts import Network, why_impossible
from hypothesis import HealthCheck, settings
from tests.support import forking
from tests.support.event_loops import pytest_asyncio_loop_factories
from tests.support.processor_time import (
    limit_real_time,
    pytest_addoption,
    pytest_runtest_call,
    starts_processes,
)
from tests.support.steady import STEADY_QUORATE, real_timeouts

from quorate.compilation import IS_COMPILED

__all__ = ["pytest_addoption", "pytest_asyncio_loop_factories", "pytest_runtest_call"]  # hooks
pytest_plugins = ["tests.support.fixtures", "tests.support.soak", "tests.support.stages"]

settings.register_profile(
    "always", deadline=None, suppress_health_check=[HealthCheck.too_slow], print_blob=True
)
settings.register_profile("day", settings.get_profile("always"), derandomize=True)
settings.register_profile("night", settings.get_profile("always"), max_examples=2000)
settings.load_profile("day")

_passed = itertools.count()
_RUNTIME_DIRECTORIES = pytest.StashKey[str]()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Lets every other worker import the files in reverse order. The tests are sorted afterwards.

    In a fresh clone, the workers then share the work of compiling the files to bytecode.
    """
    report = yield
    worker = getattr(collector.config, "workerinput", {}).get("workerid", "gw0")
    if isinstance(collector, pytest.Dir) and int(worker.removeprefix("gw")) % 2:
        report.result.reverse()
    return report


@pytest.hookimpl(tryfirst=True)  # xdist reads the groups in this hook too
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselects the tests for the other build of the core, and prepares the rest for workers."""
    other = "interpreted" if IS_COMPILED else "compiled"
    config.hook.pytest_deselected(items=[item for item in items if item.get_closest_marker(other)])
    items[:] = [item for item in items if not item.get_closest_marker(other)]
    # Real clients can leave threads behind, which would disturb tests that measure memory.
    items.sort(key=lambda item: (starts_processes(item), item.path))
    for item in items:
        if (group := group_of(item)) is not None:
            item.add_marker(pytest.mark.xdist_group(group))
    limit_real_time(items)


def group_of(item: pytest.Item) -> str | None:
    """Names the tests that `--dist loadgroup` gives to one worker, in their order."""
    file = f"{item.path.parent.name}.{item.path.stem}"
    if not starts_processes(item):
        return file  # handing out thousands of short tests one by one is slow
    fixtures = item._fixtureinfo.name2fixturedefs.values()  # noqa: SLF001 - no public way
    shares_nodes = any(each[-1].scope == "module" for each in fixtures)
    return f"{file}.shared" if shares_nodes else None


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Applies a test's markers for processes, also to the setup of its shared fixtures."""
    with contextlib.ExitStack() as stack:
        if item.get_closest_marker("real_timeouts") or item.get_closest_marker("serial"):
            stack.enter_context(real_timeouts())
        if starts_processes(item):  # a proxy would find the journals that other tests have left
            directory = tempfile.mkdtemp(dir=item.config.stash[_RUNTIME_DIRECTORIES])
            stack.enter_context(pytest.MonkeyPatch.context()).setenv("RUNTIME_DIRECTORY", directory)
            is_fresh = item.get_closest_marker("fresh_processes")
            stack.enter_context(forking.allowed(is_allowed=not is_fresh))
        return (yield)


def pytest_report_teststatus(
    report: pytest.TestReport, config: pytest.Config
) -> tuple[str, str, str] | None:
    """With `--quiet`, prints a dot for only one in twenty of the tests that pass."""
    if config.get_verbosity() < 0 and report.when == "call" and report.passed:
        return "passed", "" if next(_passed) % 20 else ".", "PASSED"
    return None


def pytest_sessionstart(session: pytest.Session) -> None:
    parent = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)  # proxies may outlive a test
    session.config.stash[_RUNTIME_DIRECTORIES] = parent.name
    session.config.add_cleanup(parent.cleanup)
    # Like the Makefile, prefer the Node.js that `.ci/install-node` has fetched.
    os.environ["PATH"] = f"{session.config.rootpath}/build/nodejs/bin:{os.environ['PATH']}"
    # A shell starts background jobs with SIGINT ignored, which the tests' programs would inherit.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Keeps modules and tests out of garbage collections, which would slow everything down."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(50_000)  # as in a server
        gc.enable()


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
            network = stack.enter_context(Network(hosts, directory))
            for host in network.hosts:
                host.node_program = STEADY_QUORATE
            return network

        yield new
