"""Decides how the proxy executes each client command.

Consecutive data commands are sent to the cluster together, as a *run* (see `grouping`), and the
node's replies are passed on byte for byte.
"""

import re
from collections.abc import Callable
from typing import Final

from quorate.client.core.errors import ClerkError, is_error
from quorate.client.core.pipelines.errors import NoRouteError
from quorate.client.core.pipelines.replies import RawReply
from quorate.client.core.pipelines.requests import FREELY, Repeat, Words
from quorate.client.core.pipelines.runs import MAX_RUN_COMMANDS, Handling, handling_of
from quorate.client.core.pipelines.subscriptions import SUBSCRIPTION_COMMANDS
from quorate.kv.definitions.settings import CLUSTER_SETTINGS
from quorate.kv.errors import RefusedError
from quorate.node.features.redis_cluster.commands import DISABLED, REDIS_CLUSTER
from quorate.protocol import client_libraries
from quorate.proxy.core.commands import logins, pool_checks, transactions
from quorate.proxy.core.commands.asking import admit, ask, check, query, unless_error
from quorate.proxy.core.commands.blocking import execute_blocking
from quorate.proxy.core.commands.caches import end_redirects_to, wait_for_invalidations
from quorate.proxy.core.commands.client_commands import client_command, monitor, on_pinned
from quorate.proxy.core.commands.rejections import (
    fail_command,
    fail_run,
    reject_discarded,
    reject_waiting,
)
from quorate.proxy.core.commands.sentinel import sentinel
from quorate.proxy.core.commands.writes import (
    redeliver,
    reject_resend_early,
    send_write,
    wait_for_takes,
)
from quorate.proxy.core.connection.client import ProxyClient
from quorate.proxy.core.connection.grouping import Run
from quorate.proxy.core.libraries.checks import MAX_HANDSHAKE_COMMAND_BYTES
from quorate.proxy.core.libraries.deadlines import Rejection
from quorate.proxy.core.libraries.handshakes import (
    MAX_HANDSHAKE_COMMANDS,
    is_balancers_check,
    is_script_setup,
)
from quorate.proxy.core.links.execution import Exchange
from quorate.wire.resp_reply import OK, encode_bulk, encode_error

_OUT_OF_TIME_WARNING = (
    "a go-redis pipeline was about to exceed its timeout, so the rest was not executed. Send "
    "shorter pipelines, or raise both the client's `ReadTimeout` and --timeout"
)
_WITHOUT_DATABASE = frozenset({b"PING", b"ECHO", b"PUBLISH", b"SPUBLISH"})
_QUICK_QUERIES = frozenset(b"COMMAND ECHO LASTSAVE LATENCY SLOWLOG TIME WAIT".split())
_CHANGES = frozenset({b"SET", b"SETUSER", b"DELUSER"})
"""The subcommands of `CONFIG` and `ACL` that must not be retried."""
_ALONE: Final = Handling.ALONE
_BLOCKING: Final = Handling.BLOCKING
_WRITE: Final = Handling.WRITE
_replica_role = re.compile(rb"^role:slave\r\n(master_(host|port|link_status):.*\n)*", re.MULTILINE)


def execute_next(client: ProxyClient) -> Exchange[list[bytes]]:
    """Executes the client's next command, or a run of them. Returns a reply for each command."""
    shared, source, pipeline = client.shared, client.input, client.pipeline
    if not source.waiting:
        assert source.discarded is not None
        return (yield from reject_discarded(client, source.discarded))
    first, is_in_transaction = source.first, client.transaction.is_open
    handling = handling_of(first)
    name = client.note_command(first)
    if pipeline.may_be_incomplete and not is_in_transaction:
        yield from pipeline.wait_for_rest(shared.host)
    if shared.resends.pipeline_count and not is_in_transaction:
        yield from reject_resend_early(client, handling)
    if (
        handling is _ALONE
        or is_in_transaction
        or not name
        or (client.is_subscribed and (client.protocol == 2 or name == b"PING"))
        or (name == b"PING" and source.waiting == 1 and not pipeline.is_rejected)
        or client.context.database is None
        or (client.habits.is_new and _leaves_its_run(client, name, first))
    ):
        if client.runs.is_transaction_part(first):
            replies = yield from _run(client, client.runs.take(handling))
        else:
            replies = [(yield from _reply_to(client, source.take()))]
    elif (rejection := _check_time(client, handling)) is not None:
        # The start of a worker's pipeline may have failed before the write with its job arrived.
        if handling is not _WRITE or not pipeline.returns_job([first]):
            return reject_waiting(client, rejection)
        replies = yield from _run(client, Run([source.take()], is_write=True))
    elif handling is _BLOCKING:
        replies = [(yield from _block(client, source.take()))]
    else:
        replies = yield from _run(client, client.runs.take(handling))
    if shared.caches and (link := client.execution.written_on) is not None:
        server, has_blocked = link.core.current_server, handling is _BLOCKING
        yield from wait_for_invalidations(client, server, has_blocked=has_blocked)
    return replies


