"""Looks up a call's command definition, and turns a data command into a `Read` or `Write`.

This module also checks which commands a transaction may contain, and how large it may be. Parsing
changes no state. Error texts are exactly those of Redis, because clients match on them.
"""

from collections.abc import Iterable, Iterator
from typing import Final

import msgspec

from quorate.kv.commands.dumps.plain import with_plain_value
from quorate.kv.data.feeds import NO_FEEDS
from quorate.kv.data.keyspace import databases_at
from quorate.kv.definitions.definition import Command, Definition
from quorate.kv.definitions.demand import Demand
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError, key_too_long, printable
from quorate.kv.reads import Query
from quorate.kv.writes import encode_write, is_set_with_options
from quorate.node.calls.encoded_calls import encode_long_write
from quorate.node.calls.requests import Read, Write
from quorate.node.calls.sizes import (
    PART_ARGUMENTS,
    estimate_of_write,
    longest_argument,
    pending_bytes,
)
from quorate.node.calls.traits import Trait
from quorate.node.connections.long_requests import NeedsParseTaskError
from quorate.node.connections.state import ConnectionState
from quorate.node.connections.transactions import MANY_READ_ARGUMENTS, is_local
from quorate.node.limits import NodeLimits
from quorate.protocol.integers import MAX_INTEGER, plain_number
from quorate.protocol.levels import Since
from quorate.slices import in_parts
from quorate.wire.resp_limits import (
    ARGUMENT_BYTES,
    FRAMING_BYTES,
    UNFRAMED_ARGUMENTS,
    LargeRequestLimits,
    RefusedRequest,
)

Arguments = list[bytes]
MAX_BLOCKING_KEYS: Final = 10_000
"""The most keys that one call waits for. A node probes them without a pause."""
_MAX_KEPT_CALL_BYTES: Final = 4 * 1024
_LEVEL_NOT_CURRENT: Final = "this node cannot serve, and lacks this command: use another one"


class CommandTable:
    """All command definitions. If two share a name, the one with the later feature level wins."""

    def __init__(self, definitions: Iterable[Definition], *, refusal: str = "") -> None:
        self.refusal = refusal
        """If not empty, why the table has no other commands."""
        self._definitions = sorted(definitions, key=lambda each: (each.name.upper(), each.level))
        self._by_level: dict[int, dict[bytes, Definition]] = {}
        self.commands = self.at(max([each.level for each in self._definitions]))
        """The latest definitions, by name in capitals, sorted."""

    def at(self, level: int) -> dict[bytes, Definition]:
        """Returns the commands of a cluster with this feature level; read-only."""
        if level not in self._by_level:
            self._by_level[level] = {
                each.name.upper().encode(): each
                for each in self._definitions
                if each.level <= level
            }
        return self._by_level[level]


