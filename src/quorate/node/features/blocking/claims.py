"""Decides how many of the available elements this node may take for its blocked clients.

A blocked client (a *waiter*) gets an element through an *attempt*, a write that tries to pop it.

**Avoiding a thundering herd.** Each attempt *claims* elements until this node has applied the
attempt, and the node makes no further attempt for a claimed element. A follower receives the
outcome earlier than that, while its state still shows the element. A *ticket* identifies the
attempt and its node. The protocol calls the ticket `turn`.

**Fairness between nodes.** The leader sees an element first, and would win nearly every race. So
every node records, in log order, which nodes made attempts that found nothing. Each of these nodes
is *owed* one element, and the other nodes leave that element alone for `HOLD_US`. A node that has a
waiter and sees another node win sends one attempt anyway, so that it is owed the next element.

All of this is advisory. An attempt is safe at any time, and the nodes' records may differ.
"""

from collections import OrderedDict
from typing import Final

from quorate.kv.data.events.records import Attempted
from quorate.kv.writes import sources_of
from quorate.node.connections.waiter import Source
from quorate.node.features.blocking.queues import WaitQueues
from quorate.raft.deadlines import earliest

HOLD_US: Final = 20_000
"""How long an element is reserved for another node, or for a client that has received a ticket."""
_EXTRA_HOLD_US: Final = 1_000
"""A ticket is held this much longer for each other unused ticket.

A proxy needs time for a burst of tickets. If they all expired meanwhile, their elements would wake
the next clients, and delay the attempts even more.
"""
MAX_NOTED_SOURCES: Final = 10_000
"""The maximum number of sources for which owed nodes are recorded. The oldest is dropped first."""
MAX_OWED_NODES: Final = 16
"""The maximum number of owed nodes per source. Only tickets made up by clients can exceed it."""
_NUMBER_BITS: Final = 32
"""A ticket is its node's id followed by a number with this many bits."""


class _Claim:
    __slots__ = ("elements", "source")

    def __init__(self, source: Source, elements: int) -> None:
        self.source = source
        self.elements = elements


