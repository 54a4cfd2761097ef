"""Holds some of the operator's orders back, and checks that they do no harm when they arrive.

An order that is held back rarely meets a leader that could execute it. So copies of the last orders
also arrive at the end of each run, at the server that leads then.
"""

import random
from collections import Counter, deque
from functools import partial
from typing import NamedTuple

import msgspec

from quorate.protocol.replies import ErrorReply
from quorate.protocol.status import NodeStatus
from quorate.testing.simulator.errors import InvariantError
from quorate.testing.simulator.machines.scheduler import Scheduler
from quorate.testing.simulator.machines.stream import Dial
from quorate.testing.simulator.workloads.late_requests import Command, deliver_late, draw_delay_us
from quorate.wire.resp_client import ReceivedReply

_SHARES = (0.0, 0.1, 0.3)
"""The share of orders that are held back; each run draws one of these."""
_MAX_COPIES = 32


class _Order(NamedTuple):
    command: Command
    given_in: tuple[int, int]


def state_of(status: NodeStatus) -> tuple[int, int]:
    """Returns a value that grows whenever the leader or the members change."""
    return status.term, status.configuration_index


class LateOrders:
    """The orders that are held back. `counts` records how many were executed or refused."""

    def __init__(
        self, *, dial: Dial, scheduler: Scheduler, rng: random.Random, counts: Counter[str]
    ) -> None:
        self._dial = dial
        self._scheduler = scheduler
        self._rng = rng
        self._counts = counts
        self._share = rng.choice(_SHARES)
        self._under_way: list[_Order] = []
        self._copies: deque[_Order] = deque(maxlen=_MAX_COPIES)

    def may_act(self, state: tuple[int, int]) -> bool:
        """Whether an order is under way that was given in this state of the cluster."""
        return any(order.given_in == state for order in self._under_way)

    @property
    def is_idle(self) -> bool:
        return not self._under_way

    def hold_back(self, order: Command, leader: NodeStatus, address: str) -> bool:
        """Draws whether an order arrives late; returns True if it is sent from here."""
        given = _Order(order, state_of(leader))
        self._copies.append(given)
        if self._rng.random() >= self._share:
            return False
        self._deliver([given], address, draw_delay_us(self._rng))
        return True

    def deliver_copies(self, leader: NodeStatus) -> None:
        """Delivers the copies that are out of date to the leader with this status."""
        outdated = [copy for copy in self._copies if copy.given_in != state_of(leader)]
        self._copies.clear()
        if outdated:
            self._deliver(outdated, leader.client_address, delay_us=1)

    def _deliver(self, orders: list[_Order], address: str, delay_us: int) -> None:
        self._under_way += orders
        deliver_late(
            [("QUORATE.STATUS",), *(order.command for order in orders)],
            address,
            partial(self._judge, orders),
            dial=self._dial,
            scheduler=self._scheduler,
            delay_us=delay_us,
        )

    def _judge(self, orders: list[_Order], replies: list[ReceivedReply]) -> None:
        for order in orders:
            self._under_way.remove(order)
        for order, reply in zip(orders, replies[1:], strict=False):
            if isinstance(reply, ErrorReply):
                self._counts[f"late order refused: {reply.code}"] += 1
            elif isinstance(replies[0], bytes):
                arrived_in = state_of(msgspec.json.decode(replies[0], type=NodeStatus))
                if arrived_in != order.given_in:
                    raise InvariantError(
                        f"the late order {' '.join(map(str, order.command))} was executed: it was "
                        f"given at (term, index of the members) {order.given_in}, and arrived at "
                        f"{arrived_in}"
                    )
                self._counts["late order still valid"] += 1
