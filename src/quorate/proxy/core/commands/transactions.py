"""The handlers for `MULTI`, `EXEC`, `DISCARD` and `WATCH`, which use the `OpenTransaction`.

Most transactions are sent in a run, like any other write (see `grouping`). The handler `execute`
is for the rest, which need a request of their own or further work after it.
"""

from collections.abc import Callable

from quorate.client.core.errors import ClerkError
from quorate.client.core.pipelines.errors import ClusterMovedError, NoRouteError
from quorate.client.core.pipelines.replies import RawReply, elements_of
from quorate.client.core.pipelines.requests import Words
from quorate.client.core.pipelines.subscriptions import is_outage
from quorate.kv.errors import RefusedError
from quorate.proxy.core.commands.asking import admit, ask, tell_pin
from quorate.proxy.core.commands.caches import cover_queued_call
from quorate.proxy.core.commands.writes import send_write, wait_for_takes
from quorate.proxy.core.connection.client import ProxyClient
from quorate.proxy.core.links.execution import Exchange
from quorate.proxy.core.stream.open_transaction import OpenTransaction, reply_to_exec
from quorate.wire.resp_reply import OK, encode_array, encode_null_array


def multi(client: ProxyClient, _words: Words) -> Exchange[bytes]:
    if client.transaction.is_open:
        raise RefusedError("MULTI calls can not be nested")
    yield from admit(client)
    client.transaction.begin()
    return OK


def discard(client: ProxyClient, _words: Words) -> Exchange[bytes]:
    yield from admit(client)
    if not client.transaction.is_open:
        raise RefusedError("DISCARD without MULTI")
    client.transaction.end()
    return OK


def watch(client: ProxyClient, words: Words) -> Exchange[bytes]:
    transaction, keys = client.transaction, words[1:]
    if transaction.is_open:
        raise RefusedError("WATCH inside MULTI is not allowed")
    yield from admit(client)
    database = client.context.require_database()
    transaction.begin_watch(words)
    reply = yield from ask(client, [b"QUORATE.WATCH", *keys])
    transaction.finish_watch(database, keys, reply, client.shared.links.route.pin.generation)
    return OK


def unwatch(client: ProxyClient, _words: Words) -> Exchange[bytes]:
    yield from admit(client)
    client.transaction.end()  # inside `MULTI`, the command is queued instead
    return OK


def execute(
    client: ProxyClient, reply_to: Callable[[ProxyClient, Words], Exchange[bytes]]
) -> Exchange[bytes]:
    """Executes `EXEC`. As on a node, connection and node commands run last, using `reply_to`."""
    yield from admit(client)
    transaction = client.transaction
    if not transaction.is_open:
        raise RefusedError("EXEC without MULTI")
    queue = transaction.queue
    try:
        transaction.check_intact()
        if client.shared.is_draining and _claims_job(client, transaction):
            return encode_null_array(client.protocol)  # as if another worker had been quicker
        reply = yield from _send(client, transaction)
    except (NoRouteError, ClerkError) as failure:
        if isinstance(failure, ClusterMovedError) and not client.links.has_written:
            return encode_null_array(client.protocol)  # as if a watched key had changed
        if queue.selected is not None:
            client.context.deselect()  # either database could be wrong
        raise
    finally:
        transaction.end()
    if not queue.has_local_part or not isinstance(reply.value, list):
        return reply_to_exec(reply)
    if client.tracking_pin is not None:
        client.invalidations.expect_values()  # they wait for the remaining commands
    if queue.selected is not None:
        yield from use_database(client, queue.selected)
    replies = [element.data for element in elements_of(reply)]
    for position, _, words in queue.local_calls:
        replies[position] = yield from reply_to(client, words)
        cover_queued_call(client, words)
    return encode_array(replies)


def _claims_job(client: ProxyClient, transaction: OpenTransaction) -> bool:
    commands = transaction.commands
    is_single = transaction.has_conditions and len(commands) == 1
    return is_single and client.shared.jobs.claims_job(commands[0])


def _send(client: ProxyClient, transaction: OpenTransaction) -> Exchange[RawReply]:
    run = [transaction.exec_command(client.profile.database)]
    yield from wait_for_takes(client, transaction.commands)
    if client.tracking_pin is not None and not transaction.has_write:
        reply: RawReply = (yield from client.links.sender.read(run))[0]  # on the pinned link
        if not is_outage(reply.value):
            return reply
        client.invalidations.send_after_replies(None)  # this has used up any `CLIENT CACHING`
    return (yield from send_write(client, run, transaction.commands, transaction.generation))[0]


def use_database(client: ProxyClient, database: int) -> Exchange[None]:
    client.context.select(database)
    yield from tell_pin(client, [b"SELECT", b"%d" % database])
