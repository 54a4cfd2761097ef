"""The marker that keeps a quarantined node from serving its data after a restart."""

import random

import pytest

from quorate.protocol.status import Quarantine
from quorate.simulator.machines.memory_disk import MemoryDisk
from quorate.storage.quarantine import load_quarantine, remove_quarantine, save_quarantine

QUARANTINE = Quarantine("its data differs from that of nodes 1 and 3 at index 812", since_ms=7)


@pytest.mark.parametrize("is_full", [False, True])
def test_power_cut_lifts_no_quarantine(is_full):
    for seed in range(20):
        disk = MemoryDisk(capacity=0 if is_full else None)
        save_quarantine(disk, QUARANTINE)
        disk.crash(random.Random(seed))
        found = load_quarantine(disk)
        assert found is not None
        assert is_full or found == QUARANTINE


def test_power_cut_brings_back_no_quarantine():
    for seed in range(20):
        disk = MemoryDisk()
        save_quarantine(disk, QUARANTINE)
        remove_quarantine(disk)
        disk.crash(random.Random(seed))
        assert load_quarantine(disk) is None
