"""Asks the node's own state what waiters could get. The state must not be busy.

On a follower the answers may be old. They only decide when to make an attempt, except after a read
index: from then on, the state is one that the cluster had during the call.
"""

from quorate.kv.commands.keys import INTERNAL
from quorate.kv.reads import Query
from quorate.node.connections.waiter import Source, Waiter
from quorate.protocol.replies import Reply
from quorate.replica.replica import Replica


class Probes:
    """Runs the probes of a `Demand`."""

    def __init__(self, replica: Replica[Query, Reply]) -> None:
        self._replica = replica

    def supply(self, source: Source) -> int | None:
        """Returns how many elements wait; None if the probe fails, as on a key of another type."""
        answer = self._ask(source)
        return answer if isinstance(answer, int) else None

    def is_empty(self, waiter: Waiter) -> bool:
        """Whether no source of a waiter has an element."""
        return not any(map(self.supply, waiter.sources))

    def examine(self, waiter: Waiter, known: dict[Source, int | None]) -> None:
        """Notes what the state holds for a waiter, after its read index.

        `known` has the supplies that other waiters have found in this state, and gets the new ones.
        """
        if waiter.demand.open_arguments:
            self._fix_arguments(waiter)
        for source in waiter.sources:
            if source not in known:
                known[source] = self.supply(source)
        supplies = [known[source] for source in waiter.sources]
        waiter.was_empty = not any(supplies)
        waiter.is_due |= (
            None in supplies  # the command has the exact error
            or (not waiter.was_empty and not waiter.demand.count)
            or any(self.supply((waiter.database, each)) for each in waiter.demand.conditions)
        )

    def _fix_arguments(self, waiter: Waiter) -> None:
        arguments, waits_for = waiter.arguments.copy(), waiter.command.waits_for
        for position, probe in waiter.demand.open_arguments:
            value = self._ask((waiter.database, probe))
            assert isinstance(value, bytes)
            arguments[position] = value
        demand = None if waits_for is None else waits_for(arguments)
        assert demand is not None
        waiter.set_call(arguments, demand)
        if waiter.wants_ticket:  # the client needs these values for its later slices
            waiter.end_with(arguments)

    def _ask(self, source: Source) -> Reply:
        database, probe = source
        return self._replica.query(Query(INTERNAL.commands[probe[0]], [*probe], database))
