"""How much virtual time calls and writes take.

In virtual time nothing takes time by itself: the course's reliable network has no delay, and its
clients send the next request as soon as they have a reply. Without these charges the clock would
stand still.
"""

import msgspec


class Costs(msgspec.Struct, frozen=True, kw_only=True):
    """Charges in microseconds."""

    hop_us: int
    """The average time for a request or a reply to cross the network. Each takes between half and
    one and a half times this, so that messages sometimes overtake each other."""
    request_us: int
    """For a server to handle one request. It handles them one by one."""
    command_us: int
    """For a key/value server to read one command, from a client or forwarded to it. Commands that
    arrive meanwhile join the same turn, so this limits the throughput of many clients."""
    turn_us: int
    """Between the first message that a key/value server receives and its turn; messages that arrive
    meanwhile join that turn."""
    write_us: int
    """For one write to become durable."""
    rewrite_us_per_kib: int
    """Added to each write of a key/value server, for each KiB of its Raft state. The servers behind
    the course's sample figures encode their whole state for each write, which makes tests without
    snapshots ten times as slow as tests with them. They write once for each command, reads
    included, so a leader that writes several commands at once pays this charge for each of them."""

    def write_us_at(self, raft_state_size: int, *, times: int) -> int:
        """The time of one write by a server that encodes its whole Raft state this many times."""
        return self.write_us + self.rewrite_us_per_kib * raft_state_size * max(1, times) // 1024


VIRTUAL = Costs(
    hop_us=40, request_us=20, command_us=215, turn_us=25, write_us=85, rewrite_us_per_kib=65
)
"""For virtual time. These values reproduce the course's sample figures approximately."""
NOTHING = Costs(hop_us=0, request_us=0, command_us=0, turn_us=0, write_us=0, rewrite_us_per_kib=0)
"""For real time, where the machine itself takes time."""
