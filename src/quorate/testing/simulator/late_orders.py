"""Holds some of the operator's orders back, and checks that they do no harm when they arrive."""

import random
from collections import Counter
from functools import partial

import msgspec

from quorate.kv.replies import ErrorReply
from quorate.node.status import NodeStatus
from quorate.testing.simulator.clients import Dial
from quorate.testing.simulator.errors import InvariantError
from quorate.testing.simulator.late_requests import Command, deliver_late
from quorate.testing.simulator.scheduler import Scheduler
from quorate.wire.resp_client import ReceivedReply

_SHARES = (0.0, 0.1, 0.3)
"""Of the orders that are held back; each run has one of these."""


def state_of(status: NodeStatus) -> tuple[int, int]:
    """Returns what grows whenever the leader or the members change."""
    return status.term, status.configuration_index


class LateOrders:
    """The orders that are held back. `counts` gets how many were executed or refused."""

    def __init__(
        self, *, dial: Dial, scheduler: Scheduler, rng: random.Random, counts: Counter[str]
    ) -> None:
        self._dial = dial
        self._scheduler = scheduler
        self._rng = rng
        self._counts = counts
        self._share = rng.choice(_SHARES)
        self._given_in: list[tuple[int, int]] = []

    def may_act(self, state: tuple[int, int]) -> bool:
        """Whether an order is under way that was given in this state of the cluster."""
        return state in self._given_in

    @property
    def is_idle(self) -> bool:
        return not self._given_in

    def hold_back(self, order: Command, leader: NodeStatus, address: str) -> bool:
        """Draws whether an order arrives late; returns True if it is sent from here."""
        if self._rng.random() >= self._share:
            return False
        self._given_in.append(state_of(leader))
        deliver_late(
            [("QUORATE.STATUS",), order],
            address,
            partial(self._judge, order, state_of(leader)),
            dial=self._dial,
            scheduler=self._scheduler,
            rng=self._rng,
        )
        return True

    def _judge(
        self, order: Command, given_in: tuple[int, int], replies: list[ReceivedReply]
    ) -> None:
        self._given_in.remove(given_in)
        match replies:
            case [_, ErrorReply(code=code)]:
                self._counts[f"late order refused: {code}"] += 1
            case [bytes(text), _]:
                arrived_in = state_of(msgspec.json.decode(text, type=NodeStatus))
                if arrived_in != given_in:
                    raise InvariantError(
                        f"the late order {' '.join(map(str, order))} was executed: it was given "
                        f"at (term, index of the members) {given_in}, and arrived at {arrived_in}"
                    )
                self._counts["late order still valid"] += 1
            case _:
                pass
