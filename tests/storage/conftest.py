"""`disk`: one in memory, which can fail, and one in a real directory."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.runtime.files.disk import DirectoryDisk
from quorate.simulator.machines.memory_disk import MemoryDisk
from quorate.storage.disk import Disk


@pytest.fixture(params=["memory", "directory"])
def disk(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Disk]:
    if request.param == "memory":
        yield MemoryDisk()
    else:
        with DirectoryDisk(tmp_path) as directory:
            yield directory
