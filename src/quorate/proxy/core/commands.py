"""Decides how each command of a client is executed.

Commands on data go to the cluster in runs, and their replies come back as the node's own bytes.
What a node would keep for a connection is kept here, so that it survives a change of node.
"""

import re
from collections.abc import Callable
from itertools import islice

from quorate.client.core.engine.route import Profile
from quorate.client.core.errors import ClerkError
from quorate.client.core.pipelines.requests import NoRouteError, Repeat, Words
from quorate.client.core.pipelines.runs import MAX_RUN_COMMANDS, Handling, handling_of, next_run
from quorate.client.core.pipelines.subscriber import SUBSCRIPTION_COMMANDS
from quorate.client.core.pipelines.waiting import blocking_command
from quorate.kv.errors import RefusedError
from quorate.node.connections.state import ALL_REQUESTS, ConnectionState
from quorate.node.messages.commands import check_while_subscribed
from quorate.node.redis_cluster.commands import DISABLED, REDIS_CLUSTER
from quorate.protocol.integers import matches_integer
from quorate.proxy.core import logins, transactions
from quorate.proxy.core.client import BUFFER_BYTES, ProxyClient, Step, UnblockedError
from quorate.proxy.core.client_commands import client_command, on_pinned
from quorate.wire.resp_limits import RefusedRequest
from quorate.wire.resp_reply import OK, encode_bulk, encode_error, encode_null_array, encode_reply

MAX_RUN_REPLY_BYTES = 4 * BUFFER_BYTES
"""A run of reads ends early with this many bytes of replies."""

_TOO_LARGE = RefusedRequest("")
_NOT_QUEUED = frozenset(b"DISCARD EXEC MULTI QUIT RESET WATCH".split())
_WITHOUT_DATABASE = frozenset({b"PING", b"ECHO"})
_QUICK_QUERIES = frozenset(b"COMMAND ECHO LASTSAVE LATENCY SLOWLOG TIME WAIT".split())
_CHANGES = frozenset({b"SET", b"SETUSER", b"DELUSER"})
"""The subcommands of `CONFIG` and `ACL` that must not be repeated."""
_replica_role = re.compile(rb"^role:slave\r\n(master_(host|port|link_status):.*\n)*", re.MULTILINE)


def next_step(client: ProxyClient) -> Step[list[bytes]]:
    """Takes the client's next command or run; returns a reply for each command."""
    state, first = client.state, client.commands[0]
    name = client.command_name = first[0][:32].upper()
    handling = handling_of(first)
    if (
        handling is Handling.ALONE
        or state.transactions.queue is not None
        or not name
        or (client.is_subscribed and (state.protocol == 2 or name == b"PING"))
        or state.database is None
    ):
        return _single(client, client.commands.popleft())
    if handling is Handling.BLOCKING:
        return _block(client, client.commands.popleft())
    return _run(client, is_write=handling is Handling.WRITE)


def _run(client: ProxyClient, *, is_write: bool) -> Step[list[bytes]]:
    commands, sender, muted = client.commands, client.sender, client.state.muted_requests
    if len(commands) == 1 or (muted and (muted != ALL_REQUESTS or client.pin is not None)):
        run = [commands.popleft()]
    else:
        run = next_run(list(islice(commands, client.run_commands)), 0)
        if _TOO_LARGE in run:
            del run[run.index(_TOO_LARGE) :]
        for _ in run:
            commands.popleft()
    try:
        if is_write:
            answers = yield from sender.write(run)
        else:
            request = sender.request(run, Repeat.FREELY)
            request.reply_room = MAX_RUN_REPLY_BYTES
            answers = yield from sender.send(request)
    except (NoRouteError, ClerkError) as failure:
        return [client.error_for(failure, is_write=is_write, count=len(run))] * len(run)
    replies = [answer.data for answer in answers]
    if len(run) > 1 or client.run_commands == 1:
        commands.extendleft(reversed(run[len(replies) :]))
        fitting = len(replies) * BUFFER_BYTES // sum(map(len, replies))
        client.run_commands = max(1, min(fitting, 4 * client.run_commands, MAX_RUN_COMMANDS))
    return replies


def _block(client: ProxyClient, words: Words) -> Step[list[bytes]]:
    command = blocking_command(words)
    assert command is not None
    if client.deadline is not None:  # clients add the command's timeout to their own
        client.deadline = client.deadline + command.timeout_us if command.timeout_us else None
    try:
        reply = yield from client.blocking.execute(command)
    except UnblockedError as unblocked:
        return [unblocked.reply]
    except (NoRouteError, ClerkError) as failure:
        return [client.error_for(failure, is_write=not command.is_read)]
    return [encode_null_array(client.state.protocol) if reply is None else reply.data]


def _single(client: ProxyClient, words: Words) -> Step[list[bytes]]:
    return [(yield from _reply_to(client, words))]


