"""Defines a client's handshake, and remembers the replies to the queries in it.

A *handshake* is everything that a connection sends before its first command on data. Many libraries
never become ready after an error there, but all of them survive a paused Redis. So in an outage, a
command of the handshake gets the reply that a node gave earlier, and otherwise waits. `checks` does
this for the commands that change the connection, and this module for the *queries*, such as `INFO`.
Waiting holds up a web request until its own timeout, but an error could stop a worker for good.

A query's reply is remembered for a minute, and is forgotten at any change of users, settings or
scripts through this proxy. That bounds how long a monitor, or a user whose login was revoked
elsewhere, gets old values.

There are two exceptions to the rule:

* **A load balancer's check fails.** It is `PING`, `ROLE` or `INFO replication`, on a connection
  whose client has not introduced itself.
* **A command on data keeps its deadline**, even if it is pipelined with the handshake. Replies are
  ordered, so the handshake fails with it if the proxy remembers no reply.
"""

import hashlib
from collections import OrderedDict
from typing import Final, NamedTuple

from quorate.client.core.engine.interface import Arguments
from quorate.client.core.engine.route import Profile
from quorate.client.core.pipelines.replies import RawReply
from quorate.client.core.pipelines.requests import Words
from quorate.client.core.pipelines.runs import Handling, handling_of
from quorate.client.core.pipelines.subscriptions import SUBSCRIPTION_COMMANDS
from quorate.protocol.command_kinds import NODE_COMMANDS
from quorate.protocol.replies import ErrorReply
from quorate.proxy.core.stream.input import ClientInput
from quorate.wire.resp_limits import MIB
from quorate.wire.resp_reply import encode_reply

HANDSHAKE_WAIT_US: Final = 500_000
"""How long a handshake waits for a node when a remembered reply is available."""
OUTAGE_US: Final = 1_000_000
"""After such a wait has timed out, handshakes get remembered replies immediately for this long."""
REMEMBERED_US: Final = 60_000_000
MAX_REMEMBERED_REPLIES: Final = 1024
MAX_REMEMBERED_BYTES: Final = 2 * MIB
MAX_HANDSHAKE_COMMANDS: Final = 64
"""A longer pipeline is no handshake. Its commands are sent together, to save round trips."""
LASTING_ERRORS: Final = frozenset({"ERR", "NOPERM"})

WITHOUT_DATA: Final = NODE_COMMANDS | {b"FUNCTION", b"MODULE", b"SCRIPT"}
"""The commands that do not end a handshake."""
_SETUP: Final = frozenset(
    {(b"FUNCTION", b"LIST"), (b"FUNCTION", b"LOAD"), (b"SCRIPT", b"EXISTS"), (b"SCRIPT", b"LOAD")}
)
_REMEMBERED: Final = frozenset({b"COMMAND", b"INFO", b"SCRIPT", b"TIME"})
_REMEMBERED_SUBCOMMANDS: Final = frozenset({(b"ACL", b"WHOAMI"), (b"CONFIG", b"GET")})
_CHANGES: Final = frozenset(
    {(b"ACL", b"DELUSER"), (b"ACL", b"SETUSER"), (b"CONFIG", b"SET"), (b"SCRIPT", b"FLUSH")}
)
_NAME_POSITIONS: Final = {b"LIB-NAME": 0, b"LIB-VER": 1}


def _head(command: Words) -> tuple[bytes, bytes]:
    return command[0].upper(), command[1].upper() if len(command) > 1 else b""


def is_script_setup(command: Words) -> bool:
    """Whether a command loads or lists scripts. It uses the log, but is safe to resend."""
    return _head(command) in _SETUP


def is_balancers_check(command: Words) -> bool:
    head = _head(command)
    return head[0] in {b"PING", b"ROLE"} or head == (b"INFO", b"REPLICATION")


def handshake_before_data(source: ClientInput) -> list[Words] | None:
    """Returns the handshake from its current command on, if a command with a deadline follows."""
    commands = source.peek_from_current(MAX_HANDSHAKE_COMMANDS)
    for position, command in enumerate(commands):
        name = command[0].upper()
        if name in SUBSCRIPTION_COMMANDS or handling_of(command) is Handling.BLOCKING:
            continue  # it waits too
        is_change = name != b"CONFIG" and _head(command) in _CHANGES
        if name not in WITHOUT_DATA or name == b"WATCH" or is_change:
            return commands[:position]
    return handshake_before_data(source) if source.parse_ahead(MAX_HANDSHAKE_COMMANDS) else None


def names_after(names: tuple[bytes, bytes, bytes], commands: list[Words]) -> list[bytes]:
    """Returns what `ClientContext.names` will be after these commands."""
    result = list(names)
    for command in commands:
        head = _head(command)
        if head == (b"CLIENT", b"SETINFO") and len(command) == 4:
            if (position := _NAME_POSITIONS.get(command[2].upper())) is not None:
                result[position] = command[3]
        elif head[0] in {b"CLIENT", b"HELLO"} and command[-2:-1] in ([b"SETNAME"], [b"setname"]):
            result[2] = command[-1]
    return result


class QueryKey(NamedTuple):
    login: Arguments
    protocol: int
    name: bytes
    digest: bytes
    """It stands for the arguments, which may be a long script."""


def query_key(profile: Profile, command: Words) -> QueryKey | None:
    """Returns None for a query whose reply is never remembered."""
    head = _head(command)
    if head[0] not in _REMEMBERED and head not in _REMEMBERED_SUBCOMMANDS:
        return None
    digest = hashlib.sha256(encode_reply([head[1], *command[2:]], 2)).digest()
    return QueryKey(profile.login, profile.protocol, head[0], digest)


class RememberedQueries:
    """The latest reply to each query. A reply serves only clients with the login that got it."""

    def __init__(self) -> None:
        self._replies: OrderedDict[QueryKey, tuple[RawReply, int]] = OrderedDict()  # with its time
        self._bytes = 0
        self._outage_until = 0

    def knows(self, key: QueryKey, now: int) -> bool:
        entry = self._replies.get(key)
        return entry is not None and now < entry[1] + REMEMBERED_US

    def is_outage(self, now: int) -> bool:
        return now < self._outage_until

    def note_outage(self, now: int) -> None:
        self._outage_until = now + OUTAGE_US

    def recall(self, key: QueryKey, now: int) -> RawReply:
        reply, received_at = self._replies[key]
        if key.name != b"TIME" or isinstance(reply.value, ErrorReply):
            return reply
        time_us = int(reply.value[0]) * 1_000_000 + int(reply.value[1]) + now - received_at
        value = [b"%d" % part for part in divmod(time_us, 1_000_000)]
        return RawReply(value, encode_reply(value, 2))

    def remember(self, key: QueryKey, reply: RawReply, now: int) -> None:
        self._drop(key)
        if isinstance(reply.value, ErrorReply) and reply.value.code not in LASTING_ERRORS:
            return
        self._replies[key] = reply, now
        self._bytes += len(reply.data)
        while len(self._replies) > MAX_REMEMBERED_REPLIES or self._bytes > MAX_REMEMBERED_BYTES:
            self._drop(next(iter(self._replies)))

    def note_command(self, command: Words) -> None:
        """Forgets all replies if a command may make any of them untrue or forbidden."""
        if _head(command) in _CHANGES:
            self._replies.clear()
            self._bytes = 0

    def forget(self, login: Arguments) -> None:
        for key in [key for key in self._replies if key.login == login]:
            self._drop(key)

    def _drop(self, key: QueryKey) -> None:
        if (entry := self._replies.pop(key, None)) is not None:
            self._bytes -= len(entry[0].data)
