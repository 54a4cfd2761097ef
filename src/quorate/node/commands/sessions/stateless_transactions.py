"""Transactions that keep their state in the client, so that it can continue on another node.

A read answers with an index of the log. `QUORATE.EXEC` carries the watched keys with that index,
and all commands. Its arguments are the number of watched keys; for each of them an index, 1 or 0
for whether it existed, and the key; then each call, preceded by its length.
"""

from collections.abc import Iterator
from functools import partial
from typing import Final

from quorate.kv import transactions
from quorate.kv.acl.users import User
from quorate.kv.commands.keys import INTERNAL
from quorate.kv.errors import RefusedError
from quorate.kv.formats.entries import Watched
from quorate.node.calls.encoded_calls import EncodedCalls
from quorate.node.calls.request_sizes import PART_ARGUMENTS, pending_bytes
from quorate.node.calls.requests import Read, Write
from quorate.node.commands.context import NodeContext
from quorate.node.parsing.definition import Admission, NodeFamily
from quorate.node.parsing.parser import Arguments, Parser, parse_number
from quorate.node.parsing.transaction_limits import check_length, check_memory, not_allowed
from quorate.node.traits import Trait
from quorate.protocol.levels import Since
from quorate.slices import pause_point

STATELESS_TRANSACTIONS = NodeFamily(
    "quorate",
    "Transactions in one request",
    Trait.NOT_IN_TRANSACTION,
    Trait.ON_DATA,
    Trait.NO_RULE,
    Trait.SHOWN_IF_VALID,
)

_ENDS_EARLY: Final = "QUORATE.EXEC ends in the middle of a command"
_PART_CALLS: Final = 512
"""This many calls are checked and encoded in a few milliseconds."""


# ---------------------------------------------------------------------- reads


def _check_as(name: bytes, user: User, arguments: Arguments, _: Parser) -> None:
    user.check(INTERNAL.commands[name], arguments)


def _read_as(name: bytes, context: NodeContext) -> Read:
    """Returns the read of an internal command, which also stands in for the call in ACL checks."""
    parser, arguments = context.parser, context.arguments
    parser.check_sizes(parser.find(arguments), arguments, context.size)
    return parser.read(INTERNAL.commands[name], arguments, context.state)


@STATELESS_TRANSACTIONS.command(
    "QUORATE.READ key [key ...]",
    "readonly",
    "The values of keys, and an index for QUORATE.EXEC.",
    level=2,
    is_raw=True,
    admission=Admission(check=partial(_check_as, b"GET")),
)
def read(context: NodeContext) -> Read:
    return _read_as(b"GET", context)


@STATELESS_TRANSACTIONS.command(
    "QUORATE.TYPE key [key ...]",
    "readonly",
    "The types of keys, and an index for QUORATE.EXEC.",
    level=5,
    keys="-",
    is_raw=True,
    admission=Admission(check=partial(_check_as, b"TYPE")),
)
def type_(context: NodeContext) -> Read:
    return _read_as(b"TYPE", context)


@STATELESS_TRANSACTIONS.command(
    "QUORATE.WATCH key [key ...]",
    "readonly",
    "What QUORATE.EXEC needs to watch keys of any type.",
    level=6,
    is_raw=True,
    admission=Admission(check=partial(_check_as, b"WATCH")),
)
def watch(context: NodeContext) -> Read:
    return _read_as(b"WATCH", context)


# ---------------------------------------------------------------------- the write


def _check_exec(user: User, arguments: Arguments, parser: Parser) -> None:
    watched, begin = _watched_in(arguments, 0)
    calls = [(0, call) for call in _calls_in(parser, arguments, begin, None)]
    transactions.check(watched, calls, user, parser.level)


@STATELESS_TRANSACTIONS.command(
    "QUORATE.EXEC watched [argument ...]",
    "write",
    "Commands that take effect together, if no watched key has changed.",
    Trait.WRITE,
    level=2,
    is_raw=True,
    admission=Admission(check=_check_exec),
)
def exec_(context: NodeContext) -> Write:
    database = context.parser.database(context.state)
    watched, begin = _watched_in(context.arguments, database)
    calls = EncodedCalls()
    for call in _calls_in(context.parser, context.arguments, begin, database):
        has_payload = call[0] == b"RESTORE"
        logged = context.parser.decode_payload(call, context.state) if has_payload else call
        calls.add(database, logged)
    return calls.write(context.state.user, watched)


def _watched_in(arguments: Arguments, database: int) -> tuple[list[Watched], int]:
    """Returns the watched keys, and the position of the first call."""
    end = 2 + 3 * parse_number(arguments[1], "watched", least=0)
    if end > len(arguments):
        raise RefusedError(_ENDS_EARLY)
    watched: list[Watched] = []
    for position in range(2, end, 3):
        index = parse_number(arguments[position], "index", least=0)
        existed = parse_number(arguments[position + 1], "existed", least=0) > 0
        watched.append(Watched(database, arguments[position + 2], index, existed))
        if len(watched) % _PART_CALLS == 0:
            pause_point()
    return watched, end


def _calls_in(
    parser: Parser, arguments: Arguments, begin: int, database: int | None
) -> Iterator[Arguments]:
    """Yields the validated calls from `begin` on. If `database` is None, any `SELECT` passes."""
    count = size = 0
    while begin < len(arguments):
        end = begin + 1 + parse_number(arguments[begin], "the number of words", least=1)
        if end > len(arguments):
            raise RefusedError(_ENDS_EARLY)
        call = arguments[begin + 1 : end]
        count += 1
        check_length(parser, count)
        if parser.level >= Since.LONG_TRANSACTIONS:
            size += pending_bytes(call)
            check_memory(parser, size)
        _check_call(parser, call, database)
        yield call
        if count % _PART_CALLS == 0 or begin // PART_ARGUMENTS != end // PART_ARGUMENTS:
            pause_point()
        begin = end


def _check_call(parser: Parser, call: Arguments, database: int | None) -> None:
    command = parser.find_checked(call)
    if call[0] not in transactions.TRANSACTED:
        raise not_allowed()
    selects = bool(command.traits) and Trait.SELECTS in command.traits
    if selects and database is not None and call[1] != b"%d" % database:
        raise RefusedError("SELECT of another database is not supported inside QUORATE.EXEC")
    parser.check_sizes(command, call, pending_bytes(call))
