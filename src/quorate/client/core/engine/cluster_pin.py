"""Keeps a client from switching clusters by accident when other nodes take over its addresses.

A client is *pinned* to the cluster of the first node that answers, and does not use nodes of any
other cluster. It considers the other clusters it has seen only after every address has failed. It
then switches to a *successor*, which is a cluster that was restored or recovered from the pinned
one. Any other cluster is reported as an error.
"""

from collections.abc import Collection

from quorate.client.core.errors import WrongClusterError
from quorate.wire.cluster_identity import ClusterIdentity, IdentityReply

MIN_OUTAGE_US = 2_000_000
"""How long the pinned cluster must be unavailable before it counts as gone. This does not apply
if other clusters answer at all the given addresses.
"""
MAX_IDLE_US = 1_000_000
"""After a longer pause between two calls, the failures before the pause no longer count."""
HAS_NO_DATA = "it has no data yet"
"""The reason why a node reports no cluster."""
HOW_TO_SWITCH = "restart the application, or make a new client with only that cluster's addresses"
"""The end of a `WrongClusterError`. The proxy replaces it with its own advice."""


class ClusterPin:
    """The cluster that a client is pinned to. All its connections and threads share the pin.

    Attributes:
        follows: whether the client may switch to a successor. A client that depends on its own
            earlier writes must not switch, because the successor may lack those writes.
        generation: how many times the client has switched clusters. Sessions and log indices are
            valid only within one generation.
        served_at: when the cluster was last known to be available, in microseconds.
        replaceable_at: the cluster's addresses, while the pin is only inherited from an earlier
            client. If that cluster is gone, any cluster at one of these addresses may replace it.
    """

    def __init__(self, *, follows: bool = True) -> None:
        self.follows = follows
        self.generation = 0
        self.served_at = 0
        self.replaceable_at: Collection[str] = ()
        self._clusters: dict[int, ClusterIdentity] = {}  # by `generation`; `setdefault` is atomic

    @property
    def cluster(self) -> ClusterIdentity | None:
        """The pinned cluster; None before a node has answered."""
        return self._clusters.get(self.generation)

    def suggest(self, cluster: ClusterIdentity | None, addresses: Collection[str]) -> None:
        """Inherits the cluster that an earlier client used, unless a cluster is already pinned."""
        if cluster is not None and self.cluster is None:
            self.replaceable_at = addresses
            if self._clusters.setdefault(0, cluster) is not cluster:  # another thread was first
                self.replaceable_at = ()

    def admits(self, cluster: ClusterIdentity) -> bool:
        """Whether a node of this cluster may be used. Pins the cluster if none is pinned yet."""
        generation = self.generation
        own = self._clusters.setdefault(generation, cluster)
        if not own.matches(cluster):
            return False
        if cluster.identity and not own.is_always_known:
            self._clusters[generation] = cluster
        self.replaceable_at = ()
        return True

    def follow(self, successor: ClusterIdentity, *, after_generation: int) -> None:
        """Pins another cluster, unless another connection has moved the client meanwhile."""
        self._clusters.setdefault(after_generation + 1, successor)
        self.generation = max(self.generation, after_generation + 1)


class ClusterSearch:
    """Decides whether the pinned cluster is gone, and whether to switch to another cluster.

    It records the failures and the other clusters that one core has seen since the pinned cluster
    was last available.

    Args:
        pin: the client's pin.
        given: the addresses from the application. Finding another cluster at any other address is
            not an error, because an address that nodes announce may lead elsewhere from this
            machine.

    Attributes:
        pin: the pin, shared with the client's other searches.
    """

    def __init__(self, pin: ClusterPin, given: Collection[str]) -> None:
        self.pin = pin
        self._given = given
        self._began_at = 0
        self._last_failure_at = 0
        self._failed_at: dict[str, int] = {}
        self._others: dict[str, ClusterIdentity] = {}

    def resume(self, now: int) -> None:
        """Records that a call starts while no other call is in progress."""
        if not self._failed_at or now - self._last_failure_at > MAX_IDLE_US:
            self._began_at = now
            self._failed_at.clear()
            self._others.clear()

    def note_failure(self, address: str, now: int) -> None:
        """Records that the cluster is unavailable at an address. Rejected logins do not count."""
        self._failed_at[address] = self._last_failure_at = now

    def objection(
        self, address: str, reply: IdentityReply, known: Collection[str], now: int
    ) -> str | None:
        """Returns why the node at an address must not be used; None if it may.

        Args:
            address: the node's address.
            reply: the identity that it reports.
            known: all addresses at which the client's cluster may be.
            now: the time in microseconds.
        """
        pin, cluster = self.pin, reply.cluster
        generation, own = pin.generation, pin.cluster
        if not pin.admits(cluster):
            own = own or pin.cluster
            assert own is not None
            self._others[address] = cluster
            self.note_failure(address, now)
            if self._may_follow(address, cluster, own) and self._is_gone(known, now):
                pin.follow(cluster, after_generation=generation)
                self._failed_at.clear()
                self._others.clear()
            if not pin.admits(cluster):
                return f"it belongs to cluster {cluster}, and this client uses cluster {own}"
        self._others.pop(address, None)
        if reply.has_leader:
            pin.served_at = now
        return None

    def take_error(self, known: Collection[str], now: int) -> WrongClusterError | None:
        """Returns the error for all calls, once, if only unrelated clusters are left."""
        own = self.pin.cluster
        if not self._others or own is None or not self._is_gone(known, now):
            return None
        if any(self._may_follow(*found, own) for found in self._others.items()):
            return None
        address = next((address for address in self._given if address in self._others), None)
        if address is None:
            return None
        other = self._others.pop(address)
        self._others.clear()
        is_namesake = other.cluster_id == own.cluster_id
        remark = ", which was created separately under the same name" if is_namesake else ""
        return WrongClusterError(
            f"this application has used cluster {own}, which is unavailable, and {address} belongs "
            f"to cluster {other}{remark}: correct the addresses. If you mean that cluster, "
            f"{HOW_TO_SWITCH}"
        )

    def _may_follow(self, address: str, cluster: ClusterIdentity, own: ClusterIdentity) -> bool:
        return address in self.pin.replaceable_at or (self.pin.follows and cluster.succeeds(own))

    def _is_gone(self, known: Collection[str], now: int) -> bool:
        served_at = self.pin.served_at
        if any(self._failed_at.get(address, -1) < served_at for address in known):
            return False
        is_replaced = all(address in self._others for address in self._given)
        return is_replaced or now - max(self._began_at, served_at) >= MIN_OUTAGE_US
