"""Decides how the proxy executes each client command.

Consecutive data commands are sent to the cluster together, as a *run* (see `grouping`), and the
node's replies are passed on byte for byte. The proxy keeps the per-connection state itself, so that
the state survives a switch to another node.
"""

import re
from collections.abc import Callable
from typing import Final

from quorate.client.core.engine.route import Profile
from quorate.client.core.errors import (
    AuthenticationError,
    ClerkError,
    NoPermissionError,
    OutcomeUnknownError,
    TlsError,
    is_error,
)
from quorate.client.core.pipelines.errors import NoRouteError
from quorate.client.core.pipelines.replies import RawReply
from quorate.client.core.pipelines.requests import FREELY, Repeat, Words
from quorate.client.core.pipelines.runs import MAX_RUN_COMMANDS, Handling, handling_of
from quorate.client.core.pipelines.subscriber import SUBSCRIPTION_COMMANDS
from quorate.kv.errors import RefusedError
from quorate.node.calls.replies import NOT_EXECUTED, READ_UNAVAILABLE, UNKNOWN
from quorate.node.connections.state import ConnectionState
from quorate.node.pubsub.commands import check_while_subscribed
from quorate.node.redis_cluster.commands import DISABLED, REDIS_CLUSTER
from quorate.protocol import client_libraries
from quorate.protocol.integers import matches_integer
from quorate.proxy.core import logins, pool_checks, transactions
from quorate.proxy.core.asking import admit, ask, check
from quorate.proxy.core.blocking import execute_blocking
from quorate.proxy.core.caches import wait_for_invalidations
from quorate.proxy.core.client import BUFFER_BYTES, Phase, ProxyClient, QueuedCommands
from quorate.proxy.core.client_commands import client_command, monitor, on_pinned
from quorate.proxy.core.execution import DisconnectError, Exchange
from quorate.proxy.core.grouping import Run, take_run
from quorate.proxy.core.jobs.rules import OutagePolicy
from quorate.proxy.core.links import describe_refusal
from quorate.proxy.core.sentinel import sentinel
from quorate.proxy.core.writes import send_write, wait_for_takes
from quorate.wire.resp_reply import OK, encode_bulk, encode_error

MAX_RUN_REPLY_BYTES: Final = 4 * BUFFER_BYTES
"""A run of reads ends early with this many bytes of replies."""

_OUT_OF_TIME = "the pipeline has exceeded the proxy's --timeout"
_LATE_WRITE = encode_error("NOTEXECUTED", _OUT_OF_TIME)
_LATE_READ = encode_error("UNAVAILABLE", _OUT_OF_TIME)
_OUT_OF_TIME_WARNING = (
    "a go-redis pipeline was about to exceed its timeout, so the rest was not executed. Send "
    "shorter pipelines, or raise both the client's `ReadTimeout` and --timeout"
)
_WITHOUT_DATABASE = frozenset({b"PING", b"ECHO"})
_QUICK_QUERIES = frozenset(b"COMMAND ECHO LASTSAVE LATENCY SLOWLOG TIME WAIT".split())
_CHANGES = frozenset({b"SET", b"SETUSER", b"DELUSER"})
"""The subcommands of `CONFIG` and `ACL` that must not be retried."""
_ALONE: Final = Handling.ALONE
_BLOCKING: Final = Handling.BLOCKING
_WRITE: Final = Handling.WRITE
_replica_role = re.compile(rb"^role:slave\r\n(master_(host|port|link_status):.*\n)*", re.MULTILINE)


