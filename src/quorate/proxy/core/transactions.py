"""Implements `MULTI`, `EXEC` and `WATCH` by queueing commands and sending one `QUORATE.EXEC`.

The proxy checks queued commands with the same code as a node, so the errors are identical. It
cannot check permissions, so `EXEC` reports permission errors. Queueing needs no node, so an outage
cannot split a transaction.

Most transactions are sent in a run, like any other write (see `grouping`). The handler `execute`
is for the rest, which need a request of their own or further work after it.
"""

from collections.abc import Callable
from typing import Final

from quorate.client.core.errors import ClerkError
from quorate.client.core.pipelines.errors import ClusterMovedError, NoRouteError
from quorate.client.core.pipelines.replies import RawReply, elements_of
from quorate.client.core.pipelines.requests import Repeat, Words
from quorate.client.core.pipelines.runs import flatten_commands
from quorate.client.core.pipelines.subscriber import is_outage
from quorate.kv.errors import RefusedError
from quorate.kv.formats.entries import Watched
from quorate.node.calls.sizes import pending_bytes
from quorate.node.connections.transactions import ABORTED, QUEUED, WATCHED_BYTES, Queue, is_local
from quorate.node.requests.parser import check_queued, check_watched
from quorate.protocol.replies import UNDONE, ErrorReply
from quorate.proxy.core.asking import admit, ask, tell_pin
from quorate.proxy.core.client import ProxyClient
from quorate.proxy.core.execution import Exchange
from quorate.proxy.core.input import CHUNK_BYTES
from quorate.proxy.core.writes import send_write, wait_for_takes
from quorate.wire.resp_reply import OK, encode_array, encode_error, encode_null_array

_NOT_QUEUED: Final = frozenset(b"DISCARD EXEC MULTI QUIT RESET WATCH".split())


def joins_run(client: ProxyClient, words: Words) -> bool:
    """Whether a command is a part of a transaction, and needs no request of its own.

    A run does not count towards the client's buffers, so it takes only short transactions.
    """
    transactions, links, name = client.state.transactions, client.links, words[0].upper()
    queue = transactions.queue
    if queue is None:
        return name == b"MULTI" and len(words) == 1 and links.is_admitted and links.pin is None
    if name != b"EXEC" or len(words) > 1:
        return name not in _NOT_QUEUED
    if transactions.watched or transactions.has_lost_watch or links.pin is not None:
        return False
    return not queue.failure and not queue.has_local_part and transactions.size <= CHUNK_BYTES


def begin(client: ProxyClient) -> bytes:
    client.state.transactions.queue = Queue(is_supported=True)
    return OK


def add(client: ProxyClient, words: Words) -> bytes:
    """Queues a command, and returns its reply. An error aborts the transaction."""
    state, parser, size = client.state, client.clients.parser, pending_bytes(words)
    try:
        command = parser.find_checked(words)
        check_queued(parser, command, words, state, size)
    except RefusedError as error:
        state.transactions.abort()
        client.queued.commands = []
        return encode_error(error.code, error.text)
    state.transactions.add(state.database, command, words, size)
    client.queued.commands.append([b"PING"] if is_local(command, words) else words)
    return QUEUED


def end(client: ProxyClient) -> list[Words]:
    """Forgets the transaction and the watched keys. Returns the commands that were queued."""
    client.state.transactions.end()
    commands, client.queued.commands = client.queued.commands, []
    return commands


def multi(client: ProxyClient, _words: Words) -> Exchange[bytes]:
    if client.state.transactions.queue is not None:
        raise RefusedError("MULTI calls can not be nested")
    yield from admit(client)
    return begin(client)


def discard(client: ProxyClient, _words: Words) -> Exchange[bytes]:
    yield from admit(client)
    if client.state.transactions.queue is None:
        raise RefusedError("DISCARD without MULTI")
    end(client)
    return OK


