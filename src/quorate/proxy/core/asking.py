"""Helpers that the proxy's command handlers use to send a single request to a node."""

from quorate.client.core.engine.route import Profile
from quorate.client.core.pipelines.replies import RawReply
from quorate.client.core.pipelines.requests import LinkRequest, NoRouteError, Repeat, Words
from quorate.kv.errors import RefusedError
from quorate.protocol.replies import ErrorReply
from quorate.proxy.core.client import ProxyClient
from quorate.proxy.core.execution import Exchange, LinkCall, Pause
from quorate.proxy.core.pinned import Pin, PinLostError


def ask(client: ProxyClient, command: Words, pin: Pin | None = None) -> Exchange[RawReply]:
    """Returns the reply to a command that may be retried. Raises `RefusedError` for an error."""
    request = client.links.sender.request([command], Repeat.FREELY)
    if pin is None:
        result = yield request
    elif pin.is_tracking:
        result = yield LinkCall(pin, request, client.pipeline.deadline(is_write=False))
    else:
        result = yield LinkCall(pin, request, client.pipeline.deadline_if_written())
    if isinstance(result, Exception):
        raise result
    return _unless_error(result[0])


def check(
    client: ProxyClient, command: Words, profile: Profile | None = None
) -> Exchange[RawReply]:
    """Like `ask`, but for a connection command, whose syntax and permission a node checks.

    After a timeout, the rest of the pipeline would run with the wrong user or database. A check
    therefore waits for as long as waiting is harmless, and a timeout also fails the rest of the
    pipeline.
    """
    try:
        return (yield from _check(client, command, profile or client.links.sender.profile))
    except NoRouteError as failure:
        if failure.refusal is None:
            client.reject_and_close()
        raise


def admit(client: ProxyClient) -> Exchange[None]:
    """Fails if the client has to log in first. After a timeout, its next request will fail."""
    if not client.links.is_admitted:
        try:
            yield from _check(client, [b"QUORATE.LEADER"], client.links.sender.profile)
        except NoRouteError as failure:
            if failure.refusal is not None or client.pipeline.deadline_if_written() is None:
                raise


def _check(client: ProxyClient, command: Words, profile: Profile) -> Exchange[RawReply]:
    links, deadline = client.links, client.pipeline.deadline_if_written()
    request = LinkRequest(
        [command], Repeat.FREELY, profile.with_database(0), links.sender.timeout_us
    )
    reply = _unless_error((yield from client.clients.checks.check(request, deadline)))
    links.is_admitted = True
    return reply


def pause(client: ProxyClient, duration_us: int) -> Exchange[None]:
    """Delays a connection command, with the same timeout rules as `check`."""
    now, deadline = client.clients.host.now(), client.pipeline.deadline_if_written()
    if deadline is not None and now + duration_us > deadline:
        client.reject_and_close()
        raise NoRouteError("the command has no time left")
    yield Pause(now + duration_us)


def tell_pin(client: ProxyClient, command: Words) -> Exchange[None]:
    """Applies a change of login, database or protocol to the pinned link, if there is one."""
    if client.links.pin is not None:
        try:
            yield from ask(client, command, client.links.pin)
        except PinLostError:
            return  # the connection is closing, and uses other links until then
        except RefusedError:
            client.reject_and_close()
            raise


def _unless_error(reply: RawReply) -> RawReply:
    if isinstance(error := reply.value, ErrorReply):
        raise RefusedError(error.text, code=error.code)
    return reply
