"""The state of one blocking call, such as `BLPOP`. `features.blocking` manages these waiters."""

from collections.abc import Callable
from typing import Final

from quorate.kv.definitions.definition import Command
from quorate.kv.definitions.demand import Demand, Probe
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.protocol.replies import Reply
from quorate.wire.resp_reply import encode_null_array, encode_reply

Source = tuple[int, Probe]
"""What a waiter waits on: a database number, and one of `Demand.sources`."""

_SOURCE_BYTES: Final = 600
"""The memory of a queue with one waiter."""


class Waiter:
    """A blocking call that has not been answered yet."""

    __slots__ = (
        "arguments",
        "attempted_at",
        "command",
        "connection",
        "database",
        "deadline",
        "demand",
        "is_closing",
        "is_due",
        "is_ending",
        "is_examined",
        "is_muted",
        "is_new",
        "is_speculating",
        "last_reply",
        "on_finish",
        "queued_for",
        "rank",
        "size",
        "slot",
        "sources",
        "ticket",
        "wants_ticket",
        "was_empty",
    )

    def __init__(
        self,
        connection: Connection,
        command: Command,
        arguments: list[bytes],
        demand: Demand,
        *,
        size: int,
        since: int,
        deadline: int | None,
        wants_ticket: bool = False,
    ) -> None:
        self.connection = connection
        self.command = command
        self.database = connection.state.database or 0
        self.set_call(arguments, demand)
        self.size = size + _SOURCE_BYTES * len(self.sources)
        """The waiter's memory, including its queues."""
        self.rank = (since, 0)
        """The sort key in every queue: when the wait began, then the order of arrival."""
        self.deadline = deadline
        """When the call times out; None if it never does."""
        self.wants_ticket = wants_ticket
        """Whether the client makes the attempts itself (`QUORATE.AWAIT`)."""
        self.is_muted = connection.state.muted_requests != 0
        self.slot: ReplySlot | None = None
        """The slot of the read in flight; None if there is none, or the read found nothing."""
        self.queued_for: list[Source] | None = None
        """The sources in whose queues it is."""
        self.is_new = False
        """Whether the waiter has had neither a read index nor an attempt yet."""
        self.is_examined = False
        """Whether the leader has found no error, so that only a timeout needs a read index."""
        self.is_due = False
        """Whether the command must be executed even if its sources are empty."""
        self.was_empty = False
        """Whether all sources were empty at some instant since the call arrived.

        Only then is nil a correct reply.
        """
        self.ticket = 0
        """The ticket of the attempt in flight (`blocking.claims`); 0 if there is none."""
        self.attempted_at = 0
        self.is_speculating = False
        """Whether that attempt follows a push, after the call had found nothing."""
        self.is_ending = False
        """Whether the call ends with `last_reply` unless the attempt in flight finds something."""
        self.last_reply = encode_null_array(connection.state.protocol)
        """The encoded reply if nothing is found; empty to close the connection without one."""
        self.is_closing = False
        """Whether the connection ends with this call."""
        self.on_finish: Callable[[], None] | None = None
        """Called after the reply."""

    def set_call(self, arguments: list[bytes], demand: Demand) -> None:
        """Sets what the waiter executes, while it is in no queue."""
        self.arguments = arguments
        self.demand = demand
        sources: list[Source] = [(self.database, probe) for probe in demand.sources]
        self.sources = sources if len(sources) == 1 else list(dict.fromkeys(sources))

    @property
    def needs_read_index(self) -> bool:
        """Whether the waiter is new and its call is not ending."""
        return self.is_new and not self.is_ending

    def drop_read(self) -> None:
        """Discards the result of the read in flight, so that the client keeps waiting."""
        assert self.slot is not None
        self.slot.is_muted, self.slot = True, None

    def end_with(self, reply: Reply) -> None:
        """Sets `last_reply`, unless the call is ending already."""
        if not self.is_ending:
            self.is_ending = True
            self.last_reply = encode_reply(reply, self.connection.state.protocol)


def deadline_after(timeout_ms: int, now: int) -> int | None:
    """Returns when a timeout ends; None for 0, which means no limit."""
    return now + 1000 * timeout_ms if timeout_ms else None
