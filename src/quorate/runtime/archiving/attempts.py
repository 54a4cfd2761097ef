"""Work on the archive that is repeated until it succeeds, with one warning for each outage."""

import logging
from collections.abc import Awaitable

from quorate.archive.object_store import ArchiveError
from quorate.storage.errors import StorageError

log = logging.getLogger("quorate")


class Attempts:
    """The attempts at one kind of work.

    Args:
        action: names it in the log, such as `archive the log`.

    Attributes:
        trouble: why the last attempt has failed; empty if it has not.
    """

    def __init__(self, action: str) -> None:
        self._action = action
        self.trouble = ""

    async def run(self, work: Awaitable[None]) -> bool:
        """Returns whether the work has succeeded."""
        is_first_failure = not self.trouble
        try:
            await work
        except (ArchiveError, StorageError) as error:
            self.trouble = str(error)
            if is_first_failure:
                log.warning("the node cannot %s, and will try again: %s", self._action, error)
        except Exception as error:  # the store's library may raise anything; clients go on
            self.trouble = f"unexpected failure: {error!r}"
            if is_first_failure:
                log.exception("the node cannot %s, and will try again", self._action)
        else:
            if self.trouble:
                log.info("the node can %s again", self._action)
            self.trouble = ""
        return not self.trouble