def _reply_to(client: ProxyClient, words: Words) -> Step[bytes]:
    state, parser = client.state, client.clients.parser
    try:
        if state.transactions.queue is not None and words[0].upper() not in _NOT_QUEUED:
            return transactions.add(client, words)
        command = parser.find_checked(words)
        if client.is_subscribed:
            check_while_subscribed(state, command, words, parser.level)
        if handling_of(words) is not Handling.ALONE and words[0] not in _WITHOUT_DATABASE:
            parser.database(state)
        return (yield from _HANDLERS.get(words[0], _on_node)(client, words))
    except RefusedError as error:
        return encode_error(error.code, error.text)
    except (NoRouteError, ClerkError) as failure:
        return client.error_for(failure, is_write=words[0] == b"EXEC" or _is_change(words))


# ---------------------------------------------------------------------- the node


def _is_change(words: Words) -> bool:
    if words[0] in {b"ACL", b"CONFIG"}:
        return words[1].upper() in _CHANGES
    return words[0] not in _HANDLERS and words[0] not in _QUICK_QUERIES and words[0] != b"WAITAOF"


def _on_node(client: ProxyClient, words: Words) -> Step[bytes]:
    request = client.sender.request([words], Repeat.NEVER if _is_change(words) else Repeat.FREELY)
    request.is_private = request.is_write or words[0] == b"WAITAOF"
    (reply,) = yield from client.sender.send(request)
    if words[0] == b"ACL" and words[1].upper() == b"DELUSER" and isinstance(reply.value, int):
        logins.close_users(client, words[2:])
    return bytes(reply.data)


def _info(client: ProxyClient, words: Words) -> Step[bytes]:
    reply = yield from client.ask(words)
    text = _replica_role.sub(b"role:master\r\n", reply.value)
    text = text.replace(b"\nredis_mode:cluster", b"\nredis_mode:standalone")
    text = text.replace(b"\ncluster_enabled:1", b"\ncluster_enabled:0")
    return reply.data if text == reply.value else encode_bulk(text)


def _config(client: ProxyClient, words: Words) -> Step[bytes]:
    reply = yield from _on_node(client, words)
    return reply.replace(b"\ncluster-enabled\r\n$3\r\nyes", b"\ncluster-enabled\r\n$2\r\nno")


def _role(client: ProxyClient, words: Words) -> Step[bytes]:
    reply = yield from client.ask(words)
    return reply.data if reply.value[0] == b"master" else encode_reply([b"master", 0, []], 2)


def _sentinel(client: ProxyClient, _words: Words) -> Step[bytes]:
    """A node's answer would lead the client past the proxy, to writes without a session."""
    yield from client.admit()
    raise RefusedError("the proxy is no sentinel: give its address as that of a single Redis")


def _cluster(client: ProxyClient, _words: Words) -> Step[bytes]:
    """The nodes' addresses would lead the client past the proxy, so it is always a single Redis."""
    yield from client.admit()
    raise RefusedError(DISABLED)


# ---------------------------------------------------------------------- the connection


def _ping(client: ProxyClient, words: Words) -> Step[bytes]:
    return (yield from client.ask(words, client.pin)).data


def _change_subscriptions(client: ProxyClient, words: Words) -> Step[bytes]:
    client.clients.subscribing.add(client)
    try:
        return (yield from on_pinned(client, words))
    finally:
        client.clients.subscribing.discard(client)


def _select(client: ProxyClient, words: Words) -> Step[bytes]:
    try:
        yield from client.check(words)
    except RefusedError as error:
        if error.code == "ERR" and matches_integer(words[1]):
            client.state.database = None  # the next commands are not for the previous one
        raise
    yield from transactions.use_database(client, int(words[1]))
    return OK


def _reset(client: ProxyClient, _words: Words) -> Step[bytes]:
    yield from ()
    old, new = client.state, ConnectionState()
    new.library, new.library_version = old.library, old.library_version
    client.state, client.queued = new, []
    client.sender.profile, client.is_admitted = Profile(), False
    client.unpin()
    return b"+RESET\r\n"


def _quit(client: ProxyClient, _words: Words) -> Step[bytes]:
    yield from ()
    client.close_after_reply()
    return OK


_HANDLERS: dict[bytes, Callable[[ProxyClient, Words], Step[bytes]]] = {
    b"AUTH": logins.auth,
    b"CLIENT": client_command,
    b"CONFIG": _config,
    b"DISCARD": transactions.discard,
    b"EXEC": lambda client, _: transactions.execute(client, _reply_to),
    b"HELLO": logins.hello,
    b"INFO": _info,
    b"MONITOR": on_pinned,
    b"MULTI": transactions.multi,
    b"PING": _ping,
    b"QUIT": _quit,
    b"RESET": _reset,
    b"ROLE": _role,
    b"SELECT": _select,
    b"SENTINEL": _sentinel,
    b"UNWATCH": transactions.unwatch,
    b"WATCH": transactions.watch,
    **dict.fromkeys(REDIS_CLUSTER.commands, _cluster),
    **dict.fromkeys(SUBSCRIPTION_COMMANDS, _change_subscriptions),
}
