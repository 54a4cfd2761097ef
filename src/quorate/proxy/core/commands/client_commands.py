"""Implements `CLIENT` for the proxy's own clients, and the commands that pin a client to a node.

The proxy first sends each subcommand to a node, in a form that affects none of the node's
connections. The node checks the syntax and the user's permission, so clients get a node's errors.
"""

import contextlib
from functools import partial

from quorate.client.core.pipelines.requests import Words
from quorate.kv.errors import RefusedError
from quorate.protocol.addresses import unix_path
from quorate.protocol.integers import MAX_INTEGER, is_integer
from quorate.proxy.core.commands.asking import admit, ask, check, pause
from quorate.proxy.core.commands.blocking import UnblockedError
from quorate.proxy.core.connection.client import ProxyClient
from quorate.proxy.core.connection.context import REPLY_MODES
from quorate.proxy.core.libraries.checks import without_name
from quorate.proxy.core.links.execution import Exchange
from quorate.proxy.core.links.pinned import Pin, PinLostError, PinState, Redirect
from quorate.wire.resp_reply import (
    OK,
    encode_bulk,
    encode_error,
    encode_integer,
    encode_null_array,
    encode_reply,
)

_NO_ID = b"%d" % MAX_INTEGER
_UNBLOCKED = encode_error("UNBLOCKED", "client unblocked via CLIENT UNBLOCK")
_TARGET_CHECK_US = 2_000
_MONITOR_CHECK_US = 1_000_000


def client_command(client: ProxyClient, words: Words) -> Exchange[bytes]:
    name = words[1].upper()
    client.input.note_start(b"client|" + name[:32])
    if name in _SPECIAL and (len(words) > 2 or name in {b"GETREDIR", b"TRACKINGINFO"}):
        return (yield from _SPECIAL[name](client, [b"CLIENT", name, *words[2:]]))
    reply = yield from check(client, without_name(words))
    match name:
        case b"ID":
            return encode_integer(client.id)
        case b"GETNAME":
            return encode_reply(client.context.names[-1] or None, client.protocol)
        case b"INFO":
            return encode_bulk(_describe(client) + b"\n")  # go-redis rejects unknown fields here
        case b"LIST":
            return encode_bulk(b"".join(map(_describe_in_list, _listed(client, words[2:]))))
        case b"SETNAME":
            client.set_name(b"NAME", words[2])
        case b"SETINFO":
            client.set_name(words[2].upper(), words[3])
    return reply.data


def _reply(client: ProxyClient, words: Words) -> Exchange[bytes]:
    mode = words[2].upper()
    yield from check(client, [*words[:2], b"ON" if mode in REPLY_MODES else mode, *words[3:]])
    client.context.set_reply_mode(mode)
    return OK


# ---------------------------------------------------------------------- other clients


def _listed(client: ProxyClient, options: Words) -> list[ProxyClient]:
    """Returns the clients that match the `CLIENT LIST` filter, or all if there is no filter."""
    return [
        other
        for other in client.shared.by_id.values()
        if (other.is_open or other is client)
        and (not options or any(_matches(other, options[0], value) for value in options[1:]))
    ]


def _matches(client: ProxyClient, option: bytes, value: bytes) -> bool:
    match option.upper():
        case b"ID":
            return client.id == int(value)
        case b"ADDR" | b"LADDR" as side:
            return client.addresses[side == b"LADDR"].encode() == value
        case b"TYPE":
            return value.lower() == (b"pubsub" if client.is_subscribed else b"normal")
        case b"USER":
            return client.links.user == value
        case b"MAXAGE":
            return client.now() - client.opened_at >= 1_000_000 * int(value)
        case other:
            return other == b"SKIPME"


def _kill(client: ProxyClient, words: Words) -> Exchange[bytes]:
    is_by_address = len(words) == 3
    options = [b"ADDR", words[2], b"SKIPME", b"NO"] if is_by_address else words[2:]
    yield from check(client, [*words[:2], b"ID", _NO_ID, *options])
    pairs = list(zip(map(bytes.upper, options[::2]), options[1::2], strict=True))
    skipped = client if dict(pairs).get(b"SKIPME", b"YES").upper() == b"YES" else None
    killed = [
        other
        for other in _listed(client, [])
        if other is not skipped and all(_matches(other, *pair) for pair in pairs)
    ]
    if is_by_address and not killed:
        raise RefusedError("No such client")
    for other in killed:
        other.kill(client)
    return OK if is_by_address else encode_integer(len(killed))


def _unblock(client: ProxyClient, words: Words) -> Exchange[bytes]:
    yield from check(client, [*words[:2], _NO_ID if is_integer(words[2]) else words[2], *words[3:]])
    other = client.shared.by_id.get(int(words[2]))
    if other is None:
        return encode_integer(0)
    with_error = words[-1].upper() == b"ERROR"
    reply = _UNBLOCKED if with_error else encode_null_array(other.protocol)
    return encode_integer(int(other.unblock(UnblockedError(reply))))


