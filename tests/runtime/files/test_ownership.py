"""Files that root creates for a node. `sudo quorate recover` used to lock the node out."""

import contextlib
import os
import tempfile
from pathlib import Path

import pytest

from quorate.runtime.files.data_directory import MisplacedDataError, naming_misplaced_data
from quorate.runtime.files.disk import DirectoryDisk
from quorate.runtime.files.ownership import ensure_directory
from quorate.runtime.stores.directory import DirectoryStore
from quorate.storage.errors import DirectoryAccessError, StorageError
from quorate.storage.readables import ReadableBytes

USER, GROUP = 65534, 65533

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs two users")


@pytest.fixture
def directory():
    """A directory of the node's user, who cannot reach `tmp_path`."""
    with tempfile.TemporaryDirectory() as name:
        os.chown(name, USER, GROUP)
        yield Path(name)


@contextlib.contextmanager
def as_the_node():
    os.setresgid(GROUP, GROUP, 0)
    os.setresuid(USER, USER, 0)
    try:
        yield
    finally:
        os.setresuid(0, 0, 0)
        os.setresgid(0, 0, 0)


@pytest.mark.parametrize(("owner", "mode"), [(USER, 0o700), (0, 0o2775)], ids=["owned", "fsGroup"])
def test_the_node_can_use_what_root_creates(directory, owner, mode):
    os.chown(directory, owner, GROUP)
    directory.chmod(mode)
    with DirectoryDisk(directory / "new" / "data", create=True) as disk:
        disk.create("file").close()
    DirectoryStore(directory / "archive").put("one/two/three", ReadableBytes(b"x"))
    ensure_directory(directory / "local" / "1")
    created = list(directory.rglob("*"))
    assert {(path.stat().st_uid, path.stat().st_gid) for path in created} == {(owner, GROUP)}
    with as_the_node():
        assert all(os.access(path, os.R_OK | os.W_OK) for path in created)


def test_a_link_to_the_directory_gives_its_owner(directory, tmp_path):
    (tmp_path / "link").symlink_to(directory)
    with DirectoryDisk(tmp_path / "link") as disk:
        disk.create("file").close()
    assert (directory / "file").stat().st_uid == USER


def test_root_follows_no_link_in_the_directory(directory, tmp_path):
    (tmp_path / "private").touch()
    (directory / "link").symlink_to(tmp_path / "private")
    with DirectoryDisk(directory) as disk:
        with pytest.raises(StorageError):
            disk.create("link")
        with pytest.raises(DirectoryAccessError, match="Run this as the node's user"):
            disk.open("link")
    assert (tmp_path / "private").stat().st_uid == 0


@pytest.mark.parametrize("name", ["identity.json", "archive.json"])
def test_a_node_that_is_locked_out_says_what_to_do(directory, name):
    (directory / name).touch(0o600)
    with (
        pytest.raises(MisplacedDataError, match=f"{name} belongs to user 0.*chown -R {USER} "),
        as_the_node(),
        naming_misplaced_data(directory, print),
        DirectoryDisk(directory) as disk,
    ):
        disk.open(name)
