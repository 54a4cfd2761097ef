"""Asks a node to validate the connection commands `AUTH`, `HELLO`, `SELECT` and `CLIENT`.

The proxy tracks the effects of these commands itself, but it knows nothing about users or
permissions. It therefore sends each command to a node, on a link where the effect does not matter.

**During an outage, handshakes are answered from a cache of earlier replies.** A client whose
handshake stalls would time out before sending the command that shows what kind of client it is. A
web request would hang instead of failing, and a worker would lose its job instead of waiting.

A cached reply grants no access. The client's later commands use links that log in after its `AUTH`,
so a node still checks the password before executing any of them.
"""

from collections import OrderedDict

from quorate.client.core.engine.interface import Arguments
from quorate.client.core.engine.route import Profile
from quorate.client.core.pipelines.replies import RawReply
from quorate.client.core.pipelines.requests import LinkRequest, NoRouteError
from quorate.protocol.replies import ErrorReply
from quorate.proxy.core.execution import Exchange, LinkCall
from quorate.proxy.core.links import LinkPool, ProxyHost, ProxyLinks

HANDSHAKE_WAIT_US = 500_000
"""How long a handshake waits for a node when a cached reply is available."""
OUTAGE_US = 1_000_000
"""After such a wait has timed out, handshakes use the cache immediately for this long."""
MAX_REMEMBERED_REPLIES = 1024
MAX_REMEMBERED_COMMAND_BYTES = 1024

_HANDSHAKE = frozenset({b"AUTH", b"HELLO", b"SELECT", b"QUORATE.LEADER"})
_HANDSHAKE_SUBCOMMANDS = frozenset({b"SETINFO", b"SETNAME", b"MAINT_NOTIFICATIONS"})
_LASTING_ERRORS = frozenset({"ERR", "NOPERM"})


class Checks:
    """Holds the links used for checks, and the cache of handshake replies."""

    def __init__(self, host: ProxyHost, links: ProxyLinks) -> None:
        self._host = host
        self._links = links
        self._pool = LinkPool(links.new_link)
        self._replies: OrderedDict[tuple[Profile, tuple[bytes, ...]], RawReply] = OrderedDict()
        self._outage_until = 0

    def check(self, request: LinkRequest, deadline: int | None) -> Exchange[RawReply]:
        """Returns the reply to the request's one command, or raises the request's failure."""
        profile, (command,), now = request.profile, request.commands, self._host.now()
        key = profile, tuple(command)
        if key in self._replies:
            if now < self._outage_until:
                return self._recall(key)
            latest = now + HANDSHAKE_WAIT_US
            deadline = latest if deadline is None else min(deadline, latest)
        remembered = self._replies.get(key)
        result = yield LinkCall(self._pool.get(profile), request, deadline)
        if isinstance(result, NoRouteError) and result.refusal is None and remembered is not None:
            if key not in self._replies:  # the login was rejected meanwhile
                raise result
            self._outage_until = self._host.now() + OUTAGE_US
            return self._recall(key)
        self._replies.pop(key, None)
        if isinstance(result, Exception):
            self._pool.drop(profile)  # a new link retries without this link's backoff
            raise result
        reply: RawReply = result[0]
        if _is_worth_remembering(command, reply):
            self._replies[key] = reply
            if len(self._replies) > MAX_REMEMBERED_REPLIES:
                self._replies.popitem(last=False)
        return reply

    def _recall(self, key: tuple[Profile, tuple[bytes, ...]]) -> RawReply:
        profile, command = key
        if command[0] == b"AUTH":
            self._pool.drop_logged_in(profile.login)
            self._links.for_data.drop_logged_in(profile.login)
        return self._replies[key]

    def forget(self, login: Arguments) -> None:
        """Forgets the replies for a login that the nodes no longer accept."""
        for key in [key for key in self._replies if key[0].login == login]:
            del self._replies[key]

    def close(self) -> None:
        self._pool.close()


def _is_worth_remembering(command: list[bytes], reply: RawReply) -> bool:
    if isinstance(reply.value, ErrorReply) and reply.value.code not in _LASTING_ERRORS:
        return False
    is_handshake = command[0] in _HANDSHAKE or command[1].upper() in _HANDSHAKE_SUBCOMMANDS
    return is_handshake and sum(map(len, command)) <= MAX_REMEMBERED_COMMAND_BYTES