class Claims:
    """Tracks this node's claims, and which nodes are owed an element."""

    def __init__(self, node: int, queues: WaitQueues) -> None:
        self._node = node
        self._queues = queues
        self._number = 0
        self._claims: dict[int, _Claim] = {}  # by ticket
        self._claimed: dict[Source, int] = {}
        self._held_until: OrderedDict[int, int] = OrderedDict()  # by ticket of a client
        self._left_until: OrderedDict[Source, int] = OrderedDict()
        self._owed: OrderedDict[int, list[int]] = OrderedDict()  # by hash, since keys may be long
        self._lost: set[Source] = set()  # won by another node since this node was last served

    # ------------------------------------------------------------------ this node's share

    def share(self, source: Source, supply: int, now: int) -> int:
        """Returns how many of `supply` elements this node may claim now."""
        claimed, owed = self._claimed.get(source, 0), self._owed.get(hash(source), [])
        is_owed = self._node in owed
        spare = supply - claimed - (len(owed) - is_owed)
        if spare <= 0 and not claimed and is_owed and owed.index(self._node) < supply:
            spare = 1
        if spare <= 0 < supply - claimed:
            self._left_until.setdefault(source, now + HOLD_US)
        else:
            self._left_until.pop(source, None)
        return max(0, spare)

    def share_of_pushed(self, source: Source, elements: int) -> int:
        """Returns how many of the elements that are about to be pushed are for this node."""
        owed = self._owed.get(hash(source), [])
        return elements - (len(owed) - (self._node in owed))

    def has_claim(self, source: Source) -> bool:
        return source in self._claimed

    def take_loss(self, source: Source) -> bool:
        """Returns whether to make an attempt that will find nothing, and forgets a lost race.

        After another node has won a race, such an attempt earns this node the next element.
        """
        has_lost = source in self._lost
        self._lost.discard(source)
        is_owed = self._node in self._owed.get(hash(source), [])
        return has_lost and not is_owed and not self.has_claim(source)

    def new_ticket(self) -> int:
        """Returns a ticket that claims nothing."""
        self._number = self._number % ((1 << _NUMBER_BITS) - 1) + 1
        return self._node << _NUMBER_BITS | self._number

    def claim(self, source: Source, elements: int) -> int:
        """Claims elements until the attempt with the returned ticket is applied."""
        ticket = self.new_ticket()
        self._claims[ticket] = _Claim(source, elements)
        self._claimed[source] = self._claimed.get(source, 0) + elements
        self._lost.discard(source)
        return ticket

    def hold(self, source: Source, elements: int, now: int) -> int:
        """Claims elements for a short time, since the client may never make its attempt."""
        self.expire(now)
        ticket = self.claim(source, elements)
        held = self._held_until
        until = now + HOLD_US + _EXTRA_HOLD_US * len(held)
        held[ticket] = max(until, next(reversed(held.values()), 0))  # `expire` needs them in order
        return ticket

    def release(self, ticket: int) -> None:
        """Ends the claim of a ticket, if it still has one."""
        claim = self._claims.pop(ticket, None)
        if claim is None:
            return
        self._held_until.pop(ticket, None)
        claimed = self._claimed.pop(claim.source) - claim.elements
        if claimed:
            self._claimed[claim.source] = claimed
        self._queues.note_change(claim.source)

    def release_all(self) -> None:
        """Ends all claims, because a snapshot may cover their attempts."""
        for ticket in [*self._claims]:
            self.release(ticket)

    # ------------------------------------------------------------------ the other nodes

    def note(self, attempt: Attempted) -> None:
        """Records an applied attempt, whichever node made it."""
        ticket, was_empty = attempt.ticket, attempt.was_empty
        node = ticket >> _NUMBER_BITS
        if node == self._node:
            self.release(ticket)
        is_contended = node != self._node and self._queues.has_waiters
        if not (was_empty or self._owed or is_contended):
            return
        for probe in sources_of(attempt.call):
            source = (attempt.database, probe)
            if was_empty:
                self._owe(source, node)
            elif self._settle(source, node):
                self._left_until.pop(source, None)  # the next node gets its full time
            has_lost = not was_empty and node != self._node
            if has_lost and self._queues.first(source) is not None:
                self._note_loss(source)
            self._queues.note_change(source)

    def _owe(self, source: Source, node: int) -> None:
        owed = self._owed.setdefault(hash(source), [])
        if node not in owed and len(owed) < MAX_OWED_NODES:
            owed.append(node)
        if len(self._owed) > MAX_NOTED_SOURCES:
            self._owed.popitem(last=False)

    def _settle(self, source: Source, node: int) -> bool:
        """Records that a node is no longer owed an element; returns whether it was owed one."""
        owed = self._owed.get(hash(source))
        if owed is None or node not in owed:
            return False
        owed.remove(node)
        if not owed:
            del self._owed[hash(source)]
        return True

    def _note_loss(self, source: Source) -> None:
        if len(self._lost) >= MAX_NOTED_SOURCES:
            self._lost.clear()
        self._lost.add(source)

    # ------------------------------------------------------------------ time

    def deadline(self) -> int | None:
        """Returns when to call `expire`."""
        held, left = self._held_until.values(), self._left_until.values()
        return earliest(next(iter(held), None), next(iter(left), None))

    def expire(self, now: int) -> None:
        """Frees the elements that clients or other nodes have not taken in time."""
        while self._held_until and next(iter(self._held_until.values())) <= now:
            self.release(next(iter(self._held_until)))
        while self._left_until and next(iter(self._left_until.values())) <= now:
            source, _ = self._left_until.popitem(last=False)
            others = [node for node in self._owed.get(hash(source), []) if node != self._node]
            if others:
                self._settle(source, others[0])
            self._queues.note_change(source)
