"""The core of a connection that must stay with one node, as for `MONITOR` or `CLIENT TRACKING`.

It finds and greets a node like any other. Then it passes everything on unchanged, and ends when
that node fails. Nothing is sent twice, and no session protects its writes.
"""

import random
from collections import deque
from collections.abc import Callable
from typing import Any

from quorate.client.core.engine.connections import Unanswered
from quorate.client.core.engine.interface import ClerkReady
from quorate.client.core.engine.route import Route
from quorate.client.core.engine.routed import RoutedCore
from quorate.client.core.errors import ClerkError, NotExecutedError, OutcomeUnknownError
from quorate.client.core.pipelines.replies import value_of
from quorate.client.core.pipelines.requests import Words
from quorate.client.core.pipelines.waiting import blocking_command

_NO_LIMIT_US = 10**12


class PinnedLink(RoutedCore):
    """`is_push` tells what answers no command. The owner bounds what it sends and leaves unread."""

    def __init__(self, route: Route, rng: random.Random, is_push: Callable[[Any], bool]) -> None:
        super().__init__(route, rng)
        self.unread: deque[Any] = deque()
        self.failure: ClerkError | None = None
        """Why it has ended."""
        self._is_push = is_push
        self._unsent: deque[Words] = deque()
        self._number: int | None = None

    def submit(self, command: Words, now: int) -> None:
        """Sends a command that has one reply."""
        self._now = now
        self._unsent.append(command)

    def close(self, now: int) -> None:
        self.failure = self.failure or NotExecutedError("the connection is closed")
        self.disconnected(now)

    def received(self, connection: int, reply: Any, now: int) -> None:
        self._now = now
        if connection == self._number:
            self.unread.append(reply)
            if self._is_push(reply):
                self.progressed(connection, now)
                return
        self._connections.received(connection, value_of(reply), now)

    def deadline(self) -> int | None:
        return self._connections.deadline(has_work=self._is_searching)

    def take_ready(self) -> ClerkReady:
        connections = self._connections
        self._lost(connections.advance(self._now, has_work=self._is_searching))
        self.failure = self.failure or connections.take_denial(self._now)
        if self.failure is not None:
            connections.reset(self._now)
        self._number = connections.current_number
        while self._unsent and connections.can_send:
            command = self._unsent.popleft()
            connections.send_alone(command, tuple(command), self._now)
            if (blocking := blocking_command(command)) is not None:
                connections.expect_silence(self._now + (blocking.timeout_us or _NO_LIMIT_US))
        return connections.take_ready([])

    @property
    def _is_searching(self) -> bool:
        return self._number is None and self.failure is None

    def _lost(self, unanswered: Unanswered) -> None:
        if self.failure is None and self._number not in {None, self._connections.current_number}:
            kind = OutcomeUnknownError if unanswered else NotExecutedError
            self.failure = kind(self._connections.last_failure or "the connection was lost")