def execute_next(client: ProxyClient) -> Exchange[list[bytes]]:
    """Executes the client's next command, or a run of them. Returns a reply for each command."""
    clients, state, pipeline = client.clients, client.state, client.pipeline
    first = client.input.commands[0]
    handling = handling_of(first)
    name = client.note_command(first)
    if pipeline.may_be_incomplete and state.transactions.queue is None:
        yield from pipeline.wait_for_rest(clients.host)
    if (
        handling is _ALONE
        or state.transactions.queue is not None
        or not name
        or (client.is_subscribed and (state.protocol == 2 or name == b"PING"))
        or (name == b"PING" and len(client.input.commands) == 1)
        or state.database is None
    ):
        if transactions.joins_run(client, first):
            replies = yield from _run(client, take_run(client, handling))
        else:
            replies = [(yield from _reply_to(client, client.input.commands.popleft()))]
    elif _is_too_late(client, handling):
        return _reject(client)
    elif handling is _BLOCKING:
        replies = [(yield from _block(client, client.input.commands.popleft()))]
    else:
        replies = yield from _run(client, take_run(client, handling))
    if clients.caches and (link := client.execution.written_on) is not None:
        server, has_blocked = link.core.current_server, handling is _BLOCKING
        yield from wait_for_invalidations(client, server, has_blocked=has_blocked)
    return replies


# ---------------------------------------------------------------------- data commands


def _run(client: ProxyClient, run: Run) -> Exchange[list[bytes]]:
    clients, sender, commands = client.clients, client.links.sender, run.commands
    if not commands:
        return run.with_own_replies([])
    answers: list[RawReply]
    try:
        if not clients.undelivered.is_empty:
            yield from wait_for_takes(client, run.executed())
            protocol = client.state.protocol
            if missed := (yield from clients.undelivered.redeliver(sender, commands[0], protocol)):
                return [missed]
        if clients.is_draining and len(commands) == 1:
            commands[0] = clients.jobs.without_jobs(commands[0])
        if run.is_write:
            answers = yield from send_write(client, commands, run.executed())
        else:
            request = sender.request(commands, FREELY)
            request.reply_room = MAX_RUN_REPLY_BYTES
            answers = yield from sender.send(request)
    except (NoRouteError, ClerkError) as failure:
        return run.with_own_replies(_errors_for(client, failure, run))
    if not client.links.is_admitted:  # so that a later `MULTI` needs no node
        client.links.is_admitted = not is_error(answers[0].value)
    if clients.undelivered.entries:
        clients.undelivered.note_replies(sender.profile, commands, answers)
    replies = run.encode(answers)
    if len(commands) > 1 or client.input.run_commands == 1:
        _prepare_next_run(client, commands, replies)
    return run.with_own_replies(replies)


def _prepare_next_run(client: ProxyClient, commands: list[Words], replies: list[bytes]) -> None:
    """Returns unanswered reads to the input, and adapts the run length to the replies' size."""
    source = client.input
    source.commands.extendleft(reversed(commands[len(replies) :]))
    fitting = len(replies) * BUFFER_BYTES // sum(map(len, replies))
    source.run_commands = max(1, min(fitting, 4 * source.run_commands, MAX_RUN_COMMANDS))
    if len(commands) > MAX_RUN_COMMANDS // 2:  # too many to come from multiplexed threads
        _warn_of_long_pipeline(client)


def _errors_for(client: ProxyClient, failure: Exception, run: Run) -> list[bytes]:
    """Returns the replies for a run whose request has failed. A read never gets a write's error."""
    error = _error_for(client, failure, is_write=run.is_write)
    for_read = READ_UNAVAILABLE if error in {UNKNOWN, NOT_EXECUTED} else error
    replies = [error if handling_of(each) is _WRITE else for_read for each in run.commands]
    for reply in replies:
        client.clients.counters.count_error(reply)
    return replies


def _block(client: ProxyClient, words: Words) -> Exchange[bytes]:
    try:
        return (yield from execute_blocking(client, words))
    except (NoRouteError, ClerkError) as failure:
        return _fail(client, failure, is_write=words[0].upper() != b"XREAD")


def _reply_to(client: ProxyClient, words: Words) -> Exchange[bytes]:
    state, parser = client.state, client.clients.parser
    try:
        command = parser.find_checked(words)
        if client.is_subscribed:
            check_while_subscribed(state, command, words, parser.level)
        if handling_of(words) is not _ALONE and words[0] not in _WITHOUT_DATABASE:
            parser.database(state)
        return (yield from _HANDLERS.get(words[0], _on_node)(client, words))
    except RefusedError as error:
        return encode_error(error.code, error.text)
    except (NoRouteError, ClerkError) as failure:
        return _fail(client, failure, is_write=words[0] == b"EXEC" or _is_change(words))


