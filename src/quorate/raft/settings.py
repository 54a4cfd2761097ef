"""The settings of Raft: timeouts, options of the algorithm, and limits."""

import msgspec

from quorate.protocol.number_fields import convert_numbers

SLOWEST_DISK_BYTES_PER_US = 4
"""The slowest disk allowed for: a large entry's timeout grows by its size divided by this.

Resending the entry too early would only slow it down.
"""

LEAST_HANDLING_BYTES_PER_US = 64
"""A large entry extends the election timeout by its size divided by this rate."""


SPARE_DELAY_US = 10_000
"""The `spare_delay_us` of a server: longer than a commit takes under load, on a local network."""


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """How one server runs Raft. All servers of a cluster should have the same settings.

    Attributes:
        election_timeout_us: a server without a leader starts an election after 1 to 2 times this,
            drawn at random. A leader without a majority steps down after it.
        heartbeat_interval_us: the longest silence of a leader towards a follower.
        append_timeout_us: when an unanswered AppendEntries counts as lost, and at first a chunk of
            a snapshot too. One of more than 8 MiB gets 1 s more for each 4 MB.
        forward_timeout_us: when an unanswered forwarded proposal counts as lost. One of more than 8
            MiB gets 1 s more for each 4 MB. While the leader is slow, the timeout doubles, up to 16
            times this value.
        spare_delay_us: followers that a majority does not need get new entries up to this much
            later, several together. `quorate serve` uses 10 ms.
        max_appends_in_flight: unanswered AppendEntries with entries, per follower. None follows one
            of more than 8 MiB until that is answered.
        max_append_bytes: size of the entries in one AppendEntries, with their headers. One entry
            always fits.
        max_write_bytes: size of the entries in one write to the log, with their headers. One entry
            always fits. A disk that has stalled gets the rest in portions.
        max_committed_bytes: size of the committed entries handed out at once, with their headers,
            so that messages do not wait while a long log is applied. One entry always fits.
        max_unapplied_bytes: size of the committed entries that a follower has yet to apply. Beyond
            it, the follower takes no new entries.
        max_held_messages: messages that wait for a write to the disk. Beyond it, the oldest is
            dropped like a lost message.
        max_chunk_bytes: size of the snapshot chunk in one InstallSnapshot. One is in flight to each
            follower.
        trailing_bytes: size of the entries, with their headers, that stay in the log although a
            snapshot covers them, so that a follower that is a little behind needs no snapshot. A
            node uses a quarter of `max_raft_state`.
        max_held_bytes: size of the covered entries that stay because of `Raft.hold_log`. If the
            holder needs more, none stay for it. A node uses `--archive-hold`.
        pre_vote: ask before raising the term (dissertation §9.6).
        check_quorum: a leader without a majority steps down, and votes are refused while a leader
            is heard (dissertation §6.2, §4.2.3).
        no_op: a new leader begins its term with an empty entry (Raft §8). Without it, reads must go
            through the log until the term has a committed entry.
        forwarding: a server that does not lead forwards proposals and reads to the leader. Without
            it, clients have to go to the leader.
    """

    election_timeout_us: int = 500_000
    heartbeat_interval_us: int = 100_000
    append_timeout_us: int = 250_000
    forward_timeout_us: int = 1_000_000
    spare_delay_us: int = 0
    max_appends_in_flight: int = 8
    max_append_bytes: int = 1024 * 1024
    max_write_bytes: int = 8 * 1024 * 1024
    max_committed_bytes: int = 256 * 1024
    max_unapplied_bytes: int = 256 * 1024 * 1024
    max_held_messages: int = 1024
    max_chunk_bytes: int = 512 * 1024
    trailing_bytes: int = 0
    max_held_bytes: int = 0
    pre_vote: bool = True
    check_quorum: bool = True
    no_op: bool = True
    forwarding: bool = True

    @property
    def large_entry_bytes(self) -> int:
        """The size above which an entry must be acknowledged before further entries are sent."""
        return self.max_appends_in_flight * self.max_append_bytes

    def __post_init__(self) -> None:
        convert_numbers(self)
        if not 0 < self.heartbeat_interval_us < self.election_timeout_us:
            raise ValueError(
                "heartbeat_interval_us must be positive and below election_timeout_us; "
                f"got {self.heartbeat_interval_us} and {self.election_timeout_us}"
            )
        if self.append_timeout_us <= 0 or self.forward_timeout_us <= 0:
            raise ValueError(
                "append_timeout_us and forward_timeout_us must be positive; "
                f"got {self.append_timeout_us} and {self.forward_timeout_us}"
            )
        for name in (
            "max_appends_in_flight",
            "max_append_bytes",
            "max_write_bytes",
            "max_committed_bytes",
            "max_unapplied_bytes",
            "max_held_messages",
            "max_chunk_bytes",
        ):
            if getattr(self, name) < 1:
                raise ValueError(f"{name} must be at least 1; got {getattr(self, name)}")
        for name in ("trailing_bytes", "max_held_bytes", "spare_delay_us"):
            if getattr(self, name) < 0:
                raise ValueError(f"{name} must not be negative; got {getattr(self, name)}")