def _leaves_its_run(client: ProxyClient, name: bytes, words: Words) -> bool:
    """Whether a command needs its own request, because an outage must not fail a handshake."""
    if client.input.waiting > MAX_HANDSHAKE_COMMANDS or not _is_in_handshake(client, words):
        return False
    if name in {b"ECHO", b"MODULE", b"PING"}:
        return len(words[-1]) <= MAX_HANDSHAKE_COMMAND_BYTES
    return is_script_setup(words)


def _is_in_handshake(client: ProxyClient, words: Words) -> bool:
    return client.is_in_handshake and (
        client.has_introduced_itself or not is_balancers_check(words)
    )


# ---------------------------------------------------------------------- data commands


def _run(client: ProxyClient, run: Run) -> Exchange[list[bytes]]:
    shared, sender, commands = client.shared, client.links.sender, run.commands
    if not commands:
        return run.with_own_replies([])
    answers: list[RawReply]
    try:
        if not shared.returns.is_empty:
            yield from wait_for_takes(client, run.executed())
            if missed := (yield from redeliver(client, commands[0])):
                return [missed]
        if shared.is_draining and len(commands) == 1:
            commands[0] = shared.jobs.without_jobs(commands[0])
        if run.is_write:
            answers = yield from send_write(client, commands, run.executed())
        else:
            request = sender.request(commands, FREELY)
            request.reply_room = 4 * shared.buffers.backlog_bytes  # the run may end early
            answers = yield from sender.send(request)
    except (NoRouteError, ClerkError) as failure:
        return run.with_own_replies(fail_run(client, failure, commands, is_write=run.is_write))
    if not client.context.is_admitted and not is_error(answers[0].value):
        client.context.admit()  # so that a later `MULTI` needs no node
    if shared.returns.entries.missed:
        shared.returns.entries.note_replies(sender.profile, commands, answers)
    replies = run.encode(answers)
    client.runs.finish(run, replies, shared.buffers.backlog_bytes)
    is_one_pipeline = len(commands) > MAX_RUN_COMMANDS // 2  # too many for multiplexed threads
    if is_one_pipeline and client.pipeline.is_suspiciously_long(client.now()):
        shared.warn_once(client_libraries.LONG_PIPELINE_WARNING)
    return run.with_own_replies(replies)


def _block(client: ProxyClient, words: Words) -> Exchange[bytes]:
    try:
        return (yield from execute_blocking(client, words))
    except (NoRouteError, ClerkError) as failure:
        return fail_command(client, failure, is_write=words[0].upper() != b"XREAD")


def _reply_to(client: ProxyClient, words: Words) -> Exchange[bytes]:
    try:
        client.context.check_command(words)
        if handling_of(words) is not _ALONE and words[0] not in _WITHOUT_DATABASE:
            client.context.require_database()
        return (yield from _HANDLERS.get(words[0], _on_node)(client, words))
    except RefusedError as error:
        client.context.note_rejection(words, error)
        return encode_error(error.code, error.text)
    except (NoRouteError, ClerkError) as failure:
        refusal = failure.refusal if isinstance(failure, NoRouteError) else None
        if refusal is not None and (reply := refusal.reply) is not None:  # such as `NOAUTH`
            client.context.note_rejection(words, RefusedError(reply.text, code=reply.code))
        return fail_command(client, failure, is_write=words[0] == b"EXEC" or _is_change(words))


