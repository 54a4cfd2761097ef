"""Fixtures with real processes, for the tests of all folders."""

import contextlib
import itertools

import pytest
from tests.support import running
from tests.support.cluster import ProcessCluster
from tests.support.machines import Machines


@pytest.fixture
def start_cluster(tmp_path):
    """Starts clusters, which end with the test."""
    with contextlib.ExitStack() as stack:
        numbers = itertools.count()

        def start(*, nodes=3, serve_options=()):
            directory = tmp_path / f"cluster-{next(numbers)}"
            cluster = stack.enter_context(
                ProcessCluster(directory, nodes=nodes, serve_options=serve_options)
            )
            cluster.start()
            return cluster

        yield start


@pytest.fixture
def machines(request, tmp_path):
    """Machines without nodes; nodes that the test starts on them end with it.

    `SERVE_OPTIONS` counts as for `shared_cluster`.
    """
    serve_options = getattr(request.module, "SERVE_OPTIONS", ())
    with Machines(tmp_path / "machines", serve_options=serve_options) as machines:
        yield machines


@pytest.fixture(scope="module")
def shared_cluster(request, tmp_path_factory):
    """One cluster for the tests of a file that leave it as they found it.

    A file may set options of its nodes as `SERVE_OPTIONS`.
    """
    directory = tmp_path_factory.mktemp("shared") / "cluster"
    serve_options = getattr(request.module, "SERVE_OPTIONS", ())
    with ProcessCluster(directory, serve_options=serve_options) as cluster:
        cluster.start()
        yield cluster


@pytest.fixture
def healed_cluster(shared_cluster):
    """The shared cluster for tests that kill nodes: all nodes run again and have caught up."""
    shared_cluster.start()
    shared_cluster.wait_until_caught_up()
    return shared_cluster


@pytest.fixture
def key(request):
    """A key that only this test uses."""
    return str(request.node.name)


@pytest.fixture(scope="session")
def quorate():
    """Runs `quorate ARGUMENTS...` to its end."""
    return running.quorate