# ---------------------------------------------------------------------- timeouts


def _is_too_late(client: ProxyClient, handling: Handling) -> bool:
    pipeline = client.pipeline
    if client.habits.library.times_whole_pipeline and not pipeline.is_rejected:
        is_write = handling in {_WRITE, _BLOCKING}
        if pipeline.is_out_of_time(client.clients.host.now(), is_write=is_write):
            pipeline.is_rejected = True
            client.clients.warn_once(_OUT_OF_TIME_WARNING)
    return pipeline.is_rejected


def _reject(client: ProxyClient) -> list[bytes]:
    """Fails the next data commands. This must be fast, because a million may be waiting."""
    commands, errors = client.input.commands, client.clients.counters.errors
    is_whole = client.pipeline.is_timed_as_whole
    for_write, for_read = (
        (_LATE_WRITE, _LATE_READ) if is_whole else (NOT_EXECUTED, READ_UNAVAILABLE)
    )
    replies: list[bytes] = []
    while commands and (handling := handling_of(commands[0])) is not _ALONE:
        name = commands.popleft()[0]
        is_write = handling is _WRITE or (handling is _BLOCKING and name.upper() != b"XREAD")
        replies.append(for_write if is_write else for_read)
        if client.state.muted_requests:
            break
    errors["NOTEXECUTED"] += (writes := replies.count(for_write))
    errors["UNAVAILABLE"] += len(replies) - writes
    return replies


def _fail(client: ProxyClient, failure: Exception, *, is_write: bool) -> bytes:
    """Returns the reply for one command whose request has failed."""
    reply = _error_for(client, failure, is_write=is_write)
    client.clients.counters.count_error(reply)
    return reply


def _error_for(client: ProxyClient, failure: Exception, *, is_write: bool) -> bytes:
    """Returns the error for a failed request, and decides what happens to the later commands."""
    clients, sender = client.clients, client.links.sender
    refusal = failure.refusal if isinstance(failure, NoRouteError) else None
    sender.has_written |= isinstance(failure, OutcomeUnknownError)
    reply = NOT_EXECUTED if is_write else READ_UNAVAILABLE
    if refusal is None:
        is_harmless = not client.pipeline.has_written and not sender.has_written
        if is_harmless and (
            client.phase is Phase.CLOSING or client.habits.policy is OutagePolicy.DISCONNECT
        ):
            raise DisconnectError  # clients reconnect, but many exit on an unknown error
        client.pipeline.is_rejected |= type(failure) is NoRouteError
    else:
        clients.links.for_data.drop(sender.profile)  # a new link retries without backoff
        if refusal.reply is None or isinstance(refusal, TlsError):
            clients.host.warn(problem := describe_refusal(refusal))
            code = "NOTEXECUTED" if is_write else "UNAVAILABLE"
            reply = encode_error(code if refusal.reply is None else refusal.reply.code, problem)
        else:
            reply = encode_error(refusal.reply.code, refusal.reply.text)
    if isinstance(refusal, AuthenticationError):
        clients.checks.forget(sender.profile.login)
        if sender.profile.login:
            client.note_closing("login", "the nodes no longer accept its login")
            client.close_after_reply()
    elif client.phase is Phase.LEFT:
        client.close_after_reply()
    elif not isinstance(refusal, NoPermissionError | None):
        client.reject_and_close()  # this may have been its `SELECT` or `MULTI`
    return UNKNOWN if sender.has_written else reply


def _warn_of_long_pipeline(client: ProxyClient) -> None:
    pipeline, clients = client.pipeline, client.clients
    is_long = clients.host.now() - pipeline.began_at > client_libraries.LONG_PIPELINE_US
    if is_long and pipeline.has_written and client.habits.library is client_libraries.UNNAMED:
        clients.warn_once(client_libraries.LONG_PIPELINE_WARNING)


