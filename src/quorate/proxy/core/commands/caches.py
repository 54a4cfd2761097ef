"""Keeps client-side caches correct, although writes and invalidations use different links.

* **A write's reply follows its invalidations.** The node that answers a write has already sent its
  own invalidations, but on links that the proxy may read later. Any other node has sent its
  invalidations by the time it answers a `PING` sent after the write.
* **A cache leaves a node that delays writes**, as if that node had failed. The cache is emptied, so
  it needs no more invalidations from there. It then moves, or its client has to reconnect. If it
  can, a cache also follows the writes to a near node, so that they need not wait for a distant one.
* **A client-side cache gets invalidations for the keys that its writes read.** Writes use the
  shared link, which provides a session but no tracking. The keys that a script or transaction reads
  are therefore first read on the pinned link. Where that is impossible, the reply is followed by an
  invalidation.

`invalidations` orders a client's invalidations and replies.
"""

from quorate.client.core.pipelines.requests import Words
from quorate.client.core.pipelines.runs import Handling, handling_of
from quorate.kv.errors import RefusedError
from quorate.protocol.command_kinds import SCRIPTING
from quorate.proxy.core.commands.asking import ask
from quorate.proxy.core.connection.client import ProxyClient
from quorate.proxy.core.links.execution import Exchange, Pause
from quorate.proxy.core.links.pinned import Pin, PinLostError

MOVE_AFTER_US = 250_000
"""A cache whose node delays writes this long moves to the node that has answered the write."""
CLOSE_AFTER_US = 500_000
"""A cache that cannot move gets more time, because a disconnect also ends its subscriptions."""
_CHECK_US = 1_000
_SCRIPT_CALLS = SCRIPTING - {b"FUNCTION", b"SCRIPT"}


def track_reads(client: ProxyClient, commands: list[Words]) -> Exchange[bool]:
    """Prepares the client's tracking for commands that use another link.

    Returns False if the commands must use the pinned link instead, without a session. `NOLOOP`
    requires this, because a node recognizes only a connection's own writes.
    """
    pin = client.tracking_pin
    if pin is None:
        return True
    if b"NOLOOP" in pin.tracking_options or b"BCAST" in pin.tracking_options:
        client.invalidations.expect_values()  # such a client may also cache what it writes
        return b"NOLOOP" not in pin.tracking_options
    if not _tracks_next_command(pin):
        return True
    scripts = [words for words in commands if words[0].upper() in _SCRIPT_CALLS]
    if any(words[2:3] == [b"0"] for words in scripts):
        client.invalidations.send_after_replies(None)  # whatever it reads is undeclared
    elif keys := _keys_read_by(client, commands):
        client.invalidations.expect_values()
        if scripts:
            client.invalidations.doubt_replies()
        try:
            yield from ask(client, [b"EXISTS", *keys], pin)
        except PinLostError, RefusedError:
            client.invalidations.send_after_replies(keys)
    return True


def cover_blocking_read(client: ProxyClient, words: Words) -> None:
    """Keeps the reply to a blocking read, which no node tracks, from staying in the cache."""
    pin = client.tracking_pin
    if pin is not None and b"BCAST" in pin.tracking_options:
        client.invalidations.expect_values()
    elif pin is not None and _tracks_next_command(pin):
        client.invalidations.send_after_replies(_keys_read_by(client, [words]))


def cover_queued_call(client: ProxyClient, words: Words) -> None:
    """Empties the cache if a transaction asks for tracking, which starts only after its reads."""
    if (pin := client.tracking_pin) is not None and words[0].upper() == b"CLIENT":
        pin.use_up_caching()
        if b" ".join(words[1:3]).upper() in {b"TRACKING ON", b"CACHING YES"}:
            client.invalidations.send_after_replies(None)


def end_redirects_to(target: ProxyClient) -> None:
    """Closes the caches whose invalidations went to a link that the target has given up."""
    for pin in target.shared.caches.values():
        if pin.redirect is not None and pin.redirect.client_id == target.id:
            pin.end()


def _tracks_next_command(pin: Pin) -> bool:
    if b"OPTIN" in pin.tracking_options:
        return pin.core.has_caching
    return not pin.core.has_caching


def _keys_read_by(client: ProxyClient, commands: list[Words]) -> list[bytes]:
    keys: list[bytes] = []
    for words in commands:
        may_read = words[0].upper() in SCRIPTING or handling_of(words) is not Handling.WRITE
        if may_read and (command := client.shared.parser.look_up(words)) is not None:
            keys += [key for key, _ in command.used_keys(words)]
    return keys


def wait_for_invalidations(
    client: ProxyClient, server: str | None, *, has_blocked: bool
) -> Exchange[None]:
    """Waits until all caches have the invalidations for the writes that `server` has answered.

    A writer that waits too long may resend its write. At the writer's deadline, the pinned links
    that have not answered are therefore ended, which empties their caches. A link that has left its
    node has already emptied its cache.

    Args:
        has_blocked: whether the write was a blocking command. The time spent blocked does not count
            towards the deadline.
    """
    host, caches, pipeline = client.shared.host, client.shared.caches, client.pipeline
    blocked_us = host.now() - pipeline.waiting_since if has_blocked else 0
    awaited = {
        cache: (pin, pin.core.request_ping(host.now()))
        for cache, pin in caches.items()
        if pin.core.current_server != server
    }
    near_node = client.shared.links.route.cluster.nearest.node
    for pin, _ in awaited.values():
        pin.wake()
    while silent := [
        pin
        for cache, (pin, pongs) in awaited.items()
        if caches.get(cache) is pin
        and pin.core.current_server not in {None, server}
        and pin.core.pongs < pongs
    ]:
        now, deadline = host.now(), pipeline.deadline(is_write=True)
        is_overdue = deadline is not None and now >= deadline + blocked_us
        for pin in silent:
            delay_us = pin.core.delay_us(now)
            should_move = delay_us >= MOVE_AFTER_US or server == near_node
            if should_move and server is not None and pin.core.is_plain_cache:
                pin.move_cache(server)
            elif delay_us >= CLOSE_AFTER_US or is_overdue:
                pin.end()
        yield Pause(now + _CHECK_US)
    for _ in range(2):  # the event loop reads all sockets between two of its turns
        yield Pause(host.now())
