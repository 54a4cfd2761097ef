"""`CLIENT`: what a connection sets for itself, and which others this node has."""

from collections.abc import Callable, Iterator, Mapping
from functools import partial

from quorate.kv.acl.users import Users
from quorate.kv.errors import CommandError
from quorate.kv.table.help import help_on
from quorate.node.connections.connection import Connection
from quorate.node.connections.description import (
    connection_name,
    describe_client,
    printable_name,
)
from quorate.node.connections.requests import printable
from quorate.node.connections.state import ALL_REQUESTS, ConnectionState
from quorate.node.parsing.parser import Arguments
from quorate.protocol.replies import OK, Reply

_LENGTHS = {
    b"GETNAME": 0,
    b"ID": 0,
    b"INFO": 0,
    b"NO-EVICT": 1,
    b"NO-TOUCH": 1,
    b"REPLY": 1,
    b"SETINFO": 2,
    b"SETNAME": 1,
    b"UNPAUSE": 0,
}
"""How many arguments the subcommands have that always have as many."""
_HELP = {
    "GETNAME": "Return the name of the current connection.",
    "ID": "Return the ID of the current connection.",
    "INFO": "Return information about the current client connection.",
    "KILL <ip:port>": "Kill the connection made from <ip:port>.",
    "KILL <option> <value> [<option> <value> [...]]": (
        "Kill connections. Options are ADDR, LADDR, ID, TYPE, USER and SKIPME (yes|no)."
    ),
    "LIST [TYPE <type> | ID <id> [<id> ...]]": "Return information about client connections.",
    "REPLY (ON|OFF|SKIP)": "Control the replies sent to the current connection.",
    "SETINFO <option> <value>": "Set lib-name or lib-ver of the current connection.",
    "SETNAME <name>": "Assign the name <name> to the current connection.",
}
_TYPES = (b"normal", b"master", b"replica", b"slave", b"pubsub")

Clients = Mapping[int, Connection]


class ClientCommand:
    """One call.

    Args:
        connection: where it came from.
        clients: all connections of the node, by id.
        users: that the node knows.
        now: the present time, in microseconds.

    Attributes:
        killed: the connections to end.
    """

    def __init__(self, connection: Connection, clients: Clients, users: Users, now: int) -> None:
        self.killed: list[int] = []
        self._connection = connection
        self._clients = clients
        self._users = users
        self._now = now

    def execute(self, words: Arguments) -> Reply:
        """Executes the call; returns the reply."""
        subcommand, arguments = words[1].upper(), words[2:]
        length = _LENGTHS.get(subcommand)
        if length is not None and len(arguments) != length:
            name = subcommand.decode().lower()
            raise CommandError(f"wrong number of arguments for 'client|{name}' command")
        match subcommand:
            case b"ID":
                return self._connection.id
            case b"INFO":
                return describe_client(self._connection, self._now) + "\n"
            case b"LIST":
                return "".join(
                    describe_client(each, self._now) + "\n" for each in self._listed(arguments)
                )
            case b"KILL" if len(arguments) == 1:
                if not self._kill(partial(_has_address, 0, arguments[0])):
                    raise CommandError("No such client")
                return OK
            case b"KILL" if arguments:
                return self._kill_by(arguments)
            case b"UNPAUSE":
                return OK
            case b"HELP":
                return help_on("CLIENT", _HELP)
            case b"NO-EVICT" | b"NO-TOUCH":
                if arguments[0].upper() not in {b"ON", b"OFF"}:
                    raise CommandError("syntax error")
                return OK
            case _:
                return _set(self._connection.state, subcommand, words)

    def _listed(self, options: Arguments) -> Iterator[Connection]:
        """Yields the clients that `CLIENT LIST` shows."""
        match [option.upper() for option in options[:1]]:
            case []:
                yield from self._clients.values()
            case [b"TYPE"] if len(options) == 2:
                if _type(options[1]) == b"normal":
                    yield from self._clients.values()
            case [b"ID"] if len(options) > 1:
                for number in dict.fromkeys(map(_id, options[1:])):
                    client = self._clients.get(number)
                    if client is not None:
                        yield client
            case _:
                raise CommandError("syntax error")

    def _kill_by(self, options: Arguments) -> int:
        """Ends the connections that all options describe; returns how many."""
        tests: list[Callable[[Connection], bool]] = []
        skips_itself = True
        if len(options) % 2:
            raise CommandError("syntax error")
        for name, value in zip(options[::2], options[1::2], strict=True):
            match name.upper():
                case b"ID":
                    tests.append(partial(_has_id, _id(value)))
                case b"ADDR" | b"LADDR" as side:
                    tests.append(partial(_has_address, int(side == b"LADDR"), value))
                case b"TYPE" if _type(value) == b"normal":
                    pass
                case b"TYPE":
                    return 0
                case b"USER" if value in self._users.by_name:
                    tests.append(partial(_has_user, value))
                case b"USER":
                    raise CommandError(f"No such user '{printable(value)}'")
                case b"SKIPME" if value.upper() in {b"YES", b"NO"}:
                    skips_itself = value.upper() == b"YES"
                case _:
                    raise CommandError("syntax error")
        if skips_itself:
            tests.append(lambda client: client is not self._connection)
        return self._kill(lambda client: all(test(client) for test in tests))

    def _kill(self, is_meant: Callable[[Connection], bool]) -> int:
        self.killed = [client.id for client in self._clients.values() if is_meant(client)]
        return len(self.killed)


def _has_user(name: bytes, client: Connection) -> bool:
    return client.state.user_name == name


def _has_id(number: int, client: Connection) -> bool:
    return client.id == number


def _has_address(side: int, address: bytes, client: Connection) -> bool:
    return client.addresses[side].encode() == address


def _type(word: bytes) -> bytes:
    if word.lower() not in _TYPES:
        raise CommandError(f"Unknown client type '{printable(word)}'")
    return word.lower()


def _id(word: bytes) -> int:
    if not word.isdigit() or len(word) > 19 or not int(word):
        raise CommandError("client-id should be greater than 0")
    return int(word)


def _set(state: ConnectionState, subcommand: bytes, arguments: Arguments) -> Reply:
    """Executes what concerns only the state of the connection."""
    match subcommand, arguments[2:]:
        case b"GETNAME", _:
            return state.name or None
        case b"SETNAME", [name]:
            state.name = connection_name(name)
        case b"SETINFO", [attribute, value]:
            match attribute.upper():
                case b"LIB-NAME":
                    state.library = printable_name(value, printable(attribute))
                case b"LIB-VER":
                    state.library_version = printable_name(value, printable(attribute))
                case _:
                    raise CommandError(f"Unrecognized option '{printable(attribute)}'")
        case b"REPLY", [mode]:
            _set_replies(mode, state)
        case _:
            raise CommandError(f"unknown subcommand '{printable(arguments[1])}'. Try CLIENT HELP.")
    return OK


def _set_replies(mode: bytes, state: ConnectionState) -> None:
    match mode.upper():
        case b"ON":
            state.muted_requests = 0
        case b"OFF":
            state.muted_requests = ALL_REQUESTS
        case b"SKIP" if state.muted_requests != ALL_REQUESTS:
            state.muted_requests = 2  # this one and the next
        case b"SKIP":
            pass
        case _:
            raise CommandError("syntax error")
