"""The settings of Raft: timeouts, options of the algorithm, and limits."""

import msgspec

from quorate.protocol.number_fields import convert_numbers

SLOWEST_DISK_BYTES_PER_US = 4
"""The slowest disk speed assumed. A large entry's timeout grows by its size divided by this.

Resending the entry too early would only slow it down.
"""

LEAST_HANDLING_BYTES_PER_US = 64
"""A large entry extends the election timeout by its size divided by this rate."""


SPARE_DELAY_US = 10_000
"""The `spare_delay_us` of a server: longer than a commit takes under load, on a local network."""


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """How one server runs Raft. All servers of a cluster should have the same settings.

    Attributes:
        election_timeout_us: a leader steps down after this long without a majority. A follower
            whose leader is silent for this long starts an election within a heartbeat interval.
            Further attempts, and all without `pre_vote`, wait 1 to 2 times this value.
        heartbeat_interval_us: the longest time that a leader goes without sending to a follower.
        append_timeout_us: the time after which an unanswered AppendEntries counts as lost, and the
            initial timeout for a snapshot chunk. A request above 8 MiB gets 1 s more for each 4 MB.
        forward_timeout_us: the time after which an unanswered forwarded proposal counts as lost. A
            proposal above 8 MiB gets 1 s more for each 4 MB. While the leader is slow, the timeout
            doubles, up to 16 times this value.
        spare_delay_us: followers that are not needed for a majority get new entries in batches, up
            to this much later. `quorate serve` uses 10 ms.
        max_appends_in_flight: the maximum number of unanswered AppendEntries with entries, per
            follower. After a request above 8 MiB, no more are sent until it is answered.
        max_append_bytes: the maximum size of the entries in one AppendEntries, including their
            headers. A single entry always fits.
        max_write_bytes: the maximum size of the entries in one log write, including their headers.
            A single entry always fits. After a disk stall, the backlog is written in portions.
        max_committed_bytes: the maximum size of the committed entries returned at once, including
            their headers, so that messages do not wait while a long log is applied. A single entry
            always fits.
        max_unapplied_bytes: the maximum size of the committed entries that a follower has yet to
            apply. Above this limit, the follower accepts no new entries.
        max_replayed_bytes: how much of the log found at startup does not count towards
            `max_unapplied_bytes`, so that a follower accepts entries while it replays a long log.
        max_held_messages: the maximum number of messages that wait for a disk write. Above this
            limit, the oldest is dropped like a lost message.
        max_chunk_bytes: the maximum size of the snapshot chunk in one InstallSnapshot. One chunk at
            a time is in flight to each follower.
        trailing_bytes: the size of the entries, including their headers, that stay in the log
            although a snapshot covers them, so that a follower that is slightly behind needs no
            snapshot. A node uses a quarter of `max_raft_state`.
        max_held_bytes: the maximum size of the entries that `Raft.hold_log` keeps although a
            snapshot covers them. If the caller needs more, none are kept for it. A node uses
            `--archive-hold`.
        pre_vote: a server checks that it could win before it raises its term (dissertation §9.6).
        check_quorum: a leader without a majority steps down, and a server rejects vote requests
            while it hears from a leader (dissertation §6.2, §4.2.3).
        no_op: a new leader starts its term with an empty entry (Raft §8). If this is off, reads
            must go through the log until the term has a committed entry.
        forwarding: a server that does not lead forwards proposals and reads to the leader. If this
            is off, clients have to connect to the leader.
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
    max_replayed_bytes: int = 0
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
        for name in ("trailing_bytes", "max_held_bytes", "max_replayed_bytes", "spare_delay_us"):
            if getattr(self, name) < 0:
                raise ValueError(f"{name} must not be negative; got {getattr(self, name)}")
