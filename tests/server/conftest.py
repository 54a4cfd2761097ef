"""A node's directory and server, and the event loop that production has."""

import asyncio

import pytest
import uvloop
from tests.server.loop_server import ONLY, LoopServer, WatchedDisk

from quorate.runtime.files.disk import DirectoryDisk
from quorate.storage.store import Store

HANG_S = 300.0
"""A test that waits for longer waits for ever: no machine is that busy."""


@pytest.fixture
def disk(tmp_path):
    """A new directory."""
    with DirectoryDisk(tmp_path / "data", create=True) as directory:
        yield WatchedDisk(directory)


@pytest.fixture
def new_store(disk):
    """Opens the directory as that of the only node of a cluster, which is made if need be."""
    stores = []

    def new(*, segment_size=1024 * 1024):
        if not disk.names():
            Store.initialize(
                disk,
                cluster_id="c",
                node=ONLY.id,
                data_id="d",
                members=(ONLY,),
                segment_size=segment_size,
            )
        stores.append(Store.open(disk, segment_size=segment_size))
        return stores[-1]

    yield new
    for store in stores:
        store.close()


@pytest.fixture
def new_server(new_store):
    """Makes a server of the directory, to be entered on the event loop of the test."""

    def new(*, limits=None, snapshots=None, segment_size=1024 * 1024):
        return LoopServer(new_store(segment_size=segment_size), limits, snapshots)

    return new


@pytest.fixture
def run_on_loop():
    """Runs a test's coroutine on an event loop as production has it."""

    def run(test):
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            runner.run(test())

    return run
