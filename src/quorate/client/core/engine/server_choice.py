"""Chooses which node to connect to next, and when.

Any node can serve, but requests take one hop less through the leader. So the client tries the nodes
on its list in turn until one answers, and then connects to the leader that this node names. The
client may be unable to reach the leader's address, for example that of a container on a private
network. Such an address is not tried again until the nodes name a different leader.

The list comes from the nodes, and the newest answer wins. The addresses that the application has
given (the *seeds*) are the last resort. They are added to the round in two cases:

- No node on the list can be reached. Any answer then replaces the list, even an older answer. If
  the nodes report no identity, the list may come from a cluster that no longer exists.
- All nodes on the list were tried in this round without success.

Nodes that were unreachable at their last attempt come last in each round.
"""

import enum
import random
from collections.abc import Collection, Sequence

from quorate.client.core.backoff import Backoff
from quorate.client.core.engine.route import MemberList, joined, round_from
from quorate.client.core.settings import ClerkSettings

MAX_RESUMPTIONS = 10
"""How many times in a row a write that timed out at a node is retried at the same node."""


class Purpose(enum.Enum):
    """Why the client connects to a node."""

    ROUND_ROBIN = enum.auto()
    """The node is next in the round."""
    LEADER = enum.auto()
    """Another node has named this node as the leader."""
    RESUME = enum.auto()
    """The node may still be working on a write that timed out there."""
    HEDGE = enum.auto()
    """The node may take over from a silent node; see `silence`."""


