"""The commands of the client protocol, and the request that each call makes.

The commands on the data are defined in `quorate.kv`, the others here. Parsing a call changes
nothing: it returns a `Request`, or raises a `CommandError` with the exact text of Redis, because
clients match on it. Commands about the connection itself (HELLO, CLIENT, ...) are executed by
`local_commands`.
"""

from collections.abc import Iterator

import msgspec

from quorate.codec.batch import OpenSession, Submission
from quorate.kv import catalogue
from quorate.kv.acl.users import DEFAULT_ID
from quorate.kv.commands.keys import INTERNAL
from quorate.kv.data.keyspace import databases_at
from quorate.kv.errors import CommandError
from quorate.kv.formats.entries import Transaction, Watched, encode_request
from quorate.kv.query import Query, read
from quorate.kv.table.definition import ALWAYS, Command, Family
from quorate.kv.table.syntax import parse_integer
from quorate.kv.transactions import TRANSACTED
from quorate.kv.writes import encode_write, is_set_with_options
from quorate.node.connections.encoded_calls import (
    MOVING_WRITES,
    READING_WRITES,
    EncodedCalls,
    encode_long_write,
    length_of_reply,
)
from quorate.node.connections.request_sizes import PART_ARGUMENTS, longest_argument, pending_bytes
from quorate.node.connections.requests import (
    Read,
    RelayedCommand,
    Request,
    SessionOperation,
    Write,
    cost_keys_of,
    printable,
)
from quorate.node.connections.state import ConnectionState
from quorate.node.connections.transactions import MANY_READ_ARGUMENTS
from quorate.node.limits import NodeLimits
from quorate.node.parsing.cluster_settings import parse_setting
from quorate.node.parsing.missing_commands import BLOCKING_COMMANDS
from quorate.protocol.levels import Since
from quorate.slices import in_parts, pause_point
from quorate.wire.resp_limits import (
    ARGUMENT_BYTES,
    FRAMING_BYTES,
    UNFRAMED_ARGUMENTS,
    LargeRequestLimits,
    RefusedRequest,
)

Arguments = list[bytes]

MAX_TOKEN = 2**31 - 1

CONNECTION = Family("connection")
CONNECTION.add("AUTH [username] password", "noscript fast no_auth", "Logs in.")
CONNECTION.add(
    "CLIENT subcommand [argument ...]",
    "admin noscript",
    "Settings of the connection.",
    subcommands={
        "getname help id info no-touch reply setinfo setname": "connection",
        "kill list no-evict unpause": "admin connection",
    },
)
CONNECTION.add("ECHO message", "fast", "Answers its argument.")
CONNECTION.add(
    "HELLO [protover ...]", "noscript fast no_auth", "Chooses the version of the protocol."
)
CONNECTION.add("PING [message]", "fast", "Answers PONG, or its argument.")
CONNECTION.add("QUIT", "fast noscript no_auth", "Ends the connection.")
CONNECTION.add("RESET", "noscript loading stale fast no_auth", "Ends what was set before.")
CONNECTION.add("SELECT index", "fast", "Chooses a database.")

SERVER = Family("server")
SERVER.add(
    "ACL subcommand [argument ...]",
    "admin noscript",
    "Users and their permissions.",
    level=Since.USERS,
    subcommands={
        "cat genpass help whoami": "",
        "deluser dryrun getuser list load log save setuser users": "admin",
    },
)
SERVER.add(
    "COMMAND [subcommand ...]",
    "loading stale @connection",
    "Describes the commands.",
    subcommands={"count docs help info": "connection"},
)
SERVER.add(
    "CONFIG subcommand [argument ...]",
    "admin noscript",
    "Settings that clients ask for.",
    subcommands={"get resetstat rewrite set": "admin", "help": ""},
)
SERVER.add("BGSAVE [SCHEDULE]", "admin noscript @quorate", "Takes a snapshot in the background.")
SERVER.add("DEBUG subcommand [argument ...]", "admin noscript", "SLEEP and STATE, for tests.")
SERVER.add("INFO [section ...]", "loading stale @dangerous", "Information on this node.")
SERVER.add("LASTSAVE", "loading stale fast @admin @dangerous", "The date of the last snapshot.")
SERVER.add(
    "LATENCY subcommand [argument ...]",
    "admin noscript loading stale",
    "Events of this node that took long.",
    subcommands={"doctor graph histogram history latest reset": "admin", "help": ""},
)
SERVER.add("MONITOR", "admin noscript loading stale", "Shows the commands that this node accepts.")
SERVER.add(
    "ROLE", "noscript loading stale fast @admin @dangerous", "Every node takes writes: master."
)
SERVER.add(
    "SENTINEL subcommand [argument ...]", "admin loading stale", "Names this node as the master."
)
SERVER.add(
    "SLOWLOG subcommand [argument ...]",
    "admin loading stale",
    "Commands of this node that took long.",
    subcommands={"get len reset": "admin", "help": ""},
)
SERVER.add("SWAPDB index1 index2", "write fast", "Answers OK for 0 and 0; others are refused.")
SERVER.add("TIME", "loading stale fast", "The date, in seconds since 1970 and microseconds.")
SERVER.add(
    "WAIT numreplicas timeout", "noscript @connection", "How many other nodes have each write."
)

