"""Work on the archive that is repeated until it succeeds. Its failures become findings."""

import logging
from collections.abc import Awaitable

from quorate.archive.object_store import ArchiveError
from quorate.storage.errors import StorageError

log = logging.getLogger("quorate")


class Attempts:
    """The attempts at one kind of work.

    Args:
        work: see `ArchiveStatus.failed_work`.

    Attributes:
        work: see above.
        trouble: why the last attempt has failed; empty if it has not.
    """

    def __init__(self, work: str) -> None:
        self.work = work
        self.trouble = ""

    async def run(self, work: Awaitable[None]) -> bool:
        """Returns whether the work has succeeded."""
        is_first_failure = not self.trouble
        try:
            await work
        except (ArchiveError, StorageError) as error:
            self.trouble = str(error)
        except Exception as error:  # the store's library may raise anything; clients go on
            self.trouble = f"unexpected failure: {error!r}"
            if is_first_failure:
                log.exception("the node cannot archive, and will try again")
        else:
            self.trouble = ""
        return not self.trouble
