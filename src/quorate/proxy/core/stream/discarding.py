"""Keeps what the proxy must know about commands that it has discarded for lack of memory.

Each discarded command is owed a `NOTEXECUTED` error, so a count is enough for the replies. But the
commands after them must not run in the wrong context: in another database, as another user, or one
by one instead of in their transaction. If that could happen, the connection closes after the
errors.
"""

from typing import Final

from quorate.client.core.pipelines.requests import Words
from quorate.client.core.pipelines.subscriptions import SUBSCRIPTION_COMMANDS
from quorate.proxy.core.stream.open_transaction import OpenTransaction

_CHANGING_CONTEXT: Final = frozenset(
    [
        *b"AUTH CLIENT DISCARD EXEC HELLO MONITOR MULTI QUIT RESET SELECT UNWATCH WATCH".split(),
        *SUBSCRIPTION_COMMANDS,
    ]
)


class DiscardedCommands:
    """Consecutive commands of one client. Its size does not depend on their number."""

    def __init__(self, now: int) -> None:
        self.began_at = now
        self.unanswered = 0
        self._has_lost_context = False
        self._has_ended_transaction = False
        self._is_in_transaction = False  # after a discarded `MULTI`

    def add(self, commands: list[Words]) -> None:
        self.unanswered += len(commands)
        for words in commands:
            if (name := words[0].upper()) not in _CHANGING_CONTEXT:
                continue
            if name == b"MULTI":
                self._is_in_transaction = True
            elif name in {b"EXEC", b"DISCARD"} and len(words) == 1:
                self._has_ended_transaction, self._is_in_transaction = True, False
            else:
                self._has_lost_context = True

    def add_unidentified(self, count: int) -> None:
        """Adds commands whose names were not kept."""
        self.unanswered += count
        self._has_lost_context = True

    def note_replies(self, count: int) -> None:
        assert count <= self.unanswered
        self.unanswered -= count

    def settle(self, transaction: OpenTransaction) -> bool:
        """Ends or aborts a transaction that has lost commands. Returns whether more may follow."""
        if transaction.is_open and self._has_ended_transaction:
            transaction.end()
        elif transaction.is_open:
            transaction.abort()
        is_watch_in_doubt = self._has_ended_transaction and transaction.has_conditions
        return not (self._has_lost_context or self._is_in_transaction or is_watch_in_doubt)
