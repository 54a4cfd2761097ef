"""Decides which pending TLS handshake is advanced next, and which is dropped. It does no I/O.

After a failover, thousands of clients connect at once, and all of them must get in. A flood looks
much the same, and must delay only its own sender. A handshake has *begun* once the node has worked
on its ClientHello. Until then it costs little memory, and dropping it wastes nothing.

- Addresses take turns.
- In its turn, an address continues a handshake that has begun. Otherwise it begins its newest one.
  The client of the oldest is the most likely to give up before the handshake is complete.
- An address begins no handshake while it has begun more than there are free places. So a slow or
  hostile address waits for its own handshakes, and leaves places for the others.
- A waiting address may replace its own handshakes that have stalled, because real clients may share
  the address of a flood. It does so slowly, because a client process that is busy with thousands of
  handshakes looks the same.
- If too many handshakes are pending, the address with the most loses its oldest that has not begun.
"""

from collections import OrderedDict
from collections.abc import Hashable
from typing import NamedTuple

STALL_S = 3.0
"""A begun handshake has stalled if it has taken no step for this long."""
REPLACEMENT_PERIOD_S = 0.1
"""A port replaces at most one stalled handshake in this period."""


class Batch[HandshakeT: Hashable](NamedTuple):
    """The next work for the queue's owner."""

    steps: list[HandshakeT]
    """The handshakes whose input is to be processed."""
    replaced: list[HandshakeT]
    """The handshakes that have lost their places, and are no longer in the queue."""


class _Origin[HandshakeT: Hashable]:
    """The handshakes of one IPv4 address or IPv6 network. Each collection has the oldest first."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.new: OrderedDict[HandshakeT, None] = OrderedDict()
        self.new_with_input: OrderedDict[HandshakeT, None] = OrderedDict()
        self.begun: OrderedDict[HandshakeT, float] = OrderedDict()
        """The time of each one's last step, which also determines their order."""
        self.begun_with_input: OrderedDict[HandshakeT, None] = OrderedDict()

    @property
    def pending(self) -> int:
        return len(self.new) + len(self.begun)


class HandshakeQueue[HandshakeT: Hashable]:
    """The pending handshakes of one port.

    Args:
        places: how many handshakes may have begun at a time.
    """

    def __init__(self, places: int) -> None:
        self._free_places = places
        self._next_replacement_s = 0.0
        self._origins: dict[str, _Origin[HandshakeT]] = {}
        self._origin_of: dict[HandshakeT, _Origin[HandshakeT]] = {}
        self._turns: OrderedDict[_Origin[HandshakeT], None] = OrderedDict()

    def __len__(self) -> int:
        return len(self._origin_of)

    @property
    def handshakes(self) -> list[HandshakeT]:
        return list(self._origin_of)

    @property
    def has_input(self) -> bool:
        """Whether a handshake may be waiting for its turn, or for a place."""
        return bool(self._turns)

    def add(self, handshake: HandshakeT, origin_name: str) -> None:
        """Adds a new connection."""
        if origin_name not in self._origins:
            self._origins[origin_name] = _Origin(origin_name)
        origin = self._origin_of[handshake] = self._origins[origin_name]
        origin.new[handshake] = None

    def input_arrived(self, handshake: HandshakeT) -> None:
        """Queues the next step of a handshake."""
        origin = self._origin_of[handshake]
        has_begun = handshake in origin.begun
        (origin.begun_with_input if has_begun else origin.new_with_input)[handshake] = None
        self._turns[origin] = None

    def discard(self, handshake: HandshakeT) -> None:
        """Removes a handshake, if it is in the queue."""
        origin = self._origin_of.pop(handshake, None)
        if origin is None:
            return
        self._free_places += handshake in origin.begun
        for each in (origin.new, origin.new_with_input, origin.begun, origin.begun_with_input):
            each.pop(handshake, None)
        if not origin.pending:
            del self._origins[origin.name]
            self._turns.pop(origin, None)

    def first_to_drop(self) -> HandshakeT:
        """Returns the handshake to drop if too many are pending."""
        busiest = max(self._origins.values(), key=lambda origin: origin.pending)
        return next(iter(busiest.new or busiest.begun))

    def take_batch(self, most: int, now_s: float) -> Batch[HandshakeT]:
        """Returns up to `most` steps. Without any, ask again after a change or after a while."""
        batch: Batch[HandshakeT] = Batch([], [])
        without_place = []
        while self._turns and len(batch.steps) < most:
            origin, _ = self._turns.popitem(last=False)
            if origin.begun_with_input:
                handshake, _ = origin.begun_with_input.popitem(last=False)
                del origin.begun[handshake]
            elif not origin.new_with_input:
                continue
            elif self._make_place(origin, batch.replaced, now_s):
                handshake, _ = origin.new_with_input.popitem()
                del origin.new[handshake]
                self._free_places -= 1
            else:
                without_place.append(origin)
                continue
            origin.begun[handshake] = now_s
            batch.steps.append(handshake)
            self._turns[origin] = None
        self._turns.update(dict.fromkeys(without_place))
        return batch

    def _make_place(
        self, origin: _Origin[HandshakeT], replaced: list[HandshakeT], now_s: float
    ) -> bool:
        """Returns whether an address may begin a handshake, if necessary in place of another."""
        if len(origin.begun) > self._free_places:
            stalls_at_s = next(iter(origin.begun.values())) + STALL_S
            if now_s < max(stalls_at_s, self._next_replacement_s):
                return False
            self._next_replacement_s = now_s + REPLACEMENT_PERIOD_S
            loser = origin
        elif self._free_places:
            return True
        else:  # very many addresses have taken all places, and this one has none
            loser = max(self._origins.values(), key=lambda each: len(each.begun))
        replaced.append(next(iter(loser.begun)))
        self.discard(replaced[-1])
        return True
