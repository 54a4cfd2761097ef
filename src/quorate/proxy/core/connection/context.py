"""The state that a client's commands set on its connection: login, database, protocol and names.

A node would normally keep this state. The proxy keeps it instead, so that it survives a failover.
"""

from quorate.client.core.engine.route import Profile
from quorate.client.core.pipelines.requests import Words
from quorate.kv.errors import RefusedError
from quorate.node.connections.state import ALL_REQUESTS, ConnectionState
from quorate.node.definitions.parser import Parser
from quorate.node.features.pubsub.commands import check_while_subscribed
from quorate.proxy.core.links.client_links import ClientLinks
from quorate.proxy.core.stream.open_transaction import OpenTransaction
from quorate.wire.resp_reply import RespVersion

REPLY_MODES = {b"ON": 0, b"OFF": ALL_REQUESTS, b"SKIP": 2}
"""How many commands each mode of `CLIENT REPLY` mutes, including that command itself."""


class ClientContext:
    """The context in which a client's next command runs.

    Invariant: the links' profile has this login, protocol and database. While `database` is None,
    the profile keeps the previous one, and no data command may be sent.
    """

    def __init__(self, parser: Parser, links: ClientLinks) -> None:
        self._parser = parser
        self._links = links
        self._state = ConnectionState()
        self.transaction = OpenTransaction(parser, self._state)
        self.is_admitted = False
        """Whether a node's reply has shown that the client needs no further login."""

    def reset(self) -> None:
        """Implements `RESET`, which keeps only the library's name and version."""
        self.transaction.end()
        state = self._state
        state.protocol, state.database, state.name, state.muted_requests = 2, 0, b"", 0
        self.is_admitted = False
        self._links.use_profile(Profile())

    # ------------------------------------------------------------------ the profile

    @property
    def protocol(self) -> RespVersion:
        return self._state.protocol

    @property
    def database(self) -> int | None:
        return self._state.database

    def admit(self) -> None:
        self.is_admitted = True

    def log_in(self, login: tuple[bytes, ...], *, may_select: bool) -> None:
        self._links.use_profile(self._links.profile.with_login(login, may_select=may_select))

    def use_protocol(self, protocol: RespVersion) -> None:
        self._state.protocol = protocol
        self._links.use_profile(self._links.profile._replace(protocol=protocol))

    def select(self, database: int) -> None:
        self._state.database = database
        self._links.use_profile(self._links.profile.with_database(database))

    def deselect(self) -> None:
        """Rejects data commands until the next `SELECT`, since the database may be wrong."""
        self._state.deselect()

    def note_rejection(self, words: Words, error: RefusedError) -> None:
        self._state.note_rejection(words, error)

    def require_database(self) -> int:
        """Returns the database, or raises `RefusedError` if none is selected."""
        return self._parser.database(self._state)

    def check_command(self, words: Words) -> None:
        """Puts a command's name in upper case. Raises `RefusedError` if it may not run now."""
        command = self._parser.find_checked(words)
        if self._links.is_subscribed:
            check_while_subscribed(self._state, command, words, self._parser.level)

    # ------------------------------------------------------------------ names

    @property
    def names(self) -> tuple[bytes, bytes, bytes]:
        """The library's name, its version, and the client's name."""
        return self._state.library, self._state.library_version, self._state.name

    def set_name(self, attribute: bytes, value: bytes) -> None:
        """Sets `LIB-NAME`, `LIB-VER` or `NAME`."""
        if attribute == b"LIB-NAME":
            self._state.library = value
        elif attribute == b"LIB-VER":
            self._state.library_version = value
        else:
            self._state.name = value

    # ------------------------------------------------------------------ `CLIENT REPLY`

    @property
    def is_muted(self) -> bool:
        return self._state.muted_requests != 0

    @property
    def skips_reply(self) -> bool:
        """Whether the next command is muted, but later ones are not."""
        return self._state.muted_requests > 0

    def set_reply_mode(self, mode: bytes) -> None:
        if mode != b"SKIP" or self._state.muted_requests != ALL_REQUESTS:
            self._state.muted_requests = REPLY_MODES[mode]

    def note_muted_reply(self) -> None:
        if self.skips_reply:
            self._state.muted_requests -= 1
