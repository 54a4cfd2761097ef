"""Answers the commands with which a client library checks a connection before it uses it.

A pool sends `PING` on a connection that has been idle, and a Sentinel client sends `ROLE` on a new
one. After an error reply, the library never sends the application's command, which may be the write
that saves a job. Both checks concern the connection, and even a node without a majority passes
them. So the proxy passes them too if no node answers, and the next command finds the outage.

The same applies to `PING` and `ECHO` in a handshake. A load balancer's check still fails, because
its connection uses no data and does not introduce itself.
"""

import contextlib
from typing import Final

from quorate.client.core.pipelines.errors import NoRouteError
from quorate.client.core.pipelines.replies import RawReply
from quorate.client.core.pipelines.requests import FREELY, Words
from quorate.proxy.core.commands.asking import ask, unless_error
from quorate.proxy.core.connection.client import ProxyClient
from quorate.proxy.core.libraries.handshakes import HANDSHAKE_WAIT_US
from quorate.proxy.core.links.execution import Exchange, LinkCall
from quorate.proxy.core.links.pinned import PinLostError
from quorate.wire.resp_reply import encode_bulk, encode_reply

_PONG: Final = b"+PONG\r\n"
_MASTER: Final = encode_reply([b"master", 0, []], 2)


def ping(client: ProxyClient, words: Words) -> Exchange[bytes]:
    if client.is_subscribed:
        return (yield from _ping_as_subscriber(client, words))
    is_pool = not client.habits.is_new or client.has_introduced_itself
    if (reply := (yield from _ask(client, words, is_pool=is_pool))) is not None:
        return reply.data
    return encode_bulk(words[1]) if len(words) > 1 else _PONG


def echo(client: ProxyClient, words: Words) -> Exchange[bytes]:
    reply = yield from _ask(client, words, is_pool=client.is_in_handshake)
    return encode_bulk(words[1]) if reply is None else reply.data


def _ping_as_subscriber(client: ProxyClient, words: Words) -> Exchange[bytes]:
    with contextlib.suppress(PinLostError):
        return (yield from ask(client, words, client.pin)).data
    if client.protocol == 2:  # only a subscriber's own node answers in that form
        raise PinLostError
    return (yield from ask(client, words)).data


def role(client: ProxyClient, words: Words) -> Exchange[bytes]:
    is_pool = client.has_introduced_itself or client.protocol == 3
    reply = yield from _ask(client, words, is_pool=is_pool)
    return reply.data if reply is not None and reply.value[0] == b"master" else _MASTER


def _ask(client: ProxyClient, words: Words, *, is_pool: bool) -> Exchange[RawReply | None]:
    """Returns None if the proxy has to answer. A cache's `PING` always needs its node."""
    client.handshake_deadline()  # so that this wait counts against a command on data behind it
    links, deadline = client.links, client.pipeline.deadline(is_write=False)
    if is_pool and client.is_in_handshake and links.tracking_pin is not None:
        return (yield from ask(client, words, links.pin))
    if not is_pool or not deadline or links.pin is not None:
        return (yield from ask(client, words))
    request = client.request([words], FREELY)
    deadline = min(deadline, client.now() + HANDSHAKE_WAIT_US)
    result = yield LinkCall(links.link_for(request), request, deadline)
    if isinstance(result, NoRouteError) and result.refusal is None:
        return None
    if isinstance(result, Exception):
        raise result
    return unless_error(result[0])
