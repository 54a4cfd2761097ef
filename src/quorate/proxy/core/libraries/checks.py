"""Asks a node to validate the connection commands `AUTH`, `HELLO`, `SELECT` and `CLIENT`.

The proxy tracks the effects of these commands itself, but it knows nothing about users or
permissions. It therefore sends each command to a node, on a link where the effect does not matter.

**A pipelined handshake takes one request.** Its first check also asks about the commands that are
waiting behind it, assuming that each succeeds. Their handlers then find their replies in the
client's `EarlyChecks`. These replies never serve another client or a later pipeline.

**During an outage, handshakes are answered from a cache of earlier replies.** A client whose
handshake stalls would time out before sending the command that shows what kind of client it is. A
web request would hang instead of failing, and a worker would lose its job instead of waiting.

A cached reply grants no access to data. The client's later commands use links that log in after its
`AUTH`, so a node still checks the password before executing any of them.
"""

import contextlib
from collections import OrderedDict, deque

from quorate.client.core.engine.interface import Arguments
from quorate.client.core.engine.route import Profile
from quorate.client.core.pipelines.errors import NoRouteError
from quorate.client.core.pipelines.replies import RawReply
from quorate.client.core.pipelines.requests import LinkRequest, Words
from quorate.kv.errors import RefusedError
from quorate.node.connections.description import printable_name
from quorate.protocol.replies import ErrorReply
from quorate.proxy.core.libraries.handshakes import (
    HANDSHAKE_WAIT_US,
    LASTING_ERRORS,
    MAX_REMEMBERED_REPLIES,
    OUTAGE_US,
    RememberedQueries,
)
from quorate.proxy.core.links.execution import Exchange, LinkCall
from quorate.proxy.core.links.shared import LinkPool, ProxyHost, ProxyLinks

MAX_HANDSHAKE_COMMAND_BYTES = 1024
"""A longer command is neither remembered nor checked early."""
MAX_EARLY_CHECKS = 8

_HANDSHAKE = frozenset({b"AUTH", b"HELLO", b"SELECT", b"QUORATE.LEADER", b"QUORATE.CLUSTER"})
_HANDSHAKE_SUBCOMMANDS = frozenset(
    b"CAPA GETNAME ID INFO MAINT_NOTIFICATIONS NO-EVICT NO-TOUCH SETINFO SETNAME".split()
)

_Key = tuple[Arguments, int, Arguments]
"""A login, a protocol and a command. The protocol matters only for `HELLO`, and is otherwise 0."""


def _key(profile: Profile, command: Words) -> _Key:
    return profile.login, profile.protocol if command[0] == b"HELLO" else 0, tuple(command)


class Checks:
    """Holds the links used for checks, and the cache of handshake replies."""

    def __init__(self, host: ProxyHost, links: ProxyLinks) -> None:
        self.queries = RememberedQueries()
        self._host = host
        self._links = links
        self._pool = LinkPool(links)
        self._replies: OrderedDict[_Key, RawReply] = OrderedDict()
        self._outage_until = 0

    def check(self, request: LinkRequest, deadline: int | None) -> Exchange[list[RawReply]]:
        """Returns the replies, or raises the request's failure. In an outage, only the first."""
        profile, now = request.profile, self._host.now()
        key = _key(profile, request.commands[0])
        if key in self._replies:
            if now < self._outage_until:
                return [self._recall(key)]
            latest = now + HANDSHAKE_WAIT_US
            deadline = latest if deadline is None else min(deadline, latest)
        remembered = self._replies.get(key)
        result = yield LinkCall(self._pool.get(profile), request, deadline)
        if isinstance(result, NoRouteError) and result.refusal is None and remembered is not None:
            if key not in self._replies:  # the login was rejected meanwhile
                raise result
            self._outage_until = self._host.now() + OUTAGE_US
            return [self._recall(key)]
        if isinstance(result, Exception):
            self._replies.pop(key, None)
            self._pool.drop(profile)  # a new link retries without this link's backoff
            raise result
        replies: list[RawReply] = result
        for command, reply in zip(request.commands, replies, strict=True):
            self._remember(profile, command, reply)
        return replies

    def _remember(self, profile: Profile, command: Words, reply: RawReply) -> None:
        key = _key(profile, command)
        self._replies.pop(key, None)
        is_lasting = not isinstance(reply.value, ErrorReply) or reply.value.code in LASTING_ERRORS
        if is_lasting and is_handshake(command):
            self._replies[key] = reply
            if len(self._replies) > MAX_REMEMBERED_REPLIES:
                self._replies.popitem(last=False)

    def _recall(self, key: _Key) -> RawReply:
        login, _, command = key
        if command[0] == b"AUTH":
            self._pool.drop_logged_in(login)
            self._links.for_data.drop_logged_in(login)
        return self._replies[key]

    def forget(self, login: Arguments) -> None:
        """Forgets the replies for a login that the nodes no longer accept."""
        self.queries.forget(login)
        for key in [key for key in self._replies if key[0] == login]:
            del self._replies[key]

    def close(self) -> None:
        self._pool.close()


class EarlyChecks:
    """The replies to checks that one client's next commands will ask for, in this order."""

    def __init__(self, profile: Profile, commands: list[Words], replies: list[RawReply]) -> None:
        self._profile = profile
        self._answered = deque(zip(commands, replies, strict=False))

    def take(self, profile: Profile, command: Words) -> RawReply | None:
        """Returns None if this is not the expected check, for example after a failed login."""
        if not self._answered or profile != self._profile or command != self._answered[0][0]:
            return None
        return self._answered.popleft()[1]


def is_handshake(command: Words) -> bool:
    is_known = command[0] in _HANDSHAKE or command[1].upper() in _HANDSHAKE_SUBCOMMANDS
    return is_known and sum(map(len, command)) <= MAX_HANDSHAKE_COMMAND_BYTES


def next_checks(waiting: list[Words], protocol: int) -> list[Words]:
    """Returns the checks for the waiting commands, while these keep the login and the protocol."""
    checks: list[Words] = []
    for words in waiting:
        name = words[0].upper()
        if name == b"HELLO" and words[1:] == [b"%d" % protocol]:
            checks.append([name])
            continue
        is_expected = len(words) == 2 if name == b"SELECT" else name == b"CLIENT" and len(words) > 2
        if not is_expected or not is_handshake(command := [name, *words[1:]]):
            break
        checks.append(without_name(command))
    return checks


def without_name(words: Words) -> Words:
    """Gives each valid `SETNAME` the same name, so that one remembered reply serves all of them."""
    if len(words) == 3 and words[1].upper() == b"SETNAME":
        with contextlib.suppress(RefusedError):
            printable_name(words[2], "")
            return [b"CLIENT", b"SETNAME", b"quorate-proxy"]
    return words
