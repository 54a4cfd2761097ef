"""Implements `AUTH` and `HELLO`. The proxy has no user list, and never lends a client a login.

A node checks each `AUTH`, on a link that has logged in with the same credentials. Only then may the
client share the links for these credentials. Nodes see only the proxy's address, so the proxy
itself delays logins after failed attempts, by the same rules as a node.
"""

from quorate.client.core.engine.route import Profile
from quorate.client.core.errors import TlsError
from quorate.client.core.pipelines.errors import NoRouteError
from quorate.client.core.pipelines.requests import Words
from quorate.kv.errors import RefusedError
from quorate.node.logins.commands import credentials_of_auth, parse_hello
from quorate.node.logins.failures import FIRST_PAUSE_US, client_origin
from quorate.proxy.core.asking import check, pause, tell_pin
from quorate.proxy.core.client import ProxyClient
from quorate.proxy.core.execution import Exchange
from quorate.proxy.core.pinned import ID_IN_HELLO
from quorate.wire.resp_reply import OK


def auth(client: ProxyClient, words: Words) -> Exchange[bytes]:
    yield from _log_in(client, words, _next_protocol(client), None)
    return OK


def _next_protocol(client: ProxyClient) -> int:
    """Returns the protocol for the checks after `AUTH`, so that they can share its request."""
    waiting = client.input.commands
    if waiting and waiting[0][0].upper() == b"HELLO" and waiting[0][1:] == [b"3"]:
        return 3
    return client.state.protocol


def _log_in(client: ProxyClient, words: Words, protocol: int, then: Words | None) -> Exchange[None]:
    clients, address, guess = client.clients, client.addresses[0], credentials_of_auth(words)
    failed, origin, arrived_at = clients.failed_logins, client_origin(address), clients.host.now()
    while True:
        now, guesses = clients.host.now(), clients.guesses.get(origin, [])
        pause_us = failed.earliest(address, guess, arrived_at) - now
        if pause_us <= 0 and (
            guess in guesses or failed.may_check_beside(address, [*dict.fromkeys(guesses)], now)
        ):
            break
        yield from pause(client, max(pause_us, FIRST_PAUSE_US))
    clients.guesses[origin], login = guesses, (b"AUTH", *guess)
    guesses.append(guess)
    try:
        yield from _check_login(client, words, Profile(login, protocol=protocol), then)
    except RefusedError as error:
        if error.code == "WRONGPASS":
            failed.add(address, guess, clients.host.now())
            clients.counters.errors[error.code] += 1
            clients.host.warn(f"the login of the client {address} has failed")
        raise
    finally:
        guesses.remove(guess)
        if not guesses:
            del clients.guesses[origin]
    failed.accept(address, guess)
    sender = client.links.sender
    profile = sender.profile.with_login(login)
    if profile.database and not (yield from _may_select(client, profile)):
        profile = sender.profile.with_login(login, may_select=False)
    sender.profile = profile
    yield from tell_pin(client, words)


def _may_select(client: ProxyClient, profile: Profile) -> Exchange[bool]:
    """Whether a new link can select the client's database after the new login."""
    try:
        yield from check(client, [b"SELECT", b"%d" % profile.database], profile)
    except RefusedError:
        return False
    return True


def _check_login(
    client: ProxyClient, words: Words, profile: Profile, then: Words | None
) -> Exchange[None]:
    try:
        yield from check(client, words, profile, then)
    except NoRouteError as failure:
        refusal = failure.refusal
        if refusal is None or isinstance(refusal, TlsError) or (error := refusal.reply) is None:
            raise
        raise RefusedError(error.text, code=error.code) from None


def hello(client: ProxyClient, words: Words) -> Exchange[bytes]:
    protocol, name, credentials = parse_hello(words)
    protocol = protocol or client.state.protocol
    if credentials is not None:
        yield from _log_in(client, [b"AUTH", *credentials], protocol, then=[b"HELLO"])
    profile = client.links.sender.profile._replace(protocol=protocol)
    reply = yield from check(client, [b"HELLO"], profile)
    client.links.sender.profile, client.state.protocol = profile, protocol
    if name is not None:
        client.state.name = name
        note_names(client)
    yield from tell_pin(client, [b"HELLO", b"%d" % protocol])
    data = reply.data.replace(b"$7\r\ncluster", b"$10\r\nstandalone")
    return ID_IN_HELLO.sub(b"%d" % client.id, data).replace(b"$7\r\nreplica", b"$6\r\nmaster")


def note_names(client: ProxyClient) -> None:
    """Identifies the client's library again after its client or library name has changed."""
    state, clients = client.state, client.clients
    client.habits.announce(state.library, state.library_version, state.name)
    if client.habits.library.warning and clients.settings.timeout_us is None:
        clients.warn_once(client.habits.library.warning)


def close_users(client: ProxyClient, names: Words) -> None:
    """Closes the clients of users that this client has deleted."""
    for other in list(client.clients.by_id.values()):
        if other.links.user in names:
            other.kill(client)