class Parser:
    """Parses calls using the commands and limits of the cluster's feature level."""

    def __init__(self, table: CommandTable, limits: NodeLimits) -> None:
        self.table = table
        self.limits = limits
        self.is_level_current = True
        """False while the node cannot serve, and so may miss that the level was raised."""
        self.feeds = NO_FEEDS
        """The feeds that this node knows. The `Authorizer` updates them before each check."""
        self._last_call: Arguments = []
        self._last_demand: Demand | None = None
        self.set_level(1)

    def set_limits(self, limits: NodeLimits) -> None:
        self.limits = limits
        self.set_level(self.level)

    def set_level(self, level: int) -> None:
        """Switches to the limits and commands of this feature level."""
        limits = self.limits
        self.level = level
        self.commands = self.table.at(level)
        """The commands at this level, by uppercase name."""
        self._max_value_bytes = (
            limits.max_value_bytes if level < Since.LARGE_VALUES else limits.max_large_value_bytes
        )
        self._shortest_limit = min(limits.max_key_bytes, self._max_value_bytes)
        self.max_reply_bytes = limits.max_reply_bytes
        self.max_request_bytes = limits.large_request.max_request_bytes
        self.max_transaction_bytes = limits.transaction_bytes
        self.large_limits: LargeRequestLimits | None = None
        """What clients may send beyond the limits of level 1."""
        if level >= Since.LARGE_VALUES:
            self.large_limits = msgspec.structs.replace(
                limits.large_request,
                max_argument_bytes=max(limits.max_key_bytes, limits.max_large_value_bytes),
                max_arguments=(
                    limits.max_arguments
                    if level >= Since.WORK_CEILING
                    else limits.large_request.max_arguments
                ),
            )
            # What one command has written, another one can read.
            self.max_reply_bytes = max(limits.max_reply_bytes, self.max_request_bytes)

    # ------------------------------------------------------------------ definitions

    def look_up(self, arguments: Arguments) -> Definition | None:
        """Returns the command that a call names, and converts its name to capitals in place."""
        command = self.commands.get(arguments[0])
        if command is None:
            name = arguments[0].upper()
            command = self.commands.get(name)
            if command is not None:
                arguments[0] = name
        return command

    def find(self, arguments: Arguments) -> Definition:
        """Like `look_up`, but the command must exist.

        Raises:
            RefusedError: the cluster has no such command, or the request was too large.
        """
        command = self.look_up(arguments)
        if command is None:
            raise self.unknown(arguments)
        return command

    def find_checked(self, arguments: Arguments) -> Definition:
        """Like `find`, but also rejects a wrong number of arguments."""
        command = self.find(arguments)
        command.syntax.check_length(arguments)
        return command

    def unknown(self, arguments: Arguments) -> RefusedError:
        """Returns the error for a call that `look_up` does not find."""
        if isinstance(arguments, RefusedRequest):
            return RefusedError(arguments.reason)
        if self.table.refusal:
            return RefusedError(f"'{printable(arguments[0])}' is refused: {self.table.refusal}")
        name = arguments[0].upper()
        later = self.table.commands.get(name)
        if later is not None and not self.is_level_current:
            return RefusedError(_LEVEL_NOT_CURRENT, code="NOTLEADER")
        is_blocking_pop = later is not None and "blocking" in later.flags and name.startswith(b"B")
        if is_blocking_pop and self.level >= Since.COLLECTIONS:
            return RefusedError(
                f"unknown command '{printable(arguments[0])}': commands that wait for an element "
                f"are not supported. Repeat {name[1:].decode()} after a pause instead"
            )
        return RefusedError(
            f"unknown command '{printable(arguments[0])}', "
            f"with args beginning with: {_beginning(arguments[1:129])}"
        )

    # ------------------------------------------------------------------ requests

    def parse(
        self, command: Command, arguments: Arguments, state: ConnectionState, size: int
    ) -> Read | Write:
        """Returns the request for a command on the data. No argument is longer than `size`.

        Raises:
            RefusedError: the call is wrong.
            NeedsParseTaskError: see `decode_payload`.
        """
        is_plain = len(arguments) == command.syntax.plain_length
        if not is_plain:
            command.syntax.check_length(arguments)
        database = state.database
        if database is None:
            database = 0 if command.channel_right else self.database(state)  # channels are global
        is_cheap = command.is_cheap
        if not is_plain:
            if self.level < Since.LOGGED_COMMANDS and is_set_with_options(arguments):
                raise RefusedError("syntax error")
            _, options = command.syntax_at(self.level).parse(arguments)
            is_cheap = is_cheap and "GET" not in options
        self.check_sizes(command, arguments, size)
        if not command.writes(arguments):
            may_take_long = command.may_take_long or len(arguments) > MANY_READ_ARGUMENTS
            return Read(self._query(command, arguments, state), may_take_long=may_take_long)
        if command.has_payload:
            arguments = self.decode_payload(arguments, state)
        if len(arguments) > UNFRAMED_ARGUMENTS:  # no session knows it by an earlier encoding
            encoded = encode_long_write(database, state.user, arguments)
        else:
            encoded = encode_write(command, arguments, database, state.user)
        if is_cheap:
            return Write(encoded)
        returned = estimate_of_write(command, arguments, database)
        return Write(encoded, returned, command.cost_keys(arguments))

    def decode_payload(self, arguments: Arguments, state: ConnectionState) -> Arguments:
        """Converts a `RESTORE` call to the form that is logged. It may pause.

        A compressed payload may expand to 88 times its size, so even a short one must be decoded in
        a `ParseTask`.

        Raises:
            RefusedError: the value is too large.
            NeedsParseTaskError: the request is not running in a `ParseTask`.
        """
        task = state.parse_task
        if task is None:
            raise NeedsParseTaskError
        task.grow(-len(arguments[3]))
        return with_plain_value(arguments, self._max_value_bytes, task.grow)

    def read(self, command: Command, arguments: Arguments, state: ConnectionState) -> Read:
        """Returns the read for a call that has been validated."""
        may_take_long = len(arguments) > MANY_READ_ARGUMENTS
        return Read(self._query(command, arguments, state), may_take_long=may_take_long)

    def _query(self, command: Command, arguments: Arguments, state: ConnectionState) -> Query:
        database, limit = self.database(state), self.max_reply_bytes
        return Query(command, arguments, database, limit, state.user, touches=state.touches)

    def demand(self, command: Command, arguments: Arguments) -> Demand | None:
        """Returns what a validated call waits for; None if it never blocks."""
        if arguments == self._last_call:  # as with the readers of one stream
            return self._last_demand
        demand = None if command.waits_for is None else command.waits_for(arguments)
        if demand is not None and len(demand.sources) > MAX_BLOCKING_KEYS:
            raise RefusedError(f"blocking command exceeds maximum of {MAX_BLOCKING_KEYS} keys")
        if not command.is_write and pending_bytes(arguments) <= _MAX_KEPT_CALL_BYTES:
            self._last_call, self._last_demand = arguments.copy(), demand
        return demand

    def database(self, state: ConnectionState) -> int:
        """Returns a connection's database, or rejects the command if none is selected."""
        if state.database is not None:
            return state.database
        if state.select_error:
            raise RefusedError(f"no database is selected, since SELECT got {state.select_error}")
        databases = databases_at(self.level)
        there = "is only database 0" if databases == 1 else f"are databases 0 to {databases - 1}"
        raise RefusedError(
            f"no database is selected: there {there}, and another one was asked for. "
            "Go on with SELECT 0 or RESET"
        )

    def check_sizes(self, command: Definition, arguments: Arguments, size: int) -> None:
        """Rejects a key or a value that is too long. No argument is longer than `size`."""
        if size <= self._shortest_limit:
            return
        longest = longest_argument(arguments)
        if longest <= self._shortest_limit:
            return
        limits = self.limits
        if command.syntax.keys[1] < 0 and longest <= self._max_value_bytes:
            # The keys have fixed positions, and there may be very many.
            if longest_argument(command.syntax.keys_of(arguments)) > limits.max_key_bytes:
                raise key_too_long(self.limits.max_key_bytes)
            return
        keys = {id(key) for key, _ in command.used_keys(arguments)}
        for argument in _long_arguments(arguments, self._shortest_limit):
            if id(argument) in keys:
                if len(argument) > limits.max_key_bytes:
                    raise key_too_long(self.limits.max_key_bytes)
            elif len(argument) > self._max_value_bytes:
                raise RefusedError(
                    f"string exceeds maximum allowed size ({self._max_value_bytes} bytes)"
                )