class ServerChoice:
    """Tries the nodes round-robin, prefers the leader, and backs off after failures.

    Args:
        seeds: the addresses that the client was given, at least one. The first is tried first.
        rng: the source of the jitter in the backoff.
        settings: supplies the minimum and maximum backoff.
    """

    def __init__(self, seeds: Sequence[str], rng: random.Random, settings: ClerkSettings) -> None:
        self.seeds = tuple(seeds)
        self.members = MemberList()
        self._last_hedge = ""  # the node of the last hedged connection
        self._last = ""  # the node tried last
        self._tried: set[str] = set()  # nodes tried in this round; each is tried once
        self._unreachable: set[str] = set()  # nodes that could not be reached when last tried
        self._avoided: set[str] = set()  # see `avoid`
        self._has_failed = False  # whether a reachable node has failed since the last success
        self._preferred: tuple[str, Purpose] | None = None
        self._resumptions = 0  # since a request last succeeded
        self._unreachable_leader: str | None = None
        self._may_skip_wait = True  # see `next_wait_us`
        self._backoff = Backoff(
            minimum_us=settings.backoff_min_us, maximum_us=settings.backoff_max_us, rng=rng
        )

    @property
    def known(self) -> tuple[str, ...]:
        """All known addresses: the members, followed by the seeds."""
        return joined(self.members.addresses, self.seeds)

    @property
    def usable(self) -> list[str]:
        """The members, or else the seeds, without the nodes to `avoid`."""
        return [each for each in self.members.addresses or self.seeds if each not in self._avoided]

    # ------------------------------------------------------------------ answers of nodes

    def forget_cluster(self) -> None:
        """Forgets the list of nodes, because another cluster takes over."""
        self.members = MemberList()
        self._unreachable &= {*self.seeds}

    def learn_leader(self, leader: str | None, *, at: str) -> bool:
        """Notes which node leads.

        Args:
            leader: its address; None if the node that was asked does not know.
            at: the node that was asked.

        Returns:
            Whether to connect to the leader; `take_next` returns it then.
        """
        if leader is None or (leader == self._unreachable_leader and leader != at):
            return False
        self._unreachable_leader = None
        if leader == at or leader in self._avoided:
            return False
        self._preferred = leader, Purpose.LEADER
        return True

    def learn_servers(self, servers: tuple[str, ...], *, as_of: int, at: str) -> bool:
        """Notes which nodes the cluster has.

        Args:
            servers: their addresses, preferred ones first; empty if the node does not know.
            as_of: a number that grows with each change of the members.
            at: the node that was asked.

        Returns:
            Whether to leave the node that was asked, because it is no longer on the list.
        """
        is_newer = as_of > self.members.as_of or not self._is_any_reachable(self.members.addresses)
        if not servers or not is_newer:
            return False
        is_removed = at in self.members.addresses and at not in servers
        self.members = MemberList(servers, as_of)
        self._unreachable &= {*servers, *self.seeds}
        return is_removed

    # ------------------------------------------------------------------ results of connecting

    def mark_reachable(self, server: str) -> None:
        """Notes that the node has answered, even with an error."""
        self._unreachable.discard(server)

    def mark_unreachable(self, server: str) -> None:
        """Notes that the node could not be connected to, or did not answer."""
        if server in self.known:
            self._unreachable.add(server)

    def mark_failed(self) -> None:
        """Notes that a node that had answered could not serve."""
        self._has_failed = True

    def mark_untried(self, server: str) -> None:
        """Lets a node be tried again in this round, because another node was chosen first.

        This matters only if a node has failed since the last successful request.
        """
        if self._has_failed:
            self._tried.discard(server)

    def mark_leader_unreachable(self, server: str) -> None:
        """Notes that the node that was named as the leader could not be connected to."""
        self._unreachable_leader = server
        if self._preferred == (server, Purpose.LEADER):  # another node has named it meanwhile
            self._preferred = None

    def suggest(self, server: str) -> None:
        """Makes `server` the next node to try, unless another node is already preferred."""
        if server not in self._avoided:
            self._preferred = self._preferred or (server, Purpose.ROUND_ROBIN)

    def prefer(self, server: str) -> None:
        """Makes `server` the next node to try."""
        self._preferred = server, Purpose.ROUND_ROBIN

    def avoid(self, server: str) -> bool:
        """Puts a node behind all others, even if it leads; returns whether it was there already."""
        was_avoided = server in self._avoided
        self._avoided.add(server)
        self._tried = {*self._avoided}
        return was_avoided

    def prefer_to_resume(self, server: str) -> None:
        """Makes `server` the next node to try, because it may still be working on a write.

        After `MAX_RESUMPTIONS`, another node is tried instead, because `server` may be able to
        receive from the leader but not to send to it.
        """
        if self._resumptions < MAX_RESUMPTIONS:
            self._resumptions += 1
            self._preferred = server, Purpose.RESUME
        else:
            self._resumptions = 0

    def request_succeeded(self) -> None:
        """Ends the round, and resets the backoff."""
        self._may_skip_wait = True
        self._has_failed = False
        self._resumptions = 0
        self._backoff.reset()
        self._avoided.clear()
        if len(self._tried) > 1:
            self._tried = {self._last}

    # ------------------------------------------------------------------ the next connection

    def take_next(self, attempted: Collection[str] = ()) -> tuple[str, Purpose] | None:
        """Returns the node to connect to now and the reason; None if no node is left.

        Args:
            attempted: the nodes to skip, because an attempt to connect to them is in progress.
        """
        choice, self._preferred = self._preferred, None
        if choice is None or choice[0] in attempted:
            choice = self._next_in_round(attempted)
        if choice is None:
            return None
        self._last = choice[0]
        self._tried.add(self._last)
        return choice

    def take_hedge(self, excluded: Collection[str]) -> str | None:
        """Returns the node for the next hedged connection, from a separate round-robin."""
        for server in round_from(self.known, self._last_hedge, skip=1):
            if server not in excluded:
                self._last_hedge = server
                return server
        return None

    def next_wait_us(self) -> int:
        """Returns how long to wait before the next connection.

        The client connects to a leader just named without waiting, but only once between two
        successes: nodes that name each other must not send it back and forth without a pause.
        """
        leads = self._preferred is not None and self._preferred[1] is Purpose.LEADER
        if leads and self._may_skip_wait:
            self._may_skip_wait = False
            return 0
        return self._backoff.next_us()

    def _next_in_round(self, attempted: Collection[str]) -> tuple[str, Purpose] | None:
        servers = self.members.addresses
        # Nodes that do not know yet that they were removed can be reached, but never serve.
        if not self._is_any_reachable(servers) or self._tried.issuperset(servers):
            servers = self.known
        servers = round_from(servers, self._last, skip=1)
        servers = tuple(server for server in servers if server not in attempted)
        # A node that answers first but always fails must not keep the client away from slower
        # nodes. It is tried again only after all the others.
        if self._tried.issuperset(servers) and not (attempted and self._has_failed):
            self._tried.clear()
        untried = [server for server in servers if server not in self._tried]
        best = [server for server in untried if server not in self._unreachable] or untried
        return (best[0], Purpose.ROUND_ROBIN) if best else None

    def _is_any_reachable(self, servers: tuple[str, ...]) -> bool:
        return not self._unreachable.issuperset(servers)
