"""The session commands, which let Quorate's own clients safely retry on another node.

Each numbered command in a session takes effect at most once, however often it is sent.

`ONCE` carries one write. `QUORATE.BATCH` carries several commands as one `Submission`, so a single
log entry executes them in sequence. Execution stops when the session's stored replies grow too
large. So whichever copies of a batch reach the log, the executed commands are a prefix of the
batch. A client that sends one batch at a time gets its commands executed in order.

If this node rejects a command in a batch, the command keeps its sequence number, and an empty
placeholder goes into the log. If an earlier copy was executed, the session replies `MISMATCH`
instead. So a rejection in the reply means that no copy of the command is ever executed.

A client that shares its connection among callers keeps slow writes from delaying the others. With
`NOWAIT`, a slow batch is returned while slow writes are held back. With `QUICK`, a batch is also
returned if any of its commands may be slow. The error then names them, so that the client can send
them separately. Only a single command that has never run is accepted.

A transaction's state is kept in the client. Each read returns a log index. `QUORATE.EXEC` then
carries the watched keys with that index, and all the commands. Its arguments are:

1. The number of watched keys.
2. For each watched key: the index, 1 or 0 for whether the key existed, and the key.
3. Each call, preceded by its length.

If `DATABASES` precedes these arguments, each watched key is followed by its database, and `SELECT`
chooses the database for later calls.
"""

from collections.abc import Iterator
from functools import partial
from typing import Final

from quorate.codec.batch import CLOSING_ACKED, OpenSession, Submission
from quorate.kv import transactions
from quorate.kv.acl.users import DEFAULT_ID, User
from quorate.kv.commands.keys import INTERNAL
from quorate.kv.data.keyspace import databases_at
from quorate.kv.definitions.definition import Command, Definition
from quorate.kv.errors import RefusedError, printable
from quorate.kv.formats.entries import LoggedCommand, Watched, encode_request
from quorate.node.admission.admission import Admission
from quorate.node.admission.slow_writes import BatchWork
from quorate.node.calls.encoded_calls import EncodedCalls
from quorate.node.calls.inner_commands import innermost_name
from quorate.node.calls.requests import InnerName, Read, SessionOperation, Write
from quorate.node.calls.sizes import (
    MAX_MEASURED_KEYS,
    PART_ARGUMENTS,
    answered_keys,
    estimate_of_keys,
    longest_argument,
    pending_bytes,
)
from quorate.node.calls.traits import Trait
from quorate.node.connections.long_requests import OutgrownError
from quorate.node.connections.state import ConnectionState
from quorate.node.definitions.node_command import AccessRule, NodeContext, NodeFamily
from quorate.node.definitions.parser import (
    Arguments,
    Parser,
    check_length,
    check_memory,
    not_allowed,
    parse_number,
)
from quorate.node.features.logins.authorizer import Authorizer
from quorate.node.features.logins.permissions import check_permission
from quorate.protocol.integers import MAX_TOKEN
from quorate.protocol.levels import Since
from quorate.protocol.overload import SLOW_WRITE, Cost
from quorate.slices import pause_point
from quorate.wire.resp_reply import encode_error

SESSIONS = NodeFamily("quorate", Trait.NOT_IN_TRANSACTION, Trait.NO_RULE)

MAX_BATCH_COMMANDS: Final = 1024
_NOWAIT: Final = b"NOWAIT"
_QUICK: Final = b"QUICK"


def _owner(state: ConnectionState, token: bytes | None = None) -> int:
    """Returns `OpenSession.owner` for the user of a connection, and the token of `QUORATE.OPEN`."""
    user = int(state.user) if state.user else 0
    if token is None:
        return -user
    return -(parse_number(token, "token", least=1, most=MAX_TOKEN) << 32 | user)


def _is_write(command: Definition) -> bool:
    return command.is_write or Trait.WRITE in command.traits


def _name_of(command: Definition, call: Arguments, request: Read | Write) -> InnerName:
    if isinstance(request, Write) and request.inner_name is not None:
        return request.inner_name
    return command.name if command.subcommands is None else command.name_of(call)


# ---------------------------------------------------------------------- single writes


