"""S3 for commands: they wait for a busy bucket, and a backup can be an object in one."""

from typing import NamedTuple, Self

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.archive.object_store import NoSuchObjectError, ObjectStore
from quorate.cli.common.terminal import print_warning
from quorate.runtime.stores.location import open_store
from quorate.runtime.stores.objects import is_name
from quorate.runtime.stores.retries import Patience

STORE_TIMEOUT_S = 300.0
"""How long one request is repeated while the bucket is busy or absent."""
FIRST_CONTACT_S = 15.0
"""The shorter limit before the server's first answer: its address may be wrong."""


def open_patient_store(location: str) -> ObjectStore:
    """Like `open_store`, but raises `CommandFailure`."""
    try:
        return open_store(location, Patience(STORE_TIMEOUT_S, FIRST_CONTACT_S, print_warning))
    except ValueError as error:
        raise CommandFailure(str(error), ExitStatus.USAGE) from error


def is_bucket(location: str) -> bool:
    return location.lower().startswith("s3://")


class BucketObject(NamedTuple):
    """An object that an address such as `s3://BUCKET/FOLDER/NAME` names; it need not exist."""

    folder: ObjectStore
    name: str

    @classmethod
    def at(cls, address: str) -> Self | None:
        """Returns None if the address can only be that of a bucket or a folder."""
        folder, _, name = address.rpartition("/")
        if address.count("/") < 3 or not is_name(name):
            return None
        open_patient_store(address)  # checks all of the address
        return cls(open_patient_store(folder), name)

    def exists(self) -> bool:
        """Raises `ArchiveError`."""
        try:
            with self.folder.open(self.name):
                return True
        except NoSuchObjectError:
            return False
