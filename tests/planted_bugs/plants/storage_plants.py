"""Bugs planted in the storage code and in the disk."""

import contextlib

import msgspec
import pytest

from quorate.simulator.machines.memory_disk import MemoryDisk, MemoryFile
from quorate.storage import frames, identity, recovery, segments, wal
from quorate.storage.errors import DiskFailedError, DiskFullError
from quorate.storage.segments import Segment
from quorate.storage.wal import WriteAheadLog
from quorate.verification.torture.faulty_disk import FaultyDisk, FaultyFile


def nothing_synced(patches):
    patches.setattr(MemoryFile, "sync", lambda _self: None)


def log_not_synced(patches):
    def without_sync(self):
        self._has_unsynced = False

    patches.setattr(WriteAheadLog, "sync", without_sync)


def directory_not_synced(patches):
    patches.setattr(MemoryDisk, "sync_directory", lambda _self: None)


def segment_name_not_synced(patches):
    begin_segment = segments.begin_segment

    def without_sync(disk, name, file, *, number, header, sequence):
        with pytest.MonkeyPatch.context() as inner:
            inner.setattr(MemoryDisk, "sync_directory", lambda _self: None)
            return begin_segment(disk, name, file, number=number, header=header, sequence=sequence)

    patches.setattr(wal, "begin_segment", without_sync)


def identity_name_not_synced(patches):
    save = identity.save_identity

    def without_sync(disk, whose):
        with pytest.MonkeyPatch.context() as inner:
            inner.setattr(MemoryDisk, "sync_directory", lambda _self: None)
            save(disk, whose)

    patches.setattr("quorate.storage.store.save_identity", without_sync)


def torn_tail_not_cut(patches):
    patches.setattr(MemoryFile, "truncate", lambda _self, _size: None)


def failed_sync_repeated(patches):
    sync = Segment.sync

    def persistent(self):
        try:
            sync(self)
        except DiskFailedError:
            sync(self)

    patches.setattr(Segment, "sync", persistent)


def failed_syncs_ignored(patches):
    """On the disk of `quorate torture`."""
    sync = FaultyFile.sync

    def careless(self):
        with contextlib.suppress(DiskFailedError):
            sync(self)

    patches.setattr(FaultyFile, "sync", careless)
    patches.setattr(FaultyDisk, "sync_directory", lambda _self: None)


def recovered_log_not_synced(patches):
    mend = wal._make_durable

    def without_sync(disk, log):
        with pytest.MonkeyPatch.context() as inner:
            inner.setattr(MemoryFile, "sync", lambda _self: None)
            return mend(disk, log)

    patches.setattr(wal, "_make_durable", without_sync)


def new_segment_lacks_vote(patches):
    begin_segment = segments.begin_segment

    def without_vote(disk, name, file, *, number, header, sequence):
        header = msgspec.structs.replace(header, voted_for=None)
        return begin_segment(disk, name, file, number=number, header=header, sequence=sequence)

    patches.setattr(wal, "begin_segment", without_vote)


def boot_not_counted(patches):
    patches.setattr(identity.Identity, "with_next_boot", lambda self, _release: self)


def full_disk_ignored(patches):
    """A write that did not fit counts as written."""
    write_at = MemoryFile.write_at

    def careless(self, offset, data):
        with contextlib.suppress(DiskFullError):
            write_at(self, offset, data)

    patches.setattr(MemoryFile, "write_at", careless)


def checksum_not_checked(patches):
    """Bodies that cannot be decoded and wrong sequence numbers are still noticed."""
    patches.setattr(frames, "_crc_of", lambda _data: 0)
    patches.setattr(frames, "_extend_crc", lambda _checksum, _data: 0)


def torn_tail_called_corruption(patches):
    scan = frames.scan_frames

    def strict(data):
        found = scan(data)
        if isinstance(found.tail, frames.TornTail):
            return frames.FrameScan(found.frames, frames.Damage(found.tail.offset, "a torn frame"))
        return found

    patches.setattr(recovery, "scan_frames", strict)


def corruption_called_torn_tail(patches):
    """Any damaged frame of the last segment ends the log."""
    scan = frames.scan_frames

    def lenient(data):
        found = scan(data)
        if isinstance(found.tail, frames.Damage):
            return frames.FrameScan(found.frames, frames.TornTail(found.tail.offset))
        return found

    patches.setattr(recovery, "scan_frames", lenient)
