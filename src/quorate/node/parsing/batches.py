"""`QUORATE.BATCH`: commands of a client's session that take effect once each, and in order.

They are one `Submission`, so one entry executes them in the order of their numbers. It stops when
the session stores too many bytes of replies. Whichever copies of a batch reach the log, the
executed commands are therefore its first ones, and a client with one batch at a time has order.

A command that this node refuses keeps its number: the log gets empty bytes in its place. If an
earlier sending was executed, the session answers `MISMATCH` instead. So an error in the reply means
that no sending of the command is ever executed.
"""

from collections.abc import Callable

from quorate.codec.batch import Submission
from quorate.kv.data.keyspace import databases_at
from quorate.kv.errors import CommandError
from quorate.kv.formats.entries import LoggedCommand, encode_request
from quorate.kv.table.definition import Command
from quorate.node.connections.encoded_calls import length_of_reply
from quorate.node.connections.request_sizes import longest_argument
from quorate.node.connections.requests import SessionOperation, Write
from quorate.node.connections.state import ConnectionState
from quorate.node.parsing.parser import Arguments, Parser, find_command, parse_number, session_owner
from quorate.node.requests.slow_writes import SlowWrites
from quorate.wire.resp_reply import encode_error

MAX_BATCH_COMMANDS = 1024


def fits_batch(command: Command) -> bool:
    """Whether a batch may have this command. A slow read would delay all nodes."""
    if command.run is None:
        return command.name == "quorate.exec"
    return command.is_write or "fast" in command.flags


def parse_batch(
    arguments: Arguments,
    state: ConnectionState,
    parser: Parser,
    check: Callable[[Command, Arguments], None],
    slow_writes: SlowWrites,
) -> SessionOperation:
    """Returns the call for a batch.

    Args:
        arguments: name, session, token and first number; then each command after the number of its
            words.
        state: of the connection.
        parser: of the gateway.
        check: raises `CommandError` if the user may not make a call.
        slow_writes: the batch ends before a write that should not share its entry.

    Raises:
        CommandError: the batch itself is wrong.
    """
    database = state.chosen_database(databases_at(parser.level))
    session = parse_number(arguments[1], "session", least=1)
    owner = session_owner(state, arguments[2])
    seq = parse_number(arguments[3], "seq", least=1)
    commands: list[bytes] = []
    errors: dict[int, bytes] = {}
    answering: list[tuple[int, Arguments]] = []  # may have long replies
    cost_keys: tuple[int, ...] = ()
    for call in calls_of(arguments):
        try:
            command = find_batched(call, parser.level)
            if not state.is_trusted:
                check(command, call)
            request = parser.parse(command, call, state, longest_argument(call))
        except CommandError as error:
            errors[len(commands)] = encode_error(error.code, error.text)
            commands.append(b"")
            continue
        if isinstance(request, Write):
            keys = () if slow_writes.are_negligible(request.cost_keys) else request.cost_keys
            if cost_keys and keys and not slow_writes.are_quick(cost_keys + keys):
                break
            cost_keys += keys
            commands.append(request.command)
            if request.returned is not None:
                answering.append((database, [b"MGET", *request.returned.arguments[1:]]))
        else:
            commands.append(encode_request(LoggedCommand(database, state.user, call)))
            answering.append((database, call))
    submission = Submission(session, seq - 1, seq, tuple(commands), owner)
    return SessionOperation(
        submission, length_of_reply(answering), cost_keys=cost_keys, batch_errors=errors
    )


def find_batched(call: Arguments, level: int) -> Command:
    """Returns the command of a call in a batch, or raises `CommandError`."""
    command = find_command(call, level)
    if not fits_batch(command):
        raise CommandError(f"QUORATE.BATCH takes writes and fast reads; '{command.name}' is none")
    command.syntax.check_length(call)
    return command


def calls_of(arguments: Arguments) -> list[Arguments]:
    """Splits a batch, or raises `CommandError`."""
    calls: list[Arguments] = []
    begin = 4
    for _ in range(MAX_BATCH_COMMANDS):
        end = begin + 1 + parse_number(arguments[begin], "the number of words", least=1)
        if end > len(arguments):
            raise CommandError("QUORATE.BATCH ends in the middle of a command")
        calls.append(arguments[begin + 1 : end])
        if end == len(arguments):
            return calls
        begin = end
    raise CommandError(f"QUORATE.BATCH has more than {MAX_BATCH_COMMANDS} commands")
