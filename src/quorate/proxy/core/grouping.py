"""Groups a client's waiting commands into a *run*, which one request executes.

`pipelines.runs` decides which data commands may be sent together. The proxy adds transactions. It
answers `MULTI` and the queued commands itself, and `EXEC` is a write like any other. So pipelined
transactions share a batch with each other, and with the writes around them.
"""

from collections.abc import Callable
from itertools import islice
from typing import Final

from quorate.client.core.pipelines.replies import RawReply
from quorate.client.core.pipelines.requests import Words
from quorate.client.core.pipelines.runs import (
    BatchRoom,
    Handling,
    end_of_batch,
    end_of_reads,
    handling_of,
)
from quorate.node.connections.state import ALL_REQUESTS
from quorate.protocol.command_kinds import SCRIPTING
from quorate.proxy.core import transactions
from quorate.proxy.core.client import ProxyClient
from quorate.proxy.core.undelivered import GROUP_READ
from quorate.wire.resp_limits import RefusedRequest

_WRITE: Final = Handling.WRITE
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
            replies[position] = transactions.reply_to_exec(answers[position])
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


def take_run(client: ProxyClient, handling: Handling) -> Run:
    """Removes the next run from the input.

    The first command has this handling. It is a data command, or `transactions.joins_run`.
    """
    waiting = client.input.commands
    if handling is Handling.ALONE or client.state.transactions.queue is not None:
        run, room = Run([], is_write=False), BatchRoom()
        _add_to_transaction(client, run, room)
    elif len(waiting) == 1 or _needs_single_commands(client):
        return Run([waiting.popleft()], is_write=handling is _WRITE)
    else:
        room = BatchRoom()
        run = _first_commands(client, room, is_write=handling is _WRITE)
        if not run.is_write:
            return run
    if waiting and _may_mix(client):
        _extend(client, run, room)
    return run


def _needs_single_commands(client: ProxyClient) -> bool:
    muted, pin = client.state.muted_requests, client.links.pin
    if pin is None:
        return muted not in {0, ALL_REQUESTS}
    return bool(muted) or pin.core.has_caching


def _may_mix(client: ProxyClient) -> bool:
    """Whether a batch may start with reads, and may take further transactions.

    A tracked read has to use the pinned link. And a read must not fail because of a write that is
    too late, or that has to wait for an undelivered take.
    """
    clients, pipeline = client.clients, client.pipeline
    if client.links.pin is not None or client.state.muted_requests or pipeline.is_rejected:
        return False
    is_late = pipeline.is_out_of_time(clients.host.now(), is_write=True)
    return not is_late and clients.undelivered.is_empty


def _first_commands(client: ProxyClient, room: BatchRoom, *, is_write: bool) -> Run:
    """Starts a run with at least one data command."""
    commands = _peek(client, client.input.run_commands)
    end = end_of_batch(commands, 0, room, has_write=False) if is_write or _may_mix(client) else 0
    if not is_write and end and _first_take(client, commands) < end:
        end = 0
    is_batch = is_write or end > 0
    if not is_batch:
        end = end_of_reads(commands, 0)
    del commands[max(1, end) :]
    if is_batch and client.links.tracking_pin is not None:
        _cut(commands, lambda command: not _is_write(command))
    if not client.clients.undelivered.is_empty:
        first_name = commands[0][0].upper()
        _cut(commands, lambda command: GROUP_READ in {command[0].upper(), first_name})
    if is_batch and not is_write:
        client.note_command(commands[_index_of(commands, _is_write)])
    _remove(client, len(commands))
    return Run(commands, is_write=is_batch)


def _extend(client: ProxyClient, run: Run, room: BatchRoom) -> None:
    """Adds the following transactions, and the data commands after each of them."""
    source = client.input
    while source.commands and len(run.commands) < source.run_commands:
        words, last_transaction = source.commands[0], run.transactions.get(len(run.commands) - 1)
        if client.state.transactions.queue is not None:
            last_transaction = None
        elif last_transaction is not None and any(map(_may_take_long, last_transaction)):
            return  # the client's timeout restarts only at a reply
        if transactions.joins_run(client, words):
            client.note_command(words, follows_write=run.is_write)
            if not _add_to_transaction(client, run, room):
                return
        elif last_transaction is not None:
            commands = _peek(client, source.run_commands - len(run.commands))
            end = min(
                end_of_batch(commands, 0, room, has_write=True), _first_take(client, commands)
            )
            if not end or client.state.database is None:
                return
            client.note_command(words, follows_write=run.is_write)
            run.commands += commands[:end]
            _remove(client, end)
        else:
            return


def _add_to_transaction(client: ProxyClient, run: Run, room: BatchRoom) -> bool:
    """Takes `MULTI`, a queued command or `EXEC`. Returns False if the batch has no room for it."""
    waiting = client.input.commands
    if client.state.transactions.queue is None:
        run.own_replies.append((len(run.commands), transactions.begin(client)))
    elif waiting[0][0].upper() != b"EXEC":
        run.own_replies.append((len(run.commands), transactions.add(client, waiting[0])))
    elif room.take_transaction(command := transactions.exec_command(client)) or not run.commands:
        run.transactions[len(run.commands)] = transactions.end(client)
        run.commands.append(command)
        run.is_write = True
    else:
        return False
    waiting.popleft()
    return True


def _peek(client: ProxyClient, most: int) -> list[Words]:
    """Returns the next commands, up to one that the parser has rejected for its size."""
    commands = list(islice(client.input.commands, most))
    if _TOO_LARGE in commands:
        end = commands.index(_TOO_LARGE)
        del commands[end:]
    return commands


def _remove(client: ProxyClient, count: int) -> None:
    waiting = client.input.commands
    for _ in range(count):
        waiting.popleft()


def _is_write(command: Words) -> bool:
    return handling_of(command) is _WRITE


def _may_take_long(command: Words) -> bool:
    return command[0].upper() in SCRIPTING or handling_of(command) is Handling.READ


def _first_take(client: ProxyClient, commands: list[Words]) -> int:
    """Returns the position of the first pop or other take, which joins only plain writes.

    If the client has left, the proxy reverses the takes, and drops all replies of their run.
    """
    return client.clients.undelivered.first_take(commands)


def _index_of(commands: list[Words], matches: Callable[[Words], bool], begin: int = 0) -> int:
    """Returns the position of the first match, or the length if there is none."""
    for position in range(begin, len(commands)):
        if matches(commands[position]):
            return position
    return len(commands)


def _cut(commands: list[Words], starts_next: Callable[[Words], bool]) -> None:
    end = _index_of(commands, starts_next, 1)
    del commands[end:]
