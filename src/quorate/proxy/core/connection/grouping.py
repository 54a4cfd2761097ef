"""Groups a client's waiting commands into a *run*, which one request executes.

`pipelines.runs` decides which data commands may be sent together. The proxy adds transactions. It
answers `MULTI` and the queued commands itself, and `EXEC` is a write like any other. So pipelined
transactions share a batch with each other, and with the writes around them.
"""

from collections.abc import Callable
from typing import Final, Protocol

from quorate.client.core.pipelines.replies import RawReply
from quorate.client.core.pipelines.requests import FEW_SCRIPTS, MANY_SCRIPTS, LinkRequest, Words
from quorate.client.core.pipelines.runs import (
    MAX_RUN_COMMANDS,
    BatchRoom,
    Handling,
    end_of_batch,
    end_of_reads,
    handling_of,
)
from quorate.protocol.command_kinds import SCRIPTING
from quorate.proxy.core.connection.context import ClientContext
from quorate.proxy.core.links.client_links import ClientLinks
from quorate.proxy.core.stream.input import ClientInput
from quorate.proxy.core.stream.open_transaction import reply_to_exec
from quorate.proxy.core.takes.kinds import GROUP_READ, Kinds
from quorate.proxy.core.takes.returns import Returns
from quorate.wire.resp_limits import RefusedRequest
from quorate.wire.resp_reply import OK

FIRST_RUN_COMMANDS: Final = 16

_NOT_QUEUED: Final = frozenset(b"DISCARD EXEC MULTI QUIT RESET WATCH".split())
_WRITE: Final = Handling.WRITE
_ALONE: Final = Handling.ALONE
_TOO_LARGE: Final = RefusedRequest("")


class Run:
    """Consecutive commands of one client.

    Invariant: only a run that writes has both `commands` and `own_replies`. A run of reads may end
    early, and its remaining commands must then be returned to the input.
    """

    def __init__(self, commands: list[Words], *, is_write: bool) -> None:
        self.commands = commands
        """What the request contains. Each transaction is one `QUORATE.EXEC`."""
        self.is_write = is_write
        self.transactions: dict[int, list[Words]] = {}
        """The queued commands of each transaction, by its position in `commands`."""
        self.own_replies: list[tuple[int, bytes]] = []
        """The proxy's own replies, each with the number of `commands` before it."""

    def executed(self) -> list[Words]:
        """Returns `commands` with each transaction replaced by the commands in it."""
        if not self.transactions:
            return self.commands
        executed: list[Words] = []
        for position, command in enumerate(self.commands):
            executed += self.transactions.get(position, [command])
        return executed

    def encode(self, answers: list[RawReply]) -> list[bytes]:
        """Returns the client's replies to `commands`, given a node's answers."""
        replies = [answer.data for answer in answers]
        for position in self.transactions:
            replies[position] = reply_to_exec(answers[position])
        return replies

    def with_own_replies(self, replies: list[bytes]) -> list[bytes]:
        """Merges the replies to `commands` with the proxy's own, in the client's order."""
        if not self.own_replies:
            return replies
        merged: list[bytes] = []
        done = 0
        for position, reply in self.own_replies:
            merged += replies[done:position]
            merged.append(reply)
            done = position
        return merged + replies[done:]


class RunOwner(Protocol):
    def note_command(self, words: Words, *, follows_write: bool = False) -> bytes: ...

    def has_time_to_write(self) -> bool: ...