@SESSIONS.command(
    "QUORATE.SESSION", "write", "Opens a session.", Trait.ON_DATA, Trait.SHOWN_IF_VALID
)
def open_session(context: NodeContext) -> SessionOperation:
    return SessionOperation(OpenSession(_owner(context.state)))


@SESSIONS.command(
    "QUORATE.CLOSE session [token]",
    "write",
    "Ends a session. None of its writes is executed afterwards.",
    Trait.SHOWN_IF_VALID,
    is_raw=True,
)
def close_session(context: NodeContext) -> SessionOperation:
    """Closes a session. Before level 8, only frees its replies and leaves it to expire."""
    _, session, *token = context.arguments
    if len(token) > 1:
        raise RefusedError("syntax error")
    number, owner = parse_number(session, "session", least=1), _owner(context.state, *token)
    return SessionOperation(Submission(number, CLOSING_ACKED, CLOSING_ACKED, (), owner))


def _check_once(user: User, arguments: Arguments, parser: Parser) -> None:
    if arguments[2] == arguments[3]:
        return  # a fence executes nothing, and settles writes from before a permission was lost
    write = arguments[4:]
    command = parser.find_checked(write)
    if write[0] != arguments[0]:  # `once` rejects a nested `ONCE`
        check_permission(user, command, write, parser)


@SESSIONS.command(
    "ONCE session seq acked command [argument ...]",
    "write",
    "Executes a session's write at most once.",
    Trait.ON_DATA,
    Trait.SHOWN_IF_VALID,
    is_raw=True,
    access_rule=AccessRule(check=_check_once),
)
def once(context: NodeContext) -> SessionOperation:
    parser, state, arguments = context.parser, context.state, context.arguments
    parser.database(state)
    session = parse_number(arguments[1], "session", least=1)
    seq = parse_number(arguments[2], "seq", least=1)
    acked = parse_number(arguments[3], "acked", least=0)
    call = arguments[4:]
    command = parser.find(call)
    if not _is_write(command):
        raise RefusedError(f"ONCE takes a write command; '{printable(arguments[4])}' is none")
    write = context.parse_inner(command, call, context.size)
    assert isinstance(write, Write)
    encoded, returned = write.command, write.returned
    if seq <= acked and parser.level >= Since.USERS:
        encoded, returned = b"", None  # never executed, and not checked for permissions
    return SessionOperation(
        Submission(session, acked, seq, (encoded,), _owner(state)),
        returned,
        has_two_encodings=state.login is not None and state.login.user == DEFAULT_ID,
        cost_keys=write.cost_keys,
        names=[_name_of(command, call, write)],
    )


# ---------------------------------------------------------------------- batches


@SESSIONS.command(
    "QUORATE.OPEN token", "write", "Opens a session for batches.", Trait.SHOWN_IF_VALID, level=6
)
def open_batch_session(context: NodeContext, token: bytes) -> SessionOperation:
    return SessionOperation(OpenSession(_owner(context.state, token)))


def fits_batch(command: Definition) -> bool:
    """Whether this command is allowed in a batch. A slow read would delay all nodes."""
    return _is_write(command) or (isinstance(command, Command) and "fast" in command.flags)


def _parts(arguments: Arguments, parser: Parser) -> list[tuple[Definition, Arguments]]:
    return [(_find_batched(call, parser), call) for call in _batched_calls(arguments)]


