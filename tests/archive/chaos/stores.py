"""The places of an archive, which can be made unreachable."""

import contextlib

import pytest
from tests.archive.stores.s3_server import Minio, set_variables


class Folder:
    """A link to a folder. During an outage it leads to a file, so every access fails."""

    def __init__(self, directory):
        self._link = directory / "archive"
        self._folder, self._file = directory / "mounted", directory / "unmounted"
        self._folder.mkdir()
        self._file.touch()
        self.location = str(self._link)
        self.come_back()

    def go_away(self):
        self._point_to(self._file)

    def come_back(self):
        self._point_to(self._folder)

    def _point_to(self, target):
        draft = self._link.with_suffix(".new")
        draft.symlink_to(target)
        draft.replace(self._link)


class S3:
    """A bucket of MinIO, which is killed for an outage."""

    def __init__(self, server):
        self.location = server.new_bucket().location
        self.go_away, self.come_back = server.stop, server.start


@contextlib.contextmanager
def open_place(kind, directory):
    """Makes an empty `folder` or `s3`. This process and its children get its variables."""
    directory.mkdir()
    if kind == "folder":
        yield Folder(directory)
        return
    with Minio(directory) as server, pytest.MonkeyPatch.context() as patch:
        set_variables(patch, server.environment)
        yield S3(server)