class RunBuilder:
    """Removes runs from one client's input.

    A pop or other take joins only plain writes. If the client has left, the proxy reverses the
    takes, and drops all replies of their run.
    """

    def __init__(
        self,
        owner: RunOwner,
        source: ClientInput,
        context: ClientContext,
        links: ClientLinks,
        kinds: Kinds,
        returns: Returns,
    ) -> None:
        self._owner = owner
        self._input = source
        self._context = context
        self._transaction = context.transaction
        self._links = links
        self._kinds = kinds
        self._returns = returns
        self._max_commands = FIRST_RUN_COMMANDS
        self.max_scripts = FEW_SCRIPTS
        """The limit for the next run; read-only."""
        self._has_left_scripts = False  # in the last run, because of that limit

    def is_transaction_part(self, words: Words) -> bool:
        """Whether a command belongs to a transaction, and needs no request of its own."""
        name, is_pinned = words[0].upper(), self._links.pin is not None
        if not self._transaction.is_open:
            is_multi = name == b"MULTI" and len(words) == 1
            return is_multi and self._context.is_admitted and not is_pinned
        if name != b"EXEC" or len(words) > 1:
            return name not in _NOT_QUEUED
        return not is_pinned and self._transaction.is_plain_write

    def take(self, handling: Handling) -> Run:
        """Removes the next run.

        The first command has this handling. It is a data command, or `is_transaction_part`.
        """
        source = self._input
        if handling is _ALONE or self._transaction.is_open:
            run, room = Run([], is_write=False), BatchRoom(self.max_scripts)
            self._add_to_transaction(run, room)
        elif source.waiting == 1 or self._needs_single_commands:
            return Run([source.take()], is_write=handling is _WRITE)
        else:
            room = BatchRoom(self.max_scripts)
            run = self._first_commands(room, is_write=handling is _WRITE)
            if not run.is_write:
                return run
        if source.waiting and self._may_mix():
            self._extend(run, room)
        self._has_left_scripts = room.has_too_many_scripts
        return run

    def finish(self, run: Run, replies: list[bytes], wanted_bytes: int) -> None:
        """Returns unanswered reads to the input, and sizes the next run's replies."""
        if len(run.commands) > 1 or self._max_commands == 1:
            self._input.rewind(len(run.commands) - len(replies))
            fitting = len(replies) * wanted_bytes // sum(map(len, replies))
            self._max_commands = max(1, min(fitting, 4 * self._max_commands, MAX_RUN_COMMANDS))

    def note_write(self, request: LinkRequest, *, allows_long_runs: bool) -> None:
        """Allows more scripts in the next run if the node has executed a full run without delay."""
        if request.is_slow or request.was_delayed or not allows_long_runs:
            self.max_scripts = FEW_SCRIPTS
        elif self._has_left_scripts:
            self.max_scripts = min(2 * self.max_scripts, MANY_SCRIPTS)
        self._has_left_scripts = False

    @property
    def _needs_single_commands(self) -> bool:
        if (pin := self._links.pin) is None:
            return self._context.skips_reply
        return self._context.is_muted or pin.core.has_caching

    def _may_mix(self) -> bool:
        """Whether a batch may start with reads, and may take further transactions.

        A tracked read has to use the pinned link. And a read must not fail because of a write that
        is too late, or that has to wait for an undelivered take.
        """
        if self._links.pin is not None or self._context.is_muted:
            return False
        return self._owner.has_time_to_write() and self._returns.is_empty

    def _first_commands(self, room: BatchRoom, *, is_write: bool) -> Run:
        """Starts a run with at least one data command."""
        commands = self._peek(self._max_commands)
        end = end_of_batch(commands, 0, room, has_write=False) if is_write or self._may_mix() else 0
        if not is_write and end and self._kinds.first_take(commands) < end:
            end = 0
        is_batch = is_write or end > 0
        if not is_batch:
            end = end_of_reads(commands, 0)
        del commands[max(1, end) :]
        if is_batch and self._links.tracking_pin is not None:
            _cut(commands, lambda command: not _is_write(command))
        if not self._returns.is_empty:
            first_name = commands[0][0].upper()
            _cut(commands, lambda command: GROUP_READ in {command[0].upper(), first_name})
        if is_batch and not is_write:
            self._owner.note_command(commands[_index_of(commands, _is_write)])
        self._input.skip(len(commands))
        return Run(commands, is_write=is_batch)

    def _extend(self, run: Run, room: BatchRoom) -> None:
        """Adds the following transactions, and the data commands after each of them."""
        source = self._input
        while source.waiting and len(run.commands) < self._max_commands:
            words, last_transaction = source.first, run.transactions.get(len(run.commands) - 1)
            if self._transaction.is_open:
                last_transaction = None
            elif last_transaction is not None and any(map(_may_take_long, last_transaction)):
                return  # the client's timeout restarts only at a reply
            if self.is_transaction_part(words):
                self._owner.note_command(words, follows_write=run.is_write)
                if not self._add_to_transaction(run, room):
                    return
            elif last_transaction is not None:
                commands = self._peek(self._max_commands - len(run.commands))
                end = end_of_batch(commands, 0, room, has_write=True)
                end = min(end, self._kinds.first_take(commands))
                if not end or self._context.database is None:
                    return
                self._owner.note_command(words, follows_write=True)
                run.commands += commands[:end]
                source.skip(end)
            else:
                return

    def _add_to_transaction(self, run: Run, room: BatchRoom) -> bool:
        """Takes `MULTI`, a queued command or `EXEC`. Returns False if the batch has no room."""
        transaction, words = self._transaction, self._input.first
        if not transaction.is_open:
            transaction.begin()
            run.own_replies.append((len(run.commands), OK))
        elif words[0].upper() != b"EXEC":
            run.own_replies.append((len(run.commands), transaction.add(words)))
        else:
            command = transaction.exec_command(self._links.profile.database)
            if not room.take_transaction(command) and run.commands:
                return False
            run.transactions[len(run.commands)] = transaction.end()
            run.commands.append(command)
            run.is_write = True
        self._input.skip(1)
        return True

    def _peek(self, most: int) -> list[Words]:
        """Returns the next commands, up to one that the parser has rejected for its size."""
        commands = self._input.peek(most)
        if _TOO_LARGE in commands:
            end = commands.index(_TOO_LARGE)
            del commands[end:]
        return commands


def _is_write(command: Words) -> bool:
    return handling_of(command) is _WRITE


def _may_take_long(command: Words) -> bool:
    return command[0].upper() in SCRIPTING or handling_of(command) is Handling.READ


def _index_of(commands: list[Words], matches: Callable[[Words], bool], begin: int = 0) -> int:
    """Returns the position of the first match, or the length if there is none."""
    for position in range(begin, len(commands)):
        if matches(commands[position]):
            return position
    return len(commands)


def _cut(commands: list[Words], starts_next: Callable[[Words], bool]) -> None:
    end = _index_of(commands, starts_next, 1)
    del commands[end:]
