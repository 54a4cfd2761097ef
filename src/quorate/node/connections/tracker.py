"""What `CLIENT TRACKING` has set for one connection. `node.tracking` acts on it."""

from typing import NamedTuple


class TrackingOptions(NamedTuple):
    """The options of `CLIENT TRACKING ON`, without the prefixes.

    Attributes:
        redirect: the id of the connection that gets the invalidations; 0 for the tracker's own.
        is_broadcast: `BCAST`: changes are reported by prefix, whatever the client has read.
        is_opt_in: `OPTIN`: only reads after `CLIENT CACHING YES` are tracked.
        is_opt_out: `OPTOUT`: reads after `CLIENT CACHING NO` are not tracked.
        skips_own_writes: `NOLOOP`.
    """

    redirect: int = 0
    is_broadcast: bool = False
    is_opt_in: bool = False
    is_opt_out: bool = False
    skips_own_writes: bool = False


class Tracker:
    """A connection from `CLIENT TRACKING ON` until `OFF`, `RESET` or its end.

    Attributes:
        id: names it in the table of keys and in the machine's events; positive, never reused.
        connection_id: the id of its connection.
        options: those of the last `CLIENT TRACKING ON`.
        prefixes: its prefixes in broadcast mode.
        has_caching: whether `CLIENT CACHING` holds for the present command or transaction.
        is_redirect_broken: whether an invalidation has found `options.redirect` closed.
    """

    def __init__(self, tracker_id: int, connection_id: int) -> None:
        self.id = tracker_id
        self.connection_id = connection_id
        self.options = TrackingOptions()
        self.prefixes: set[bytes] = set()
        self.has_caching = False
        self.is_redirect_broken = False
        self._keeps_caching = False

    @property
    def tracks_reads(self) -> bool:
        """Whether the keys that the present command reads are tracked."""
        options = self.options
        if options.is_opt_in:
            return self.has_caching
        return not options.is_broadcast and not (options.is_opt_out and self.has_caching)

    def keep_caching(self) -> None:
        """Lets `has_caching` outlast the present command, as Redis does for all of `CLIENT`."""
        self._keeps_caching = True

    def end_command(self, *, is_in_transaction: bool) -> None:
        if not (self._keeps_caching or is_in_transaction):
            self.has_caching = False
        self._keeps_caching = False