def watch(client: ProxyClient, words: Words) -> Exchange[bytes]:
    transactions, parser, keys = client.state.transactions, client.clients.parser, words[1:]
    if transactions.queue is not None:
        raise RefusedError("WATCH inside MULTI is not allowed")
    yield from admit(client)
    database = parser.database(client.state)
    had_lost_watch, transactions.has_lost_watch = transactions.has_lost_watch, True
    check_watched(parser, transactions.size + pending_bytes(words) + WATCHED_BYTES * len(keys))
    reply = yield from ask(client, [b"QUORATE.WATCH", *keys])
    transactions.has_lost_watch = had_lost_watch
    if not transactions.watched:
        client.queued.watched_in = client.clients.links.route.pin.generation
    for key, (index, exists) in zip(keys, reply.value, strict=True):
        if (database, key) not in transactions.watched:
            transactions.watched[database, key] = Watched(database, key, index, bool(exists))
            transactions.size += WATCHED_BYTES + len(key)
    return OK


def unwatch(client: ProxyClient, _words: Words) -> Exchange[bytes]:
    yield from admit(client)
    client.state.transactions.unwatch()
    return OK


def execute(
    client: ProxyClient, reply_to: Callable[[ProxyClient, Words], Exchange[bytes]]
) -> Exchange[bytes]:
    """Executes `EXEC`. As on a node, connection and node commands run last, using `reply_to`."""
    yield from admit(client)
    transactions, queue = client.state.transactions, client.state.transactions.queue
    if queue is None:
        raise RefusedError("EXEC without MULTI")
    try:
        if queue.failure or transactions.has_lost_watch:
            raise RefusedError(queue.failure or f"{ABORTED}: WATCH had no answer", code="EXECABORT")
        reply = yield from _send(client, queue)
    except (NoRouteError, ClerkError) as failure:
        if isinstance(failure, ClusterMovedError) and not client.links.sender.has_written:
            return encode_null_array(client.state.protocol)  # as if a watched key had changed
        if queue.selected is not None:
            client.state.database = None  # either database could be wrong
        raise
    finally:
        end(client)
    if not queue.has_local_part or not isinstance(reply.value, list):
        return reply_to_exec(reply)
    if queue.selected is not None:
        yield from use_database(client, queue.selected)
    replies = [element.data for element in elements_of(reply)]
    for position, _, words in queue.local_calls:
        replies[position] = yield from reply_to(client, words)
    return encode_array(replies)


def _send(client: ProxyClient, queue: Queue) -> Exchange[RawReply]:
    run, sender, queued = [exec_command(client)], client.links.sender, client.queued
    yield from wait_for_takes(client, queued.commands)
    if client.links.tracking_pin is not None and not queue.calls.has_write:
        reply: RawReply
        (reply,) = yield from sender.send(sender.request(run, Repeat.FREELY))  # on the pinned link
        if not is_outage(reply.value):
            return reply
    generation = queued.watched_in if client.state.transactions.watched else None
    return (yield from send_write(client, run, queued.commands, generation))[0]


def reply_to_exec(reply: RawReply) -> bytes:
    """Translates the reply to `QUORATE.EXEC`."""
    if isinstance(error := reply.value, ErrorReply) and error.code in {"ERR", "NOPERM"}:
        reason = str(error).removeprefix("ERR ").removeprefix(UNDONE)
        return encode_error("EXECABORT", UNDONE + reason)
    return reply.data


def exec_command(client: ProxyClient) -> Words:
    """Builds `QUORATE.EXEC` for the open transaction.

    It uses the `DATABASES` option only if needed, because nodes of earlier releases reject it.
    """
    queue = client.state.transactions.queue
    assert queue is not None
    watched, own = client.state.transactions.watched.values(), client.links.sender.profile.database
    is_across = queue.selected is not None or any(each.database != own for each in watched)
    command = [b"QUORATE.EXEC", *[b"DATABASES"] * is_across, b"%d" % len(watched)]
    for each in watched:
        command += [b"%d" % each.index, b"%d" % each.existed, each.key]
        command += [b"%d" % each.database] * is_across
    return command + flatten_commands(client.queued.commands)


def use_database(client: ProxyClient, database: int) -> Exchange[None]:
    client.state.database = database
    client.links.sender.profile = client.links.sender.profile.with_database(database)
    yield from tell_pin(client, [b"SELECT", b"%d" % database])
