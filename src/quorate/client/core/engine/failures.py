"""Turns the failures of a core's connections into what the application gets to see.

The engine retries most failures silently. They reach the application in three ways:

- The error of a call that times out quotes the last failure.
- A warning is logged if no node has served for a while. `core.outages` decides when.
- All calls fail with a *denial* if retrying cannot help, because the nodes reject the client or
  only other clusters answer at its addresses.
"""

from collections.abc import Collection

from quorate.client.core.engine.cluster_pin import ClusterSearch
from quorate.client.core.engine.server_choice import ServerChoice
from quorate.client.core.errors import NotExecutedError, TlsError
from quorate.client.core.outages import OutageWatch


class FailureLog:
    """Records the failures of one core, and decides when to report them.

    Args:
        outages: writes the warnings. All clients with the same addresses share it.
        servers: the source of the addresses that must all have failed before a report.
        cluster_search: decides whether the client's cluster is gone.
    """

    def __init__(
        self, outages: OutageWatch, servers: ServerChoice, cluster_search: ClusterSearch
    ) -> None:
        self.last: str | None = None
        """The last failure since a node answered a request, for error messages."""
        self.count = 0
        """The number of failures so far. It never decreases."""
        self._checked_count = 0
        """The value of `count` at the last `check_outage`."""
        self._waiting_since = 0
        """When the core last went from having no calls to having some."""
        self._rejections: dict[str, NotExecutedError | None] = {}
        """How the last attempt at each node has failed, since a node was last chosen: the error
        with which the node rejected the client, or None for any other failure."""
        self._outages = outages
        self._servers = servers
        self._cluster_search = cluster_search

    @property
    def has_unchecked_failure(self) -> bool:
        """Whether something has failed since the last `check_outage`."""
        return self.count != self._checked_count

    # ------------------------------------------------------------------ warnings and error messages

    def start_waiting(self, now: int) -> None:
        """Records that a call starts while no other call is in progress."""
        self._cluster_search.resume(now)
        self._waiting_since = now

    def note_failure(self, server: str, failure: str, now: int) -> None:
        self.last = f"{server}: {failure}"
        self.count += 1
        self._outages.note_failure(server, failure, now)

    def note_answer(self, now: int, *, ends_outage: bool) -> None:
        """Records that a node has answered a request."""
        self.last = None
        if ends_outage:
            self._outages.note_served(now)

    def check_outage(self, now: int, *, has_work: bool) -> None:
        """Adds a warning if one is due after a new failure, and if a call is still waiting."""
        if has_work and self.has_unchecked_failure:
            self._outages.check(self._servers.known, waiting_since=self._waiting_since, now=now)
        self._checked_count = self.count

    # ------------------------------------------------------------------ denials

    def note_cluster_missing(self, server: str, now: int) -> None:
        """Records that the client's cluster does not serve at this address."""
        self._cluster_search.note_failure(server, now)

    def note_failed_attempt(self, server: str, rejection: NotExecutedError | None) -> None:
        """Records a failed attempt, with its error if the node has rejected the client."""
        self._rejections[server] = rejection

    def forget_attempts(self) -> None:
        self._rejections.clear()

    def take_denial(self, now: int) -> NotExecutedError | None:
        """Returns the error with which all calls must fail, once; None while retrying may help."""
        known = self._servers.known
        return self._cluster_search.take_error(known, now) or self._take_rejection(known)

    def _take_rejection(self, servers: Collection[str]) -> NotExecutedError | None:
        # One rejection is not enough: a partitioned node does not know a new password yet, and
        # a single node may have a bad certificate. So every node is tried first.
        if any(server not in self._rejections for server in servers):
            return None
        errors = [each for server in servers if (each := self._rejections[server]) is not None]
        # All nodes have the same users, but each has its own certificate. A few bad certificates
        # say nothing about the nodes that are restarting, so they count only as a majority.
        decisive = [error for error in errors if not isinstance(error, TlsError)]
        if len(errors) > len(servers) // 2:
            decisive += errors
        if not decisive:
            return None
        self.forget_attempts()
        return decisive[0]