# ---------------------------------------------------------------------- the node


def _is_change(words: Words) -> bool:
    if words[0] in {b"ACL", b"CONFIG"}:
        return words[1].upper() in _CHANGES
    return words[0] not in _HANDLERS and words[0] not in _QUICK_QUERIES and words[0] != b"WAITAOF"


def _on_node(client: ProxyClient, words: Words) -> Exchange[bytes]:
    request = client.links.sender.request(
        [words], Repeat.NEVER if _is_change(words) else Repeat.FREELY
    )
    request.is_private = request.is_write or words[0] == b"WAITAOF"
    (reply,) = yield from client.links.sender.send(request)
    if words[0] == b"ACL" and words[1].upper() == b"DELUSER" and isinstance(reply.value, int):
        logins.close_users(client, words[2:])
    return bytes(reply.data)


def _info(client: ProxyClient, words: Words) -> Exchange[bytes]:
    reply = yield from ask(client, words)
    text = _replica_role.sub(b"role:master\r\n", reply.value)
    text = text.replace(b"\nredis_mode:cluster", b"\nredis_mode:standalone")
    text = text.replace(b"\ncluster_enabled:1", b"\ncluster_enabled:0")
    return reply.data if text == reply.value else encode_bulk(text)


def _config(client: ProxyClient, words: Words) -> Exchange[bytes]:
    reply = yield from _on_node(client, words)
    return reply.replace(b"\ncluster-enabled\r\n$3\r\nyes", b"\ncluster-enabled\r\n$2\r\nno")


def _cluster(client: ProxyClient, _words: Words) -> Exchange[bytes]:
    """Rejects cluster commands, since node addresses would make the client bypass the proxy."""
    yield from admit(client)
    raise RefusedError(DISABLED)


# ---------------------------------------------------------------------- the connection


def _change_subscriptions(client: ProxyClient, words: Words) -> Exchange[bytes]:
    client.clients.subscribing.add(client)
    try:
        return (yield from on_pinned(client, words))
    finally:
        client.clients.subscribing.discard(client)


def _select(client: ProxyClient, words: Words) -> Exchange[bytes]:
    try:
        yield from check(client, words)
    except RefusedError as error:
        if error.code == "ERR" and matches_integer(words[1]):
            client.state.database = None  # later commands must not use the previous database
        raise
    yield from transactions.use_database(client, int(words[1]))
    return OK


def _reset(client: ProxyClient, _words: Words) -> Exchange[bytes]:
    yield from ()
    old, new = client.state, ConnectionState()
    new.library, new.library_version = old.library, old.library_version
    client.state, client.queued = new, QueuedCommands()
    client.links.sender.profile, client.links.is_admitted = Profile(), False
    client.unpin()
    return b"+RESET\r\n"


def _quit(client: ProxyClient, _words: Words) -> Exchange[bytes]:
    yield from ()
    client.close_after_reply()
    return OK


_HANDLERS: dict[bytes, Callable[[ProxyClient, Words], Exchange[bytes]]] = {
    b"AUTH": logins.auth,
    b"CLIENT": client_command,
    b"CONFIG": _config,
    b"DISCARD": transactions.discard,
    b"EXEC": lambda client, _: transactions.execute(client, _reply_to),
    b"HELLO": logins.hello,
    b"INFO": _info,
    b"MONITOR": monitor,
    b"MULTI": transactions.multi,
    b"PING": pool_checks.ping,
    b"QUIT": _quit,
    b"RESET": _reset,
    b"ROLE": pool_checks.role,
    b"SELECT": _select,
    b"SENTINEL": sentinel,
    b"UNWATCH": transactions.unwatch,
    b"WATCH": transactions.watch,
    **dict.fromkeys(REDIS_CLUSTER.commands, _cluster),
    **dict.fromkeys(SUBSCRIPTION_COMMANDS, _change_subscriptions),
}
