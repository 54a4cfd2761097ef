"""Work on the archive that is repeated until it succeeds. Its failures become findings."""

import logging
from collections.abc import Awaitable

from quorate.archive.object_store import ArchiveError
from quorate.storage.errors import StorageError

log = logging.getLogger("quorate")


class RepeatedWork:
    """One kind of work, and how its last attempt has ended.

    Args:
        name: the name of the work, for `ArchiveStatus.failed_work`.

    Attributes:
        error: why the last attempt has failed; empty if it has not.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self.error = ""

    async def run(self, work: Awaitable[None]) -> bool:
        """Returns whether the work has succeeded."""
        is_first_failure = not self.error
        try:
            await work
        except (ArchiveError, StorageError) as error:
            self.error = str(error)
        except Exception as error:  # the store's library may raise anything; clients go on
            self.error = f"unexpected failure: {error!r}"
            if is_first_failure:
                log.exception("the node cannot archive, and will try again")
        else:
            self.error = ""
        return not self.error
