"""The subcommands of `CLIENT` for client-side caches."""

from collections.abc import Callable

from quorate.kv.definitions.parsing import syntax_error
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError
from quorate.node.connection_table import ConnectionTable
from quorate.node.connections.description import is_connection_of
from quorate.node.connections.state import Tracker, TrackingOptions
from quorate.node.definitions.node_command import NodeContext
from quorate.node.features.tracking.tables import MAX_PREFIXES_OF_CONNECTION
from quorate.node.features.tracking.trackers import Trackers
from quorate.protocol.replies import OK, Reply, Shape, Shaped
from quorate.slices import pause_point

_SWITCHES = frozenset({b"BCAST", b"OPTIN", b"OPTOUT", b"NOLOOP"})
_ONLY_AFTER_OFF = (
    "before disabling tracking for this client, and then re-enabling it with a different mode."
)


def tracking(context: NodeContext, mode: bytes, *arguments: bytes) -> Reply:
    options, prefixes = _parse_options(context, arguments)
    trackers, tracker = context.part(Trackers), context.state.tracker
    if mode.upper() == b"OFF":
        trackers.forget(context.connection, context.now)
        return OK
    if mode.upper() != b"ON":
        raise syntax_error()
    if prefixes and not options.is_broadcast:
        raise RefusedError("PREFIX option requires BCAST mode to be enabled")
    _check_modes(options, None if tracker is None else tracker.options)
    if options.is_broadcast and not prefixes:
        trackers.prefixes.check((), [b""])  # as in Redis, it overlaps with no earlier prefix
        prefixes = [b""]
    else:
        trackers.prefixes.check(() if tracker is None else tracker.prefixes, prefixes)
    trackers.start(context.connection, options, prefixes)
    _cover_transaction(context)
    return OK


def caching(context: NodeContext, answer: bytes) -> Reply:
    tracker = context.state.tracker
    if tracker is None:
        raise RefusedError(
            "CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or "
            "OPTOUT mode enabled"
        )
    match answer.upper():
        case b"YES" if not tracker.options.is_opt_in:
            raise RefusedError(
                "CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode."
            )
        case b"NO" if not tracker.options.is_opt_out:
            raise RefusedError(
                "CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode."
            )
        case b"YES":
            _cover_transaction(context)
        case b"NO":
            pass
        case _:
            raise syntax_error()
    tracker.has_caching = not context.is_queued
    return OK


def getredir(context: NodeContext) -> Reply:
    tracker = context.state.tracker
    return -1 if tracker is None else tracker.options.redirect


def trackinginfo(context: NodeContext) -> Reply:
    tracker = context.state.tracker
    return {
        "flags": Shaped(Shape.SET, [b"off"] if tracker is None else _flags(tracker)),
        "redirect": getredir(context),
        "prefixes": [] if tracker is None else sorted(tracker.prefixes),
    }


def _flags(tracker: Tracker) -> list[bytes]:
    options = tracker.options
    flags = {
        b"on": True,
        b"bcast": options.is_broadcast,
        b"optin": options.is_opt_in,
        b"caching-yes": options.is_opt_in and tracker.has_caching,
        b"optout": options.is_opt_out,
        b"caching-no": options.is_opt_out and tracker.has_caching,
        b"noloop": options.skips_own_writes,
        b"broken_redirect": tracker.is_redirect_broken,
    }
    return [name for name, is_set in flags.items() if is_set]


def _cover_transaction(context: NodeContext) -> None:
    """Empties the client's cache if this call was queued in a transaction.

    A queued call runs after the transaction's reads, which is too late to track them.
    """
    tracker = context.state.tracker
    if context.is_queued and tracker is not None:
        context.part(Trackers).invalidate_all(tracker)


def _parse_options(
    context: NodeContext, arguments: tuple[bytes, ...]
) -> tuple[TrackingOptions, list[bytes]]:
    switches: set[bytes] = set()
    prefixes: list[bytes] = []
    redirect = 0
    rest = iter(arguments)
    for argument in rest:
        pause_point()
        name = argument.upper()
        if name in _SWITCHES:
            switches.add(name)
            continue
        value = next(rest, None)
        if value is None or name not in {b"REDIRECT", b"PREFIX"}:
            raise syntax_error()
        if name == b"REDIRECT":
            if redirect:
                raise RefusedError("A client can only redirect to a single other client")
            redirect = _parse_redirect(context, value)
        elif len(prefixes) <= MAX_PREFIXES_OF_CONNECTION:  # keep one extra, to be rejected later
            prefixes.append(value)
    options = TrackingOptions(
        redirect=redirect,
        is_broadcast=b"BCAST" in switches,
        is_opt_in=b"OPTIN" in switches,
        is_opt_out=b"OPTOUT" in switches,
        skips_own_writes=b"NOLOOP" in switches,
    )
    return options, prefixes


def _parse_redirect(context: NodeContext, text: bytes) -> int:
    target = parse_integer(text)
    if target in context.part(ConnectionTable).by_id:
        return target
    reason = "The client ID you want redirect to does not exist"
    raft = context.node.replica.raft
    for member in raft.configuration.members:
        if member.id != raft.me and is_connection_of(member.id, target):
            raise RefusedError(
                f"{reason} on node {raft.me}: it is an ID of node {member.id}. Open both "
                "connections to one node, or use RESP3 without REDIRECT"
            )
    raise RefusedError(reason)


def _check_modes(new: TrackingOptions, old: TrackingOptions | None) -> None:
    if old is not None and old.is_broadcast != new.is_broadcast:
        raise RefusedError(f"You can't switch BCAST mode on/off {_ONLY_AFTER_OFF}")
    if new.is_broadcast and (new.is_opt_in or new.is_opt_out):
        raise RefusedError("OPTIN and OPTOUT are not compatible with BCAST")
    if new.is_opt_in and new.is_opt_out:
        raise RefusedError("You can't specify both OPTIN mode and OPTOUT mode")
    if old is not None and (
        (new.is_opt_in and old.is_opt_out) or (new.is_opt_out and old.is_opt_in)
    ):
        raise RefusedError(f"You can't switch OPTIN/OPTOUT mode {_ONLY_AFTER_OFF}")


TRACKING_SUBCOMMANDS: list[tuple[str, str, Callable[..., Reply]]] = [
    (
        "TRACKING (ON|OFF) [REDIRECT <id>] [BCAST] [PREFIX <prefix>] [OPTIN] [OPTOUT] [NOLOOP]",
        "Report changes of the keys that this connection may have cached.",
        tracking,
    ),
    ("CACHING (YES|NO)", "Track the keys of the next command, or do not.", caching),
    ("GETREDIR", "Return the ID of the connection that gets the invalidations.", getredir),
    ("TRACKINGINFO", "Return the tracking options of this connection.", trackinginfo),
]
"""The syntax, summary and function of each subcommand."""
