"""Creating a data directory where something else is in the way."""

import pytest

from quorate.runtime.files.disk import DirectoryDisk
from quorate.storage.errors import DirectoryAccessError


@pytest.mark.parametrize("name", ["file", "file/data", "link", "link/data"])
def test_a_file_or_a_broken_link_is_not_reported_as_lost_data(tmp_path, name):
    (tmp_path / "file").touch()
    (tmp_path / "link").symlink_to("unmounted")
    with pytest.raises(DirectoryAccessError, match="Not a directory"):
        DirectoryDisk(tmp_path / name, create=True)
