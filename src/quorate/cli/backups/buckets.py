"""S3 access for CLI commands: retrying while a bucket is busy, and addressing a backup object."""

from typing import NamedTuple, Self

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.archive.object_store import NoSuchObjectError, ObjectStore
from quorate.cli.common.terminal import print_warning
from quorate.runtime.stores.location import open_store
from quorate.runtime.stores.objects import is_name
from quorate.runtime.stores.retries import Patience

STORE_TIMEOUT_S = 300.0
"""How long a request is retried while the bucket is busy or unreachable."""
FIRST_CONTACT_S = 15.0
"""A shorter limit that applies until the server first answers, since its address may be wrong."""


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

    directory: ObjectStore
    name: str

    @classmethod
    def at(cls, address: str) -> Self | None:
        """Parses an object's address; returns None if it can only name a bucket or a directory."""
        directory, _, name = address.rpartition("/")
        if address.count("/") < 3 or not is_name(name):
            return None
        open_patient_store(address)  # validates the whole address
        return cls(open_patient_store(directory), name)

    def exists(self) -> bool:
        """Whether the object exists. Raises `ArchiveError` if the request fails."""
        try:
            with self.directory.open(self.name):
                return True
        except NoSuchObjectError:
            return False
