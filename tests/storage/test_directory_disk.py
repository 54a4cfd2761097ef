"""What only the real disk does: its lock, and errors of the operating system."""

import fcntl
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.runtime.files.disk import LOCK_NAME, DirectoryDisk
from quorate.storage.errors import (
    DirectoryAccessError,
    DirectoryInUseError,
    DiskFullError,
    NoDataError,
)


@pytest.fixture
def public_directory() -> Iterator[Path]:
    """A directory whose parents are open to other users, so that only its own permissions count."""
    with tempfile.TemporaryDirectory() as name:
        path = Path(name)
        path.chmod(0o755)
        yield path


@pytest.fixture
def unprivileged() -> Iterator[None]:
    """Gives up root's right to ignore permissions."""
    if os.geteuid() != 0:
        yield
        return
    os.seteuid(65534)
    yield
    os.seteuid(0)


def test_open_directory_is_locked(tmp_path):
    with (
        DirectoryDisk(tmp_path),
        pytest.raises(DirectoryInUseError, match=f"{tmp_path} is in use by another process"),
    ):
        DirectoryDisk(tmp_path)
    DirectoryDisk(tmp_path).close()


@pytest.mark.long
def test_lock_ends_with_its_process(tmp_path):
    script = (
        "import sys; from quorate.runtime.files.disk import DirectoryDisk; "
        "disk = DirectoryDisk(sys.argv[1]); print('locked', flush=True); sys.stdin.read()"
    )
    with subprocess.Popen(
        [sys.executable, "-c", script, str(tmp_path)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"locked\n"
        with pytest.raises(DirectoryInUseError):
            DirectoryDisk(tmp_path)
        process.kill()
    DirectoryDisk(tmp_path).close()


@pytest.mark.parametrize("is_read_only", [False, True])
@pytest.mark.parametrize("name", [LOCK_NAME, ""], ids=["another machine", "release 0.7.0"])
def test_either_lock_alone_excludes_and_is_excluded(tmp_path, name, is_read_only):
    """Of a node on another machine, a network file system shows only the lock of the file."""
    DirectoryDisk(tmp_path, create=True).close()
    other = os.open(tmp_path / name, os.O_RDONLY)
    with DirectoryDisk(tmp_path, is_read_only=is_read_only), pytest.raises(BlockingIOError):
        fcntl.flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
    fcntl.flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
    with pytest.raises(DirectoryInUseError):
        DirectoryDisk(tmp_path, is_read_only=is_read_only)
    os.close(other)
    DirectoryDisk(tmp_path).close()


def test_only_a_writer_of_a_data_directory_adds_the_lock_file(tmp_path):
    DirectoryDisk(tmp_path).close()
    (tmp_path / "identity.json").touch()
    DirectoryDisk(tmp_path, is_read_only=True).close()
    assert not (tmp_path / LOCK_NAME).exists()
    with DirectoryDisk(tmp_path) as disk:
        assert (tmp_path / LOCK_NAME).exists()
        assert disk.names() == ["identity.json"]


def test_missing_directory_is_refused(tmp_path):
    with pytest.raises(NoDataError, match=r"absent does not exist\. If this node was a member"):
        DirectoryDisk(tmp_path / "absent")
    assert not (tmp_path / "absent").exists()


def test_parents_are_created(tmp_path):
    with DirectoryDisk(tmp_path / "a" / "b", create=True) as disk:
        disk.create("file").close()
    assert (tmp_path / "a" / "b" / "file").exists()
    DirectoryDisk(tmp_path / "a" / "b", create=True).close()


def test_plain_file_is_refused(tmp_path):
    (tmp_path / "file").touch()
    with pytest.raises(DirectoryAccessError, match="Not a directory"):
        DirectoryDisk(tmp_path / "file")
    with pytest.raises(DirectoryAccessError):
        DirectoryDisk(tmp_path / "file" / "below", create=True)


@pytest.mark.usefixtures("unprivileged")
def test_unreadable_directory_is_refused():
    with pytest.raises(DirectoryAccessError, match=r"Permission denied\. User \d+, which"):
        DirectoryDisk("/root" if Path("/root").exists() else "/var/root")


def test_read_only_directory_is_refused(public_directory, request):
    public_directory.chmod(0o555)
    request.getfixturevalue("unprivileged")
    with (
        DirectoryDisk(public_directory) as disk,
        pytest.raises(DirectoryAccessError, match=r"cannot create .*a: Permission denied\. User"),
    ):
        disk.create("a")


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="only Linux has /dev/full")
def test_full_disk_is_reported(tmp_path):
    (tmp_path / "a").symlink_to("/dev/full")
    with DirectoryDisk(tmp_path) as disk:
        file = disk.open("a")
        with pytest.raises(DiskFullError, match=r"a: free some space and start the node again"):
            file.write_at(0, b"x")
        file.close()


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="only Linux has /dev/full")
def test_unsupported_sync_is_reported(tmp_path):
    (tmp_path / "a").symlink_to("/dev/full")  # the device refuses fdatasync
    with DirectoryDisk(tmp_path) as disk:
        file = disk.open("a")
        with pytest.raises(DirectoryAccessError, match=r"cannot sync .*a: .* locks and fsync"):
            file.sync()
        file.close()


def test_preallocation_allocates_blocks(tmp_path):
    with DirectoryDisk(tmp_path) as disk:
        file = disk.create("a")
        file.preallocate(1024 * 1024)
        file.sync()
        file.close()
    assert (tmp_path / "a").stat().st_blocks * 512 >= 1024 * 1024
