"""The faults of a `FaultyDisk`; tests/storage/test_disk_conformance.py covers the rest."""

import shutil
from concurrent.futures import ThreadPoolExecutor
from concurrent.futures import TimeoutError as FutureTimeoutError

import pytest

from quorate.runtime.files.disk import DirectoryDisk
from quorate.storage.disk import SECTOR_SIZE
from quorate.storage.errors import DiskFailedError, DiskFullError
from quorate.verification.torture.faulty_disk import (
    DiskControl,
    DiskFaults,
    FaultyDisk,
    ReportedSpace,
)


@pytest.fixture
def control(tmp_path):
    return DiskControl(tmp_path / "data")


@pytest.fixture
def disk(tmp_path):
    real = DirectoryDisk(tmp_path / "data", create=True)
    with FaultyDisk(real, DiskControl(tmp_path / "data")) as disk:
        yield disk


def test_faults_survive_a_restart(tmp_path, control):
    assert control.faults == DiskFaults()
    for faults in (
        DiskFaults(syncs_fail=True),
        DiskFaults(sync_delay_s=1.5, free_space=ReportedSpace.NO_GROWTH),
    ):
        control.set_faults(faults)
        assert control.faults == faults
        assert DiskControl(tmp_path / "data").faults == faults


def test_unsynced_data_is_in_no_file(tmp_path, disk):
    def content_after_kill():
        with DirectoryDisk(tmp_path / "copy", create=True) as copy:
            shutil.copy(tmp_path / "data" / "b", tmp_path / "copy" / "b")
            return copy.open("b").read_all()

    file = disk.create("a")
    file.write_at(0, b"synced")
    disk.rename("a", "b")
    assert content_after_kill() == b""
    disk.open("b").sync()
    assert content_after_kill() == b"synced"
    file.write_at(3, b"not yet")
    assert (file.read_all(), disk.open("b").read_at(3, 3)) == (b"synnot yet", b"not")
    assert (file.size, content_after_kill()) == (10, b"synced")
    file.close()


def test_failure_is_recorded(disk, control):
    file = disk.create("a")
    file.write_at(0, b"x")
    assert not control.has_failed
    control.set_faults(DiskFaults(free_space=ReportedSpace.NONE))
    with pytest.raises(DiskFullError):
        file.write_at(0, b"y")
    assert control.has_failed
    control.set_faults(DiskFaults(syncs_fail=True))
    assert not control.has_failed
    with pytest.raises(DiskFailedError):
        file.sync()
    assert control.has_failed
    control.clear_failure()
    assert not control.has_failed
    file.close()


def test_failing_syncs(disk, control):
    file = disk.create("a")
    file.write_at(0, b"x")
    control.set_faults(DiskFaults(syncs_fail=True))
    with pytest.raises(DiskFailedError, match=r"failed to sync .*/a: .*injected"):
        file.sync()
    with pytest.raises(DiskFailedError, match="failed to sync"):
        disk.sync_directory()
    control.set_faults(DiskFaults())
    file.sync()
    disk.sync_directory()
    file.close()


def test_delayed_syncs(disk, control):
    file = disk.create("a")
    control.set_faults(DiskFaults(sync_delay_s=3600))
    with ThreadPoolExecutor(2) as threads:
        syncs = [threads.submit(file.sync), threads.submit(disk.sync_directory)]
        for sync in syncs:
            with pytest.raises(FutureTimeoutError):
                sync.result(timeout=0.1)
        control.set_faults(DiskFaults())
        for sync in syncs:
            sync.result(timeout=10)
    file.close()


def test_files_that_cannot_grow(disk, control):
    file = disk.create("a")
    file.preallocate(SECTOR_SIZE)
    control.set_faults(DiskFaults(free_space=ReportedSpace.NO_GROWTH))
    file.write_at(0, b"0" * SECTOR_SIZE)
    with pytest.raises(DiskFullError, match="no space left to write to"):
        file.write_at(SECTOR_SIZE - 2, b"abcd")
    assert file.read_all() == b"0" * (SECTOR_SIZE - 2) + b"ab"  # the part that fits
    with pytest.raises(DiskFullError, match="no space left to preallocate"):
        file.preallocate(SECTOR_SIZE + 1)
    with pytest.raises(DiskFullError, match="no space left to create"):
        disk.create("b")
    assert disk.names() == ["a"]
    control.set_faults(DiskFaults())
    file.write_at(SECTOR_SIZE - 2, b"abcd")
    assert file.size == SECTOR_SIZE + 2
    file.close()


def test_full_disk_writes_half_of_the_sectors(disk, control):
    file = disk.create("a")
    file.write_at(0, b"0" * 2 * SECTOR_SIZE)
    control.set_faults(DiskFaults(free_space=ReportedSpace.NONE))
    with pytest.raises(DiskFullError, match="no space left to write to"):
        file.write_at(2, b"a" * (2 * SECTOR_SIZE - 2))
    assert file.read_all() == b"00" + b"a" * (SECTOR_SIZE - 2) + b"0" * SECTOR_SIZE
    with pytest.raises(DiskFullError, match="no space left to write to"):
        file.write_at(SECTOR_SIZE, b"b" * (SECTOR_SIZE - 1))
    assert file.read_all()[SECTOR_SIZE:] == b"0" * SECTOR_SIZE
    file.close()