def _describe(client: ProxyClient) -> bytes:
    transaction, pin, now = client.transaction, client.pin, client.now()
    library, version, client_name = client.context.names
    is_tracking = pin is not None and pin.core.is_tracking
    counts = [0, 0, 0] if pin is None else map(len, pin.core.subscriptions.names.values())
    flags = {
        "O": pin is not None and pin.core.is_monitor,
        "P": client.is_subscribed,
        "x": transaction.is_open,
        "b": client.execution.is_blocked,
        "t": is_tracking,
        "U": unix_path(client.addresses[0]),
    }
    name = client.input.last_command
    fields = {
        "id": client.id,
        "addr": client.addresses[0],
        "laddr": client.addresses[1],
        "fd": 0,
        "name": client_name.decode(),
        "age": (now - client.opened_at) // 1_000_000,
        "idle": (now - client.input.received_at) // 1_000_000,
        "flags": "".join(letter for letter, is_set in flags.items() if is_set) or "N",
        "db": client.context.database or 0,
        **dict(zip(("sub", "psub", "ssub"), counts, strict=True)),
        "multi": len(transaction.commands) if transaction.is_open else -1,
        "watch": transaction.watched_count,
        **dict.fromkeys(("qbuf", "qbuf-free", "argv-mem", "multi-mem", "rbs", "rbp"), 0),
        **dict.fromkeys(("obl", "oll", "omem"), 0),
        "tot-mem": client.buffers.size,
        "events": "r",
        "cmd": name.lower().decode() if name.translate(None, b"|._-").isalpha() else "NULL",
        "user": client.links.user.decode(errors="replace"),
        "redir": pin.redirect.client_id if pin and pin.redirect else 0 if is_tracking else -1,
        "resp": client.protocol,
        "lib-name": library.decode(),
        "lib-ver": version.decode(),
    }
    return " ".join(f"{field}={value}" for field, value in fields.items()).encode()


def _describe_in_list(client: ProxyClient) -> bytes:
    decisions = client.library_name.encode(), client.timeout_us // 1000
    return _describe(client) + b" proxy-library=%b proxy-timeout-ms=%d\n" % decisions


# ---------------------------------------------------------------------- pinned clients


def on_pinned(client: ProxyClient, words: Words) -> Exchange[bytes]:
    """Executes a command on the client's pinned link, and releases the link if it is not needed."""
    yield from admit(client)
    pin = client.links.pinned(client)
    try:
        data = (yield from ask(client, words, pin)).data
    finally:
        if not pin.has_purpose:
            client.unpin()
    return pin.with_own_ids(data)


def monitor(client: ProxyClient, words: Words) -> Exchange[bytes]:
    """Pins `MONITOR` to the node in use, since a node shows only the commands it receives."""
    yield from ask(client, [b"QUORATE.LEADER"])  # connects a shared link
    pin = client.links.pinned(client, client.shared.links.for_data.server_in_use)
    reply = yield from on_pinned(client, words)
    _close_monitor_if_deserted(client, pin)
    return reply


def _close_monitor_if_deserted(client: ProxyClient, pin: Pin) -> None:
    if pin.state is not PinState.LIVE:
        return
    if client.shared.links.for_data.server_in_use in {None, pin.core.current_server}:
        check_again = partial(_close_monitor_if_deserted, client, pin)
        client.shared.host.call_later(_MONITOR_CHECK_US, check_again)
    else:
        client.note_closing("node", "it monitors a node that the proxy no longer uses")
        client.close_when_answered()


def _caching(client: ProxyClient, words: Words) -> Exchange[bytes]:
    with contextlib.suppress(PinLostError):  # then no read is cached any more
        return (yield from on_pinned(client, words))
    return OK


def _tracking(client: ProxyClient, words: Words) -> Exchange[bytes]:
    """Executes `CLIENT TRACKING`.

    With `REDIRECT`, both clients are pinned to the same node, and the target's id is replaced by
    the id of its connection on that node.
    """
    yield from check(client, [*words[:2], b"OFF"])
    position, redirect, options = 3, None, set[bytes]()
    while position < len(words):
        option, values = words[position].upper(), words[position + 1 : position + 2]
        if option == b"REDIRECT" and values and is_integer(values[0]):
            words[position + 1] = _NO_ID
            target = client.shared.by_id.get(int(values[0]))
            if target is not None and (pin := (yield from _pin_target(client, target))):
                redirect = Redirect(target.id, pin.core.id)
                words[position + 1] = b"%d" % redirect.node_id
                client.links.pinned(client, pin.core.current_server)
        options.add(option)
        position += 2 if option in {b"REDIRECT", b"PREFIX"} else 1
    reply = yield from on_pinned(client, words)
    if (own := client.pin) is not None:
        own.note_tracking(frozenset(options), redirect)
        target = client.shared.by_id.get(redirect.client_id) if redirect else None
        client.invalidations.redirect_to(None if target is None else target.invalidations)
    client.shared.note_tracking(client)
    return reply


def _pin_target(client: ProxyClient, target: ProxyClient) -> Exchange[Pin | None]:
    own = client.pin
    while target.is_open:
        pin = target.links.pinned(target, None if own is None else own.core.current_server)
        pin.become_target()
        if pin.core.id:
            return pin
        yield from pause(client, _TARGET_CHECK_US)
    return None


_SPECIAL = {
    b"CACHING": _caching,
    b"GETREDIR": on_pinned,
    b"KILL": _kill,
    b"REPLY": _reply,
    b"TRACKING": _tracking,
    b"TRACKINGINFO": on_pinned,
    b"UNBLOCK": _unblock,
}