TRANSACTIONS = Family("transactions")
TRANSACTIONS.add("DISCARD", "noscript loading stale fast", "Drops a transaction.")
TRANSACTIONS.add("EXEC", "noscript loading stale", "Executes a transaction.")
TRANSACTIONS.add("MULTI", "noscript loading stale fast", "Begins a transaction.")
TRANSACTIONS.add("UNWATCH", "noscript loading stale fast", "Watches no key any more.")
TRANSACTIONS.add(
    "WATCH key [key ...]",
    "noscript loading stale fast",
    "Lets EXEC execute nothing if a key has changed.",
    keys="-",
)

QUORATE = Family("quorate")
QUORATE.add(
    "ONCE session seq acked command [argument ...]", "write", "A write of a session, at most once."
)
QUORATE.add("QUORATE.SESSION", "write", "Opens a session.")
QUORATE.add(
    "QUORATE.ACKNOWLEDGE finding", "admin noscript @quorate", "Ends a finding of this node."
)
QUORATE.add(
    "QUORATE.ASK member command [argument ...]",
    "admin noscript @quorate",
    "Asks another member a command.",
)
QUORATE.add(
    "QUORATE.BACKUP subcommand", "admin noscript @quorate", "Hands out a backup of the cluster."
)
QUORATE.add(
    "QUORATE.BATCH session token seq length command [argument ...]",
    "write",
    "Commands of a session, in order and each at most once.",
    level=Since.BATCH_SESSIONS,
)
QUORATE.add(
    "QUORATE.BUSY",
    "loading stale",
    "Whether long commands keep this node busy.",
    level=Since.WORK_CEILING,
)
QUORATE.add(
    "QUORATE.CLUSTER",
    "loading stale",
    "The cluster's id and its servers.",
    level=Since.BATCH_SESSIONS,
)
QUORATE.add(
    "QUORATE.OPEN token", "write", "Opens a session for batches.", level=Since.BATCH_SESSIONS
)
QUORATE.add(
    "QUORATE.WATCH key [key ...]",
    "readonly",
    "What QUORATE.EXEC needs to watch keys of any type.",
    level=Since.BATCH_SESSIONS,
)
QUORATE.add(
    "QUORATE.EXEC watched [argument ...]",
    "write",
    "Commands that take effect together, if no watched key has changed.",
    level=2,
)
QUORATE.add("QUORATE.COMPARE", "admin noscript @quorate", "Lets all nodes compare their contents.")
QUORATE.add(
    "QUORATE.DATE <CORRECT | ADVANCE> milliseconds [STAMP stamp]",
    "admin noscript @quorate",
    "Sets the cluster's date to the clocks of a majority.",
)
QUORATE.add("QUORATE.IDENTITY", "loading stale", "What tells this cluster from any other.")
QUORATE.add("QUORATE.LEADER", "loading stale", "The leader's client address, if known.")
QUORATE.add(
    "QUORATE.LEVEL RAISE [STAMP stamp]",
    "admin noscript @quorate",
    "Raises the level of the cluster.",
)
QUORATE.add(
    "QUORATE.MEMBER subcommand [argument ...]", "admin noscript @quorate", "Changes the members."
)
QUORATE.add(
    "QUORATE.METRICS",
    "loading stale @admin @dangerous @quorate",
    "The metrics of this node, for Prometheus.",
)
QUORATE.add(
    "QUORATE.READ key [key ...]",
    "readonly",
    "The values of keys, and an index for QUORATE.EXEC.",
    level=2,
)
QUORATE.add("QUORATE.SERVERS", "loading stale", "The members' client addresses.")
QUORATE.add("QUORATE.SNAPSHOT", "admin noscript @quorate", "Lets this node take a snapshot.")
QUORATE.add(
    "QUORATE.STATUS", "loading stale @admin @dangerous @quorate", "The state of this node as JSON."
)
QUORATE.add(
    "QUORATE.TYPE key [key ...]",
    "readonly",
    "The types of keys, and an index for QUORATE.EXEC.",
    level=Since.COLLECTIONS,
    keys="-",
)