def parse_number(argument: bytes, what: str, *, least: int, most: int = MAX_INTEGER) -> int:
    """Parses a number in one of Quorate's own commands; the error calls it `what`."""
    number: int = plain_number(argument)
    if number >= 0 and least <= number <= most:  # by far the most frequent
        return number
    text = argument[:20]
    if not text.isdigit() or not least <= int(text) <= most or len(argument) > 19:
        raise RefusedError(f"{what} is not a whole number from {least} to {most}")
    return int(text)


def _beginning(arguments: Arguments) -> str:
    shown = ""
    for argument in arguments:
        if len(shown) >= 128:
            break
        shown += f"'{printable(argument, 128 - len(shown))}' "
    return shown


def _long_arguments(arguments: Arguments, limit: int) -> Iterator[bytes]:
    for part in in_parts(arguments, PART_ARGUMENTS):
        yield from [argument for argument in part if len(argument) > limit]


# ---------------------------------------------------------------------- transactions


def check_queued(
    parser: Parser, command: Definition, arguments: Arguments, state: ConnectionState, size: int
) -> None:
    """Checks a command between `MULTI` and `EXEC` that takes up `size` bytes.

    Raises:
        RefusedError: the call is wrong, or cannot be a part of this transaction.
    """
    transactions = state.transactions
    queue = transactions.queue
    assert queue is not None
    if is_local(command, arguments):
        _check_local(parser, command, arguments, len(queue.local_calls))
    elif command.traits and Trait.SELECTS in command.traits:
        # Redis would run the next commands in the previous database, which is not what was meant.
        if not 0 <= parse_integer(arguments[1]) < databases_at(parser.level):
            raise RefusedError("DB index is out of range")
    elif queue.selected is None:
        parser.database(state)
    check_length(parser, transactions.length + 1)
    check_memory(parser, transactions.size + size)
    parser.check_sizes(command, arguments, size)
    may_be_too_long = transactions.size + size > parser.max_request_bytes  # encoded, it is smaller
    if may_be_too_long and parser.level >= Since.LONG_TRANSACTIONS:
        added = size - (ARGUMENT_BYTES - FRAMING_BYTES) * len(arguments)
        watched = transactions.size - queue.size
        _check_encoded(parser, watched + queue.calls.encoded_bytes + added)


def check_watched(parser: Parser, size: int) -> None:
    """Rejects watched keys that use too much memory."""
    if parser.level >= Since.LONG_TRANSACTIONS:
        _check_encoded(parser, size)


def check_length(parser: Parser, commands: int) -> None:
    """Rejects a transaction with too many commands."""
    if parser.level < Since.LONG_TRANSACTIONS and commands > parser.limits.transaction_commands:
        most = parser.limits.transaction_commands
        raise RefusedError(f"transaction exceeds maximum allowed length ({most} commands)")


def check_memory(parser: Parser, size: int) -> None:
    """Rejects a transaction that would use too much memory while it is executed."""
    if parser.level < Since.LONG_TRANSACTIONS:
        _check_encoded(parser, size)
    elif size > parser.max_transaction_bytes:
        limit = parser.max_transaction_bytes
        raise RefusedError(f"transaction exceeds maximum allowed memory ({limit} bytes)")


def not_allowed() -> RefusedError:
    return RefusedError("Command not allowed inside a transaction")


def _check_encoded(parser: Parser, size: int) -> None:
    limit = parser.max_request_bytes
    if size > limit:
        raise RefusedError(f"transaction exceeds maximum allowed size ({limit} bytes)")


def _check_local(parser: Parser, command: Definition, arguments: Arguments, earlier: int) -> None:
    """Checks a command that this node executes alone, after `earlier` such commands."""
    if Trait.NOT_IN_TRANSACTION in command.traits_of(arguments):
        raise not_allowed()
    most = parser.limits.transaction_local_commands
    if earlier >= most:
        raise RefusedError(
            f"transaction has more than {most} commands about the connection or the server"
        )
