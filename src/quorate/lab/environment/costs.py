"""Defines how much virtual time RPCs and disk writes take in the lab tests.

Without these costs, the virtual clock would stand still: computation takes no virtual time, the
course's reliable network has no delay, and its clients send the next request as soon as they
receive a reply.
"""

import msgspec


class Costs(msgspec.Struct, frozen=True, kw_only=True):
    """The simulated duration of each activity, in microseconds."""

    hop_us: int
    """The average time for a request or a reply to cross the network. Each takes between half and
    one and a half times this, so that messages sometimes overtake each other."""
    request_us: int
    """The time for a server to handle one request. A server handles one request at a time."""
    command_us: int
    """The time for a key/value server to read one command, sent by a client or forwarded.

    Commands that arrive meanwhile join the same turn, so this cost limits the throughput when there
    are many clients.
    """
    turn_us: int
    """The delay between the first message that a key/value server receives and its next turn.

    Messages that arrive meanwhile join that turn.
    """
    write_us: int
    """The time for one write to become durable."""
    rewrite_us_per_kib: int
    """The extra time for each write by a key/value server, per KiB of its Raft state.

    The servers that produced the course's sample figures encode their whole state on every write,
    which makes tests ten times slower without snapshots than with them. Those servers write once
    per command, including reads. So a leader that batches commands pays this cost for each command.
    """

    def write_us_at(self, raft_state_size: int, *, times: int) -> int:
        """Returns the duration of a write that encodes the whole Raft state `times` times."""
        return self.write_us + self.rewrite_us_per_kib * raft_state_size * max(1, times) // 1024


VIRTUAL = Costs(
    hop_us=40, request_us=20, command_us=215, turn_us=25, write_us=85, rewrite_us_per_kib=65
)
"""The costs in virtual time. They approximately reproduce the course's sample figures."""
NOTHING = Costs(hop_us=0, request_us=0, command_us=0, turn_us=0, write_us=0, rewrite_us_per_kib=0)
"""The costs in real time. They are zero because the work itself takes time."""
