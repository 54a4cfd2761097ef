"""Spreads reads that take long over turns, so that heartbeats and other commands go on."""

from typing import Final

from quorate.kv.machine import KeyValueMachine
from quorate.kv.query import Query
from quorate.kv.replies import Reply
from quorate.node.requests import Read
from quorate.replica.replica import Replica

STEPS_PER_TURN: Final = 30_000
"""After this much work on collections (`Call.spend`), or one slow read, further such reads wait."""


class ReadPace:
    """Counts the reads of one turn.

    Attributes:
        used_up_by: the id of the connection that has used up this turn; 0 if none has.
    """

    def __init__(self, replica: Replica[Query, Reply]) -> None:
        self.used_up_by = 0
        self._replica = replica
        self._steps = 0

    def begin_turn(self) -> None:
        self._steps = self.used_up_by = 0

    def count(self, read: Read, connection_id: int) -> None:
        """Counts a read that may take long, right after it was answered."""
        machine = self._replica.state.machine
        assert isinstance(machine, KeyValueMachine)
        self._steps += STEPS_PER_TURN if read.query.command.is_slow else machine.last_steps
        if self._steps >= STEPS_PER_TURN:
            self.used_up_by = connection_id
