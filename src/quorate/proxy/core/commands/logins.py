"""Implements `AUTH` and `HELLO`. The proxy has no user list, and never lends a client a login.

A node checks each `AUTH`, on a link that has logged in with the same credentials. Only then may the
client share the links for these credentials.
"""

from quorate.client.core.engine.route import Profile
from quorate.client.core.errors import TlsError
from quorate.client.core.pipelines.errors import NoRouteError
from quorate.client.core.pipelines.requests import Words
from quorate.kv.acl.users import DEFAULT_NAME
from quorate.kv.errors import RefusedError
from quorate.node.features.logins.commands import credentials_of_auth, parse_hello
from quorate.node.features.logins.logins import PASSWORD_ONLY_USER
from quorate.proxy.core.commands.asking import check, pause, tell_pin
from quorate.proxy.core.connection.client import ProxyClient
from quorate.proxy.core.links.execution import Exchange
from quorate.proxy.core.links.pinned import ID_IN_HELLO
from quorate.wire.resp_reply import OK, encode_error

_WHO = [b"QUORATE.CLUSTER"]


def auth(client: ProxyClient, words: Words) -> Exchange[bytes]:
    yield from _log_in(client, words, _next_protocol(client), [])
    return OK


def _next_protocol(client: ProxyClient) -> int:
    """Returns the protocol for the checks after `AUTH`, so that they can share its request."""
    waiting = client.input.peek(1)
    if waiting and waiting[0][0].upper() == b"HELLO" and waiting[0][1:] == [b"3"]:
        return 3
    return client.protocol


def _log_in(client: ProxyClient, words: Words, protocol: int, then: list[Words]) -> Exchange[None]:
    shared, address, guess = client.shared, client.addresses[0], credentials_of_auth(words)
    attempts, login, arrived_at = shared.login_attempts, (b"AUTH", *guess), client.now()
    while pause_us := attempts.pause_us(address, guess, arrived_at=arrived_at, now=client.now()):
        yield from pause(client, pause_us)
    attempts.begin(address, guess)
    try:
        user = yield from _check_login(client, words, Profile(login, protocol=protocol), then)
    except RefusedError as error:
        if error.code == "WRONGPASS":
            attempts.failed.add(address, guess, client.now())
            shared.counters.count_error(encode_error(error.code, error.text), "refused")
            shared.host.warn(f"the login of the client {address} has failed")
        raise
    finally:
        attempts.end(address, guess)
    attempts.failed.accept(address, guess)
    login = (b"AUTH", user, guess[1])
    profile = client.profile.with_login(login)
    may_select = not profile.database or (yield from _may_select(client, profile))
    client.context.log_in(login, may_select=may_select)
    shared.recovery.note_login(client.profile)
    yield from tell_pin(client, words)


def _may_select(client: ProxyClient, profile: Profile) -> Exchange[bool]:
    """Whether a new link can select the client's database after the new login."""
    try:
        yield from check(client, [b"SELECT", b"%d" % profile.database], profile)
    except RefusedError:
        return False
    return True


def _check_login(
    client: ProxyClient, words: Words, profile: Profile, then: list[Words]
) -> Exchange[bytes]:
    """Returns the name of the user, on which its sessions and the recovery of its jobs depend."""
    try:
        if (name := profile.login[1]) != DEFAULT_NAME:
            yield from check(client, words, profile, then)
            return name
        yield from check(client, words, profile, [_WHO, *then])
        _, user, *_ = (yield from check(client, _WHO, profile)).value
    except NoRouteError as failure:
        refusal = failure.refusal
        if refusal is None or isinstance(refusal, TlsError) or (error := refusal.reply) is None:
            raise
        raise RefusedError(error.text, code=error.code) from None
    return PASSWORD_ONLY_USER if user == PASSWORD_ONLY_USER else name


def hello(client: ProxyClient, words: Words) -> Exchange[bytes]:
    protocol, name, credentials = parse_hello(words)
    protocol = protocol or client.protocol
    if credentials is not None:
        yield from _log_in(client, [b"AUTH", *credentials], protocol, then=[[b"HELLO"]])
    profile = client.profile._replace(protocol=protocol)
    reply = yield from check(client, [b"HELLO"], profile)
    client.context.use_protocol(protocol)
    if name is not None:
        client.set_name(b"NAME", name)
    yield from tell_pin(client, [b"HELLO", b"%d" % protocol])
    data = reply.data.replace(b"$7\r\ncluster", b"$10\r\nstandalone")
    return ID_IN_HELLO.sub(b"%d" % client.id, data).replace(b"$7\r\nreplica", b"$6\r\nmaster")


def close_users(client: ProxyClient, names: Words) -> None:
    """Closes the clients of users that this client has deleted."""
    for other in list(client.shared.by_id.values()):
        if other.links.user in names:
            other.kill(client)