def _check_time(client: ProxyClient, handling: Handling) -> Rejection | None:
    """Rejects the pipeline if it has no time for this command. Returns its rejection, if any."""
    pipeline = client.pipeline
    if pipeline.is_timed_as_whole and not pipeline.is_rejected:
        is_write = handling in {_WRITE, _BLOCKING}
        if pipeline.is_out_of_time(client.now(), is_write=is_write):
            if client.has_met_outage:
                pipeline.reject_for_outage()
            pipeline.reject()
            client.shared.warn_once(_OUT_OF_TIME_WARNING)
    return pipeline.rejection


# ---------------------------------------------------------------------- the node


def _is_change(words: Words) -> bool:
    if words[0] in {b"ACL", b"CONFIG"}:
        return words[1].upper() in _CHANGES
    return words[0] not in _HANDLERS and words[0] not in _QUICK_QUERIES and words[0] != b"WAITAOF"


def _on_node(client: ProxyClient, words: Words) -> Exchange[bytes]:
    is_change, is_wait = _is_change(words), words[0] == b"WAITAOF"
    if client.is_in_handshake:
        if is_script_setup(words) or not (is_change or is_wait):
            return (yield from query(client, words)).data
        if words[0] == b"CONFIG":  # `SET` cannot be retried, so it first waits until it can succeed
            needs_majority = any(
                each.decode("latin-1").lower() in CLUSTER_SETTINGS for each in words[2::2]
            )
            yield from query(client, [b"DBSIZE" if needs_majority else b"PING"])
            client.pipeline.restart_timeout(client.now())
    client.shared.checks.queries.note_command(words)
    request = client.request([words], Repeat.NEVER if is_change else Repeat.FREELY)
    request.is_private = is_change or is_wait
    (reply,) = yield from client.links.sender.send(request)
    if words[0] == b"ACL" and words[1].upper() == b"DELUSER" and isinstance(reply.value, int):
        logins.close_users(client, words[2:])
    return bytes(reply.data)


def _info(client: ProxyClient, words: Words) -> Exchange[bytes]:
    if _is_in_handshake(client, words):
        reply = unless_error((yield from query(client, words)))
    else:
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
    client.shared.note_subscribing(client, is_subscribing=True)
    try:
        return (yield from on_pinned(client, words))
    finally:
        client.shared.note_subscribing(client, is_subscribing=False)


def _follow(client: ProxyClient, _words: Words) -> Exchange[bytes]:
    """Rejects positions, which would come from another connection than the client's messages."""
    yield from admit(client)
    raise RefusedError("the proxy resumes subscriptions itself, and reports no positions")


def _select(client: ProxyClient, words: Words) -> Exchange[bytes]:
    yield from check(client, words)
    yield from transactions.use_database(client, int(words[1]))
    return OK


def _reset(client: ProxyClient, _words: Words) -> Exchange[bytes]:
    yield from ()
    client.context.reset()
    client.unpin()
    end_redirects_to(client)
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
    b"ECHO": pool_checks.echo,
    b"EXEC": lambda client, _: transactions.execute(client, _reply_to),
    b"HELLO": logins.hello,
    b"INFO": _info,
    b"MONITOR": monitor,
    b"MULTI": transactions.multi,
    b"PING": pool_checks.ping,
    b"QUIT": _quit,
    b"QUORATE.FOLLOW": _follow,
    b"QUORATE.POSITION": _follow,
    b"QUORATE.SUBSCRIBER": _follow,
    b"QUORATE.UNFOLLOW": _follow,
    b"RESET": _reset,
    b"ROLE": pool_checks.role,
    b"SELECT": _select,
    b"SENTINEL": sentinel,
    b"UNWATCH": transactions.unwatch,
    b"WATCH": transactions.watch,
    **dict.fromkeys(REDIS_CLUSTER.commands, _cluster),
    **dict.fromkeys(SUBSCRIPTION_COMMANDS, _change_subscriptions),
}
