"""Helpers that the proxy's command handlers use to send a single request to a node."""

from collections.abc import Sequence

from quorate.client.core.engine.route import Profile
from quorate.client.core.errors import OutcomeUnknownError
from quorate.client.core.pipelines.errors import NoRouteError
from quorate.client.core.pipelines.replies import RawReply
from quorate.client.core.pipelines.requests import LinkRequest, Repeat, Words
from quorate.kv.errors import RefusedError
from quorate.protocol.replies import ErrorReply
from quorate.proxy.core.connection.client import ProxyClient
from quorate.proxy.core.libraries.checks import (
    MAX_EARLY_CHECKS,
    EarlyChecks,
    is_handshake,
    next_checks,
)
from quorate.proxy.core.libraries.handshakes import HANDSHAKE_WAIT_US, is_script_setup, query_key
from quorate.proxy.core.links.execution import Exchange, LinkCall, Pause
from quorate.proxy.core.links.pinned import Pin, PinLostError


def ask(client: ProxyClient, command: Words, pin: Pin | None = None) -> Exchange[RawReply]:
    """Returns the reply to a command that may be retried. Raises `RefusedError` for an error."""
    request = client.request([command], Repeat.FREELY)
    if pin is None:
        result = yield request
    elif pin.is_tracking and not client.habits.is_new:
        result = yield LinkCall(pin, request, client.pipeline.deadline(is_write=False))
    else:
        result = yield LinkCall(pin, request, client.pipeline.deadline_if_written())
    if isinstance(result, Exception):
        raise result
    return unless_error(result[0])


def query(client: ProxyClient, command: Words) -> Exchange[RawReply]:
    """Returns the reply to a query in a handshake, which may be an error reply."""
    queries, now = client.shared.checks.queries, client.now()
    key, deadline = query_key(client.profile, command), client.handshake_deadline()
    if key is not None and queries.knows(key, now):
        if queries.is_outage(now):
            return queries.recall(key, now)
        latest = now + HANDSHAKE_WAIT_US
        deadline = latest if deadline is None else min(deadline, latest)
    repeat = Repeat.IN_SESSION if is_script_setup(command) else Repeat.FREELY
    request = client.request([command], repeat)
    result = yield LinkCall(client.shared.links.for_data.get(request.profile), request, deadline)
    now = client.now()
    if not isinstance(result, Exception):
        reply: RawReply = result[0]
        if key is not None:
            queries.remember(key, reply, now)
        return reply
    if not isinstance(result, NoRouteError) or result.refusal is not None:
        raise result
    if key is not None and queries.knows(key, now):
        queries.note_outage(now)
        return queries.recall(key, now)
    if deadline is not None and deadline <= now and deadline != client.handshake_deadline():
        return (yield from query(client, command))  # the reply was forgotten meanwhile
    if request.is_write and request.may_be_executed:
        client.pipeline.reject_for_outage()
        raise OutcomeUnknownError(str(result))
    raise result


def check(
    client: ProxyClient, command: Words, profile: Profile | None = None, then: Sequence[Words] = ()
) -> Exchange[RawReply]:
    """Like `ask`, but for a connection command, whose syntax and permission a node checks.

    After a timeout, the rest of the pipeline would run with the wrong user or database. A check
    therefore waits for as long as waiting is harmless, and a timeout also fails the rest of the
    pipeline.

    Args:
        then: the checks that the caller asks for next if this one succeeds.
    """
    pipeline, profile = client.pipeline, _without_database(profile or client.profile)
    if (reply := pipeline.take_early_check(profile, command)) is not None:
        return _accept(client, reply)
    commands = [command, *then]
    if is_handshake(command):
        commands += next_checks(client.input.peek(MAX_EARLY_CHECKS), profile.protocol)
    try:
        replies = yield from _send_checks(client, commands, profile)
    except NoRouteError as failure:
        if failure.refusal is None:
            client.reject_and_close()
        raise
    if len(replies) > 1:
        pipeline.keep_early_checks(EarlyChecks(profile, commands[1:], replies[1:]))
    return _accept(client, replies[0])


def admit(client: ProxyClient) -> Exchange[None]:
    """Fails if the client has to log in first. After a timeout, its next request will fail."""
    if not client.context.is_admitted:
        profile = _without_database(client.profile)
        try:
            (reply,) = yield from _send_checks(client, [[b"QUORATE.LEADER"]], profile)
        except NoRouteError as failure:
            if failure.refusal is not None or client.pipeline.deadline_if_written() is None:
                raise
        else:
            _accept(client, reply)


def _without_database(profile: Profile) -> Profile:
    return profile.with_database(0) if profile.database else profile


def _send_checks(
    client: ProxyClient, commands: list[Words], profile: Profile
) -> Exchange[list[RawReply]]:
    request = LinkRequest(commands, Repeat.FREELY, profile, client.links.sender.timeout_us)
    return client.shared.checks.check(request, client.handshake_deadline())


def _accept(client: ProxyClient, reply: RawReply) -> RawReply:
    unless_error(reply)
    client.context.admit()
    return reply


def pause(client: ProxyClient, duration_us: int) -> Exchange[None]:
    """Delays a connection command, with the same timeout rules as `check`."""
    now, deadline = client.now(), client.handshake_deadline()
    if deadline is not None and now + duration_us > deadline:
        client.reject_and_close()
        raise NoRouteError("the command has no time left")
    yield Pause(now + duration_us)


def tell_pin(client: ProxyClient, command: Words) -> Exchange[None]:
    """Applies a change of login, database or protocol to the pinned link, if there is one."""
    if client.pin is not None:
        try:
            yield from ask(client, command, client.pin)
        except PinLostError:
            return  # the connection is closing, and uses other links until then
        except RefusedError:
            client.reject_and_close()
            raise


def unless_error(reply: RawReply) -> RawReply:
    if isinstance(error := reply.value, ErrorReply):
        raise RefusedError(error.text, code=error.code)
    return reply