COMMANDS: dict[bytes, Command] = dict(
    sorted(
        (
            CONNECTION.commands
            | SERVER.commands
            | TRANSACTIONS.commands
            | QUORATE.commands
            | catalogue.COMMANDS
        ).items()
    )
)
"""All commands, by name in capitals."""

_REPLACED = {name: SERVER.commands[name] for name in SERVER.commands.keys() & catalogue.COMMANDS}
"""What clusters have that do not have the command on the data yet."""

for _position, (_name, _command) in enumerate(COMMANDS.items()):
    _command.position = _REPLACED.get(_name, _command).position = _position

INTERNAL_READS = {
    "quorate.read": INTERNAL.commands[b"GET"],
    "quorate.type": INTERNAL.commands[b"TYPE"],
    "quorate.watch": INTERNAL.commands[b"WATCH"],
}
"""What executes these commands, and stands for them in permissions."""

_PASSED_ON = {
    "quorate.compare",
    "quorate.date",
    "quorate.level",
    "quorate.member",
    "quorate.status",
}
_MAX_NUMBER = 2**63 - 1
_ENDS_EARLY = "QUORATE.EXEC ends in the middle of a command"
_PART_CALLS = 512
"""This many calls of `QUORATE.EXEC` are checked and encoded in a few milliseconds."""


def commands_at(level: int) -> dict[bytes, Command]:
    """Returns the commands of a cluster with this level, by name in capitals."""
    found = {
        name: command if command.level <= level else _REPLACED.get(name)
        for name, command in COMMANDS.items()
    }
    return {name: command for name, command in found.items() if command is not None}


def find_command(arguments: Arguments, level: int) -> Command:
    """Returns the command that a call names, and writes its name in capitals.

    Raises:
        CommandError: a cluster of this level has no such command, or the request was too large.
    """
    name = arguments[0]
    command = COMMANDS.get(name)
    if command is None:
        name = name.upper()
        command = COMMANDS.get(name)
    if command is not None and command.level > level:
        command = _REPLACED.get(name)
    if command is None:
        if isinstance(arguments, RefusedRequest):
            raise CommandError(arguments.reason)
        if name in BLOCKING_COMMANDS and level >= Since.COLLECTIONS:
            raise CommandError(
                f"unknown command '{printable(arguments[0])}': commands that wait for an element "
                f"are not supported. Repeat {name[1:].decode()} after a pause instead"
            )
        raise CommandError(
            f"unknown command '{printable(arguments[0])}', "
            f"with args beginning with: {_beginning(arguments[1:129])}"
        )
    arguments[0] = name
    return command


def _beginning(arguments: Arguments) -> str:
    shown = ""
    for argument in arguments:
        if len(shown) >= 128:
            break
        shown += f"'{printable(argument, 128 - len(shown))}' "
    return shown