@SESSIONS.command(
    "QUORATE.BATCH session token seq [NOWAIT | QUICK] length command [argument ...]",
    "write",
    "Executes a session's commands in order, each at most once.",
    Trait.SHOWN_IF_VALID,
    level=6,
    is_raw=True,
    access_rule=AccessRule(parts=_parts),
)
def batch(context: NodeContext) -> SessionOperation:
    """Parses a batch, cutting it short at a slow write, or where its work would fill an entry."""
    parser, state, arguments = context.parser, context.state, context.arguments
    authorizer = context.part(Authorizer)
    work = BatchWork(context.part(Admission).slow_writes)
    database = parser.database(state)
    session = parse_number(arguments[1], "session", least=1)
    owner = _owner(state, arguments[2])
    seq = parse_number(arguments[3], "seq", least=1)
    commands: list[bytes] = []
    names: list[InnerName] = []
    errors: dict[int, bytes] = {}
    answered: list[bytes] = []  # keys that may give long replies
    option, calls = _option_of(arguments), _batched_calls(arguments)
    for call in calls:
        try:
            command = _find_batched(call, parser)
            if not state.is_trusted:
                authorizer.check(context.connection, command, call, context.now)
            request = context.parse_inner(command, call, longest_argument(call))
        except RefusedError as error:
            if commands and isinstance(error, OutgrownError):
                break  # it may fit into the next batch
            if error.code == "NOTEXECUTED":
                raise  # the client retries the batch with the same sequence numbers
            errors[len(commands)] = encode_error(error.code, error.text)
            commands.append(b"")
            names.append(innermost_name(parser.commands, call))
            continue
        if isinstance(request, Write):
            if request.cost_keys and not work.add(request.cost_keys):
                if option == _QUICK:
                    _check_quick(context, calls)
                if work.is_cut:
                    break
            commands.append(request.command)
            if request.returned is not None and len(answered) < MAX_MEASURED_KEYS:
                answered += request.returned.arguments[1:MAX_MEASURED_KEYS]
        else:
            commands.append(encode_request(LoggedCommand(database, state.user, call)))
            if len(answered) < MAX_MEASURED_KEYS:
                answered += answered_keys(request.query.command, call)
        names.append(_name_of(command, call, request))
    return SessionOperation(
        Submission(session, seq - 1, seq, tuple(commands), owner),
        estimate_of_keys(answered, database),
        cost_keys=tuple(work.cost_keys),
        batch_errors=errors,
        names=names,
        has_option=option is not None,
    )


def _option_of(arguments: Arguments) -> bytes | None:
    if arguments[4].isdigit():
        return None
    word = arguments[4].upper()
    return word if word in (_NOWAIT, _QUICK) else None


def _check_quick(context: NodeContext, calls: list[Arguments]) -> None:
    costs = "".join([_cost_of(context, call) for call in calls])
    if costs.strip(Cost.QUICK) and costs != Cost.NEW:
        raise RefusedError(f"{SLOW_WRITE} in a batch of its own: {costs}", code="WINDOW")


def _cost_of(context: NodeContext, call: Arguments) -> Cost:
    try:
        command = _find_batched(call, context.parser)
        request = context.parse_inner(command, call, longest_argument(call))
    except RefusedError:
        return Cost.QUICK
    return context.part(Admission).slow_writes.cost_of(request.cost_keys)


def _find_batched(call: Arguments, parser: Parser) -> Definition:
    command = parser.find(call)
    if not fits_batch(command):
        raise RefusedError(f"QUORATE.BATCH takes writes and fast reads; '{command.name}' is none")
    command.syntax.check_length(call)
    return command


def _batched_calls(arguments: Arguments) -> list[Arguments]:
    """Splits a batch, in which each call is preceded by its length."""
    calls: list[Arguments] = []
    begin = 4 if _option_of(arguments) is None else 5
    for _ in range(MAX_BATCH_COMMANDS):
        end = begin + 1 + parse_number(arguments[begin], "the number of words", least=1)
        if end > len(arguments):
            raise RefusedError("QUORATE.BATCH ends in the middle of a command")
        calls.append(arguments[begin + 1 : end])
        if end == len(arguments):
            return calls
        begin = end
    raise RefusedError(f"QUORATE.BATCH has more than {MAX_BATCH_COMMANDS} commands")


# ---------------------------------------------------------------------- transactions

STATELESS_TRANSACTIONS = NodeFamily(
    "quorate",
    Trait.NOT_IN_TRANSACTION,
    Trait.ON_DATA,
    Trait.NO_RULE,
    Trait.SHOWN_IF_VALID,
)

_ENDS_EARLY: Final = "QUORATE.EXEC ends in the middle of a command"
_ACROSS_DATABASES: Final = b"DATABASES"
_PART_CALLS: Final = 512
"""This many calls are checked and encoded in a few milliseconds."""


def _check_as(name: bytes, user: User, arguments: Arguments, parser: Parser) -> None:
    user.check(INTERNAL.commands[name], arguments, parser.feeds)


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
    access_rule=AccessRule(check=partial(_check_as, b"GET")),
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
    access_rule=AccessRule(check=partial(_check_as, b"TYPE")),
)
def type_(context: NodeContext) -> Read:
    return _read_as(b"TYPE", context)


