"""Notes states of the nodes at random times."""

import asyncio
import contextlib
import random
from typing import NamedTuple

from tests.integration.load import Workers

from quorate.client.connection.ask import NoAnswerError, ask, ask_statuses
from quorate.runtime.clock import wall_clock_ms

POLL_S = 0.25
NOTES_PER_POLL = 0.5
_TIMEOUT_S = 2.0
_NEVER_TRUE = {"archive-begun-anew", "archive-stopped", "data-files-missing", "options-unusable"}
"""No fault of these runs removes an object or a file."""


class Note(NamedTuple):
    """A node's answer to `DEBUG STATE`, and when it came."""

    last: int
    digest: str
    date_ms: int


class Observer(Workers):
    """Asks the nodes until the context is left.

    Attributes:
        notes: in the order of their dates.
        troubles: the failures of the store that nodes have reported.
        false_alarms: findings that no fault explains.
    """

    def __init__(self, servers, seed):
        self.notes = []
        self.troubles = set()
        self.false_alarms = set()
        self._servers = servers
        self._rng = random.Random(seed)
        super().__init__([self._run])

    def _run(self, _number):
        while not self.stopping.wait(POLL_S * self._rng.uniform(0.5, 1.5)):
            asyncio.run(self._poll())

    async def _poll(self):
        statuses = list(filter(None, await ask_statuses(self._servers, timeout_s=_TIMEOUT_S)))
        archiving = [status for status in statuses if status.archive is not None]
        self.troubles |= {status.archive.trouble for status in archiving} - {""}
        findings = [each for status in statuses for each in status.findings or ()]
        self.false_alarms |= {each.cause for each in findings if each.name in _NEVER_TRUE}
        if archiving and self._rng.random() < NOTES_PER_POLL:
            await self._note(self._rng.choice(archiving).client_address)

    async def _note(self, server):
        with contextlib.suppress(NoAnswerError):
            last, digest = await ask(server, b"DEBUG", b"STATE", timeout_s=_TIMEOUT_S)
            self.notes.append(Note(last, digest.decode(), wall_clock_ms()))