class Parser:
    """Makes requests of calls.

    Args:
        limits: of this node.

    Attributes:
        level: of the cluster; read-only.
        large_limits: what clients may send beyond the limits of level 1; read-only.
    """

    def __init__(self, limits: NodeLimits) -> None:
        self._limits = limits
        self.set_level(1)

    def set_limits(self, limits: NodeLimits) -> None:
        self._limits = limits
        self.set_level(self.level)

    def set_level(self, level: int) -> None:
        """Parses by the limits and the commands of this level from now on."""
        limits = self._limits
        self.level = level
        self._max_value_bytes = (
            limits.max_value_bytes if level < Since.LARGE_VALUES else limits.max_large_value_bytes
        )
        self._shortest_limit = min(limits.max_key_bytes, self._max_value_bytes)
        self._max_reply_bytes = limits.max_reply_bytes
        self.large_limits: LargeRequestLimits | None = None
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
            most = limits.large_request.max_request_bytes
            self._max_reply_bytes = max(limits.max_reply_bytes, most)

    def parse(
        self, command: Command, arguments: Arguments, state: ConnectionState, size: int
    ) -> Request | None:
        """Returns the request; None if the command concerns the connection or the node itself.

        Args:
            command: the command.
            arguments: its name and arguments.
            state: of the connection.
            size: no argument is longer.

        Raises:
            CommandError: the call is wrong.
        """
        is_plain = len(arguments) == command.syntax.plain_length
        if not is_plain:
            command.syntax.check_length(arguments)
        if command.run is not None:
            database = state.database
            if database is None:
                database = state.chosen_database(databases_at(self.level))
            if not is_plain or size > self._shortest_limit:
                self._check(command, arguments, size)
            if command.is_write:
                encoded = _encode_write(command, arguments, database, state.user)
                if command.is_scripting:
                    return Write(encoded, None, cost_keys_of(command, arguments))
                if is_plain and command.value_option != ALWAYS and not command.may_take_long:
                    return Write(encoded)
                returned = _length_of_returned(command, arguments, database)
                return Write(encoded, returned, cost_keys_of(command, arguments))
            query = Query(command, arguments, database, self._max_reply_bytes, state.user)
            return Read(
                query, may_take_long=command.may_take_long or len(arguments) > MANY_READ_ARGUMENTS
            )
        return self._parse_other(command, arguments, state, size)

    def _parse_other(
        self, command: Command, arguments: Arguments, state: ConnectionState, size: int
    ) -> Request | None:
        """Parses a command that is not defined in `quorate.kv`."""
        match command.name:
            case "once":
                return self._once(arguments, state, size)
            case "config" if (
                setting := parse_setting(arguments, self.level, state.user)
            ) is not None:
                return Write(encode_request(setting))
            case "quorate.session":
                return SessionOperation(OpenSession(session_owner(state)))
            case "quorate.open":
                return SessionOperation(OpenSession(session_owner(state, arguments[1])))
            case "quorate.ask":
                return self._ask(arguments, state)
            case "quorate.exec":
                return self._transaction(arguments, state)
            case "quorate.read" | "quorate.type" | "quorate.watch":
                self._check_sizes(command, arguments)
                database = state.chosen_database(databases_at(self.level))
                internal = INTERNAL_READS[command.name]
                query = Query(internal, arguments, database, self._max_reply_bytes, state.user)
                return Read(query, may_take_long=len(arguments) > MANY_READ_ARGUMENTS)
            case _:
                return None

    def check_transacted(self, arguments: Arguments, state: ConnectionState, size: int) -> None:
        """Checks a command between `MULTI` and `EXEC`.

        Args:
            arguments: the command and its arguments.
            state: of the connection.
            size: of the transaction with this command.

        Raises:
            CommandError: the call is wrong, or cannot be a part of a transaction.
        """
        queue = state.transactions.queue
        assert queue is not None
        command = find_command(arguments, self.level)
        command.syntax.check_length(arguments)
        if arguments[0] not in TRANSACTED:
            self._check_local(command, arguments, len(queue.local_calls))
        elif command.name == "select":
            # Redis would go on in the database before, for which the next commands were not meant.
            if not 0 <= parse_integer(arguments[1]) < databases_at(self.level):
                raise CommandError("DB index is out of range")
        elif queue.selected is None:
            state.chosen_database(databases_at(self.level))
        self._check_length(state.transactions.length + 1)
        self._check_memory(size)
        self._check_sizes(command, arguments)
        if self.level >= Since.LONG_TRANSACTIONS:
            added = (
                size - state.transactions.size - (ARGUMENT_BYTES - FRAMING_BYTES) * len(arguments)
            )
            watched = state.transactions.size - queue.size
            self._check_encoded(watched + queue.calls.encoded_bytes + added)

    def check_watched(self, size: int) -> None:
        """Raises `CommandError` if watched keys of this size are too many for a transaction."""
        if self.level >= Since.LONG_TRANSACTIONS:
            self._check_encoded(size)

    def _check_length(self, commands: int) -> None:
        most = self._limits.transaction_commands
        if commands > most and self.level < Since.LONG_TRANSACTIONS:
            raise CommandError(f"transaction exceeds maximum allowed length ({most} commands)")

    def _check_memory(self, size: int) -> None:
        """Checks the memory that a transaction takes while it is executed."""
        if self.level < Since.LONG_TRANSACTIONS:
            self._check_encoded(size)
        elif size > self._limits.transaction_bytes:
            limit = self._limits.transaction_bytes
            raise CommandError(f"transaction exceeds maximum allowed memory ({limit} bytes)")

    def _check_encoded(self, size: int) -> None:
        limit = self._limits.large_request.max_request_bytes
        if size > limit:
            raise CommandError(f"transaction exceeds maximum allowed size ({limit} bytes)")

    def _check_local(self, command: Command, arguments: Arguments, earlier: int) -> None:
        """Checks a command that this node executes alone, after `earlier` such commands."""
        changes_replies = command.name in {"hello", "monitor"} or (
            command.name == "client" and arguments[1].upper() == b"REPLY"
        )
        changes_users = command.name == "acl" and arguments[1].upper() in {b"DELUSER", b"SETUSER"}
        if changes_replies or changes_users or command.group == "quorate":
            raise CommandError("Command not allowed inside a transaction")
        most = self._limits.transaction_local_commands
        if earlier >= most:
            raise CommandError(
                f"transaction has more than {most} commands about the connection or the server"
            )

    def _transacted(self, arguments: Arguments, database: int | None) -> Command:
        """Returns the command of a call in `QUORATE.EXEC` on this database."""
        command = find_command(arguments, self.level)
        command.syntax.check_length(arguments)
        if arguments[0] not in TRANSACTED:
            raise CommandError("Command not allowed inside a transaction")
        if command.name == "select" and database is not None and arguments[1] != b"%d" % database:
            raise CommandError("SELECT of another database is not supported inside QUORATE.EXEC")
        return command

    def _transaction(self, arguments: Arguments, state: ConnectionState) -> Write:
        """Returns the write of a `QUORATE.EXEC`."""
        database = state.chosen_database(databases_at(self.level))
        watched, begin = _watched_in(arguments, database)
        calls = EncodedCalls()
        for call in self._calls_in(arguments, begin, database):
            calls.add(database, call)
        return calls.write(state.user, watched)

    def transaction(self, arguments: Arguments, database: int | None, user: str) -> Transaction:
        """Parses `QUORATE.EXEC`.

        Args:
            arguments: the number of watched keys; for each of them an index, 1 or 0 for whether it
                existed, and the key; then for each command the number of its words, and the words.
            database: of the connection; None if it does not matter.
            user: the id of the sender.
        """
        watched, begin = _watched_in(arguments, database or 0)
        calls = [(database or 0, call) for call in self._calls_in(arguments, begin, database)]
        return Transaction(user, watched, calls)

    def _calls_in(
        self, arguments: Arguments, begin: int, database: int | None
    ) -> Iterator[Arguments]:
        """Yields the checked calls of `QUORATE.EXEC`, from this position on."""
        count = size = 0
        while begin < len(arguments):
            end = begin + 1 + parse_number(arguments[begin], "the number of words", least=1)
            if end > len(arguments):
                raise CommandError(_ENDS_EARLY)
            call = arguments[begin + 1 : end]
            count += 1
            self._check_length(count)
            if self.level >= Since.LONG_TRANSACTIONS:
                size += pending_bytes(call)
                self._check_memory(size)
            self._check_sizes(self._transacted(call, database), call)
            yield call
            if count % _PART_CALLS == 0 or begin // PART_ARGUMENTS != end // PART_ARGUMENTS:
                pause_point()
            begin = end

    def _check(self, command: Command, arguments: Arguments, size: int) -> None:
        """Checks the options of a command on the data, and the sizes of its arguments."""
        if self.level < Since.LOGGED_COMMANDS and is_set_with_options(arguments):
            raise CommandError("syntax error")
        if len(arguments) != command.syntax.plain_length:
            command.syntax.parse(arguments)
        if size > self._shortest_limit:
            self._check_sizes(command, arguments)

    def _check_sizes(self, command: Command, arguments: Arguments) -> None:
        longest = longest_argument(arguments)
        if longest <= self._shortest_limit:
            return
        limits = self._limits
        if command.syntax.keys[1] < 0 and longest <= self._max_value_bytes:
            # All keys stand in a row, and there may be very many.
            if longest_argument(command.syntax.keys_of(arguments)) > limits.max_key_bytes:
                raise self._long_key
            return
        keys = {id(key) for key, _ in command.used_keys(arguments)}
        for word in _long_words(arguments, self._shortest_limit):
            if id(word) in keys:
                if len(word) > limits.max_key_bytes:
                    raise self._long_key
            elif len(word) > self._max_value_bytes:
                raise CommandError(
                    f"string exceeds maximum allowed size ({self._max_value_bytes} bytes)"
                )

    @property
    def _long_key(self) -> CommandError:
        limit = self._limits.max_key_bytes
        return CommandError(f"key exceeds maximum allowed size ({limit} bytes)")

    def _once(self, arguments: Arguments, state: ConnectionState, size: int) -> SessionOperation:
        database = state.chosen_database(databases_at(self.level))
        session = parse_number(arguments[1], "session", least=1)
        seq = parse_number(arguments[2], "seq", least=1)
        acked = parse_number(arguments[3], "acked", least=0)
        write = arguments[4:]
        command = find_command(write, self.level)
        if command.name == "quorate.exec":
            command.syntax.check_length(write)
            whole = self._transaction(write, state)
            encoded, returned, cost_keys = whole.command, whole.returned, whole.cost_keys
        elif command.is_write:
            self._check(command, write, size)
            encoded = _encode_write(command, write, database, state.user)
            returned = _length_of_returned(command, write, database)
            cost_keys = cost_keys_of(command, write)
        else:
            raise CommandError(f"ONCE takes a write command; '{printable(arguments[4])}' is none")
        if seq <= acked and self.level >= Since.USERS:
            encoded, returned = b"", None  # never executed, and not checked for permissions
        submission = Submission(session, acked, seq, (encoded,), session_owner(state))
        return SessionOperation(
            submission,
            returned,
            state.login is not None and state.login.user == DEFAULT_ID,
            cost_keys=cost_keys,
        )

    def _ask(self, arguments: Arguments, state: ConnectionState) -> RelayedCommand:
        member = parse_number(arguments[1], "member", least=1)
        question = arguments[2:]
        command = find_command(question, self.level)
        command.syntax.check_length(question)
        if command.name not in _PASSED_ON:
            raise CommandError(
                "only QUORATE.LEVEL, QUORATE.MEMBER and QUORATE.STATUS are passed on, not "
                f"'{printable(arguments[2])}'"
            )
        login = None if state.login is None else (state.login.name, state.login.password)
        return RelayedCommand(member, tuple(arguments[2:]), login)