@STATELESS_TRANSACTIONS.command(
    "QUORATE.WATCH key [key ...]",
    "readonly",
    "Returns the information that QUORATE.EXEC needs to watch keys of any type.",
    level=6,
    is_raw=True,
    access_rule=AccessRule(check=partial(_check_as, b"WATCH")),
)
def watch(context: NodeContext) -> Read:
    return _read_as(b"WATCH", context)


def _check_exec(user: User, arguments: Arguments, parser: Parser) -> None:
    watched, begin = _watched_in(parser, arguments, 0)
    calls = [(0, call) for call in _transacted_calls(parser, arguments, begin, None, [])]
    transactions.check(watched, calls, user.permissions, parser.feeds)
    if arguments[1] == _ACROSS_DATABASES:
        for _, call in calls:
            if call[0] == b"SELECT":
                user.check(parser.find(call), call, parser.feeds)
                pause_point()


@STATELESS_TRANSACTIONS.command(
    "QUORATE.EXEC watched [argument ...]",
    "write",
    "Executes commands atomically, if no watched key has changed.",
    Trait.WRITE,
    level=2,
    is_raw=True,
    access_rule=AccessRule(check=_check_exec),
)
def exec_(context: NodeContext) -> Write:
    database = context.parser.database(context.state)
    watched, begin = _watched_in(context.parser, context.arguments, database)
    calls = EncodedCalls()
    only = None if context.arguments[1] == _ACROSS_DATABASES else database
    names: list[str] = []
    for call in _transacted_calls(context.parser, context.arguments, begin, only, names):
        if only is None and call[0] == b"SELECT":
            database = _parse_database(call[1], context.parser)
        has_payload = call[0] == b"RESTORE"
        logged = context.parser.decode_payload(call, context.state) if has_payload else call
        calls.add(database, logged)
        if only is not None:
            context.note_inner(call)
    write = calls.write(context.state.user, watched)
    write.inner_name = names
    return write


def _parse_database(argument: bytes, parser: Parser) -> int:
    return parse_number(argument, "database", least=0, most=databases_at(parser.level) - 1)


def _watched_in(parser: Parser, arguments: Arguments, database: int) -> tuple[list[Watched], int]:
    """Returns the watched keys, and the position of the first call."""
    is_across = arguments[1] == _ACROSS_DATABASES and len(arguments) > 2
    begin = 3 if is_across else 2
    words = 4 if is_across else 3
    end = begin + words * parse_number(arguments[begin - 1], "watched", least=0)
    if end > len(arguments):
        raise RefusedError(_ENDS_EARLY)
    watched: list[Watched] = []
    for number in range((end - begin) // words):
        position = begin + words * number
        if is_across:
            database = _parse_database(arguments[position + 3], parser)
        index = parse_number(arguments[position], "index", least=0)
        existed = parse_number(arguments[position + 1], "existed", least=0) > 0
        watched.append(Watched(database, arguments[position + 2], index, existed))
        if len(watched) % _PART_CALLS == 0:
            pause_point()
    return watched, end


def _transacted_calls(
    parser: Parser, arguments: Arguments, begin: int, database: int | None, names: list[str]
) -> Iterator[Arguments]:
    """Yields the validated calls from `begin` on, and appends their names to `names`.

    If `database` is None, any `SELECT` passes.
    """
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
        command = parser.find_checked(call)
        _check_call(parser, command, call, database)
        names.append(command.name_of(call))
        yield call
        if count % _PART_CALLS == 0 or begin // PART_ARGUMENTS != end // PART_ARGUMENTS:
            pause_point()
        begin = end


def _check_call(parser: Parser, command: Definition, call: Arguments, database: int | None) -> None:
    if call[0] not in transactions.TRANSACTED:
        raise not_allowed()
    selects = bool(command.traits) and Trait.SELECTS in command.traits
    if selects and database is not None and call[1] != b"%d" % database:
        raise RefusedError("SELECT of another database is not supported inside QUORATE.EXEC")
    parser.check_sizes(command, call, pending_bytes(call))
