"""Warnings about events that cannot be reported to a caller."""

import logging

from quorate.client.core.errors import NotExecutedError

log = logging.getLogger("quorate.client")


def note_cancelled_pop(outcome: BaseException | None) -> None:
    """Logs how a cancelled pop has ended, unless it has left its key as it was."""
    if not isinstance(outcome, NotExecutedError):
        log.warning("a cancelled pop may have lost an element: %r", outcome)