def session_owner(state: ConnectionState, token: bytes | None = None) -> int:
    """Returns `OpenSession.owner` for the user of a connection, and the token of `QUORATE.OPEN`."""
    user = int(state.user) if state.user else 0
    if token is None:
        return -user
    return -(parse_number(token, "token", least=1, most=MAX_TOKEN) << 32 | user)


def _encode_write(command: Command, arguments: Arguments, database: int, user: str) -> bytes:
    if len(arguments) > UNFRAMED_ARGUMENTS:  # no session knows such a write by an earlier encoding
        return encode_long_write(database, user, arguments)
    return encode_write(command, arguments, database, user)


def _long_words(arguments: Arguments, limit: int) -> Iterator[bytes]:
    for part in in_parts(arguments, PART_ARGUMENTS):
        yield from [word for word in part if len(word) > limit]


def _watched_in(arguments: Arguments, database: int) -> tuple[list[Watched], int]:
    """Returns the watched keys of `QUORATE.EXEC`, and the position of its first call."""
    end = 2 + 3 * parse_number(arguments[1], "watched", least=0)
    if end > len(arguments):
        raise CommandError(_ENDS_EARLY)
    watched: list[Watched] = []
    for position in range(2, end, 3):
        index = parse_number(arguments[position], "index", least=0)
        existed = parse_number(arguments[position + 1], "existed", least=0) > 0
        watched.append(Watched(database, arguments[position + 2], index, existed))
        if len(watched) % _PART_CALLS == 0:
            pause_point()
    return watched, end


def _length_of_returned(command: Command, arguments: Arguments, database: int) -> Query | None:
    """Returns a query for the length of the value that a write answers with, if it does."""
    if command.name in MOVING_WRITES:
        return Query(INTERNAL.commands[b"ELEMENT"], [b"ELEMENT", arguments[1]], database)
    if command.name in READING_WRITES:
        return length_of_reply([(database, arguments)])
    key = command.returned_key(arguments)
    return None if key is None else read(b"STRLEN", key, database=database)


def parse_number(argument: bytes, what: str, *, least: int, most: int = _MAX_NUMBER) -> int:
    text = argument[:20]
    if not text.isdigit() or not least <= int(text) <= most or len(argument) > 19:
        raise CommandError(f"{what} is not a whole number from {least} to {most}")
    return int(text)
