"""What only the store in a folder does: modes, temporary files, empty folders, errors."""

import errno
import os
import resource
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorate.archive.object_store import ArchiveError
from quorate.runtime.stores.directory import ABANDONED_AFTER_S, DirectoryStore
from quorate.storage.readables import ReadableBytes

DATA = ReadableBytes(b"data")


def below(folder):
    return sorted(str(path.relative_to(folder)) for path in folder.rglob("*"))


def test_only_put_makes_folders(tmp_path):
    store = DirectoryStore(tmp_path / "archive")
    store.remove(["a/b"])
    assert (store.directories(), list(store.objects("a/")), store.read("a/b")) == ([], [], None)
    assert below(tmp_path) == []


def test_others_cannot_read(tmp_path):
    before = os.umask(0)
    try:
        DirectoryStore(tmp_path / "new/archive").put("a/b/c", DATA)
    finally:
        os.umask(before)
    assert {path.stat().st_mode & 0o777 for path in tmp_path.rglob("*")} == {0o750, 0o640}


def test_file_that_a_crash_left_is_hidden_and_later_removed(tmp_path):
    program = """
import os, pathlib, sys
from quorate.runtime.stores.directory import DirectoryStore
class Source:
    size = 10_000_000
    def read_at(self, offset, length):
        return os._exit(0) if offset else bytes(length)
DirectoryStore(pathlib.Path(sys.argv[1])).put("a/snapshots/1", Source())
"""
    subprocess.run([sys.executable, "-c", program, tmp_path], check=True)
    (left,) = (tmp_path / "a").iterdir()
    store = DirectoryStore(tmp_path)
    assert (store.directories(), list(store.objects(""))) == ([], [])
    store.put("a/log/1", DATA)
    assert left.exists()  # its writer may still run

    foreign = tmp_path / "a/.keep"
    foreign.touch()
    for path in (left, foreign):
        os.utime(path, (path.stat().st_mtime - 2 * ABANDONED_AFTER_S,) * 2)
    DirectoryStore(tmp_path).put("a/log/2", DATA)
    assert below(tmp_path) == ["a", "a/.keep", "a/log", "a/log/1", "a/log/2"]


def test_remove_takes_empty_folders_away(tmp_path):
    store = DirectoryStore(tmp_path)
    for name in ("a/b/c/1", "a/b/d/1", "a/e/1"):
        store.put(name, DATA)
    store.remove(["a/b/c/1", "a/b/d/1"])
    assert below(tmp_path) == ["a", "a/e", "a/e/1"]
    store.remove(["a/e/1"])
    assert tmp_path.is_dir()
    assert below(tmp_path) == []


@pytest.mark.long
def test_put_and_listing_survive_the_removal_of_their_folders(tmp_path):
    def work(number):
        store, name = DirectoryStore(tmp_path), f"a/b/c/{number}"
        for _ in range(25):
            store.put(name, DATA)
            assert (name, 4) in list(store.objects("a/"))
            store.remove([name])

    with ThreadPoolExecutor(3) as threads:
        list(threads.map(work, range(3)))


def test_listing_does_not_enter_folders_before_its_start(tmp_path):
    store = DirectoryStore(tmp_path)
    for name in ("a/1/x", "a/2/x"):
        store.put(name, DATA)
    (tmp_path / "a/1/loop").symlink_to("loop")
    assert list(store.objects("a/", after="a/2/")) == [("a/2/x", 4)]
    with pytest.raises(ArchiveError, match="cannot list"):
        list(store.objects("a/"))


def test_what_is_no_object_is_not_listed(tmp_path):
    for folder in ("lost+found", ".snapshot", "a", "empty"):
        (tmp_path / folder).mkdir()
    for file in ("lost+found/1", ".snapshot/1", "a/.DS_Store", "a/größe", "a/1"):
        (tmp_path / file).touch()
    os.mkfifo(tmp_path / "a/pipe")
    store = DirectoryStore(tmp_path)
    assert (store.directories(), list(store.objects(""))) == (["a"], [("a/1", 0)])


def test_file_in_place_of_the_folder_is_not_an_empty_store(tmp_path):
    (tmp_path / "file").touch()
    store = DirectoryStore(tmp_path / "file")
    for call in (
        store.directories,
        lambda: list(store.objects("a/")),
        lambda: store.read("a/b"),
        lambda: store.put("a/b", DATA),
        lambda: store.remove(["a/b"]),
    ):
        with pytest.raises(ArchiveError, match=r"/file\S*: Not a directory.*correct the path"):
            call()


@pytest.mark.long
def test_write_that_fails_leaves_no_file(tmp_path):
    program = """
import pathlib, sys
from quorate.runtime.stores.directory import DirectoryStore
from quorate.storage.readables import ReadableBytes
DirectoryStore(pathlib.Path(sys.argv[1])).put("object", ReadableBytes(bytes(20_000_000)))
"""
    ended = subprocess.run(
        [sys.executable, "-c", program, tmp_path],
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (1_000_000, 1_000_000)),
        capture_output=True,
        text=True,
        check=False,
    )
    assert f"ArchiveError: cannot write {tmp_path}/object: File too large. Raise" in ended.stderr
    assert below(tmp_path) == []


def test_file_that_another_machine_removes_from_nfs_is_gone(tmp_path, monkeypatch):
    """Only NFS reports `ESTALE`, so the test has to stand in for the system call."""
    store = DirectoryStore(tmp_path)
    store.put("a/1", DATA)
    store.put("a/2", DATA)
    stat, stale_paths = os.stat, [f"{tmp_path}/a/1"]

    def stat_on_nfs(path, **options):
        if path not in stale_paths:
            return stat(path, **options)
        stale_paths.remove(path)
        (tmp_path / "a/1").unlink(missing_ok=True)
        raise OSError(errno.ESTALE, os.strerror(errno.ESTALE))

    monkeypatch.setattr(os, "stat", stat_on_nfs)
    assert list(store.objects("a/")) == [("a/2", 4)]
    stale_paths += [f"{tmp_path}/a/2"] * 2
    with pytest.raises(ArchiveError, match="mount it again"):
        list(store.objects("a/"))
