"""Findings about a node's disk and snapshots.

An fsync that hangs on the event loop blocks the whole node. The leader then reports
`follower-silent`, and `server.life.upkeep` logs `disk-hangs` from a separate thread.
"""

from collections.abc import Iterator

from quorate.node.findings.cluster import with_transfer_advice
from quorate.node.findings.definition import FindingFamily, Occurrence, format_duration
from quorate.node.findings.load import START_PERCENT
from quorate.protocol.status import NodeStatus
from quorate.raft.settings import SLOWEST_DISK_BYTES_PER_US
from quorate.wire.resp_limits import MIB

DISK = FindingFamily()

HANG_S = 5
_CONFIRM_S = 1
"""Gives a process that was suspended time to notice that the disk has finished."""
_SNAPSHOT_HANG_MS = 10_000
"""This is generous: one snapshot operation may write the largest value, or remove a large file."""
_LEAST_SLOW_WRITES = 3
_LEAST_SLOW_MS = 3000
"""Fewer or shorter slow writes happen on any disk that is shared."""
_MUCH_SLOW_MS = 15_000
"""A disk that stalls for this long in a minute is slow, however quick it is in between."""
_RESERVE_BYTES = 256 * MIB
_FASTER_DISK = "move the data directory to a faster disk, or move other applications off this disk"


@DISK.finding(
    "disk-hangs",
    "critical",
    cause="a write to the node's log has been stuck for 5 s",
    action="check the disk and the kernel's log; if the disk is lost, replace the node",
    delay_s=_CONFIRM_S,
    prevents_serving=True,
    prevents_restart=True,
    prevents_failover=True,
)
def _disk_hangs(status: NodeStatus) -> Iterator[Occurrence]:
    disk = status.disk
    transfer_ms = disk.log_wait_bytes // SLOWEST_DISK_BYTES_PER_US // 1000
    if disk.log_wait_ms - transfer_ms >= (HANG_S - _CONFIRM_S) * 1000:
        yield Occurrence(f"its disk has not synced the log for {format_duration(disk.log_wait_ms)}")


@DISK.finding(
    "slow-disk",
    "warning",
    cause="most of the recent writes to the node's log took over 100 ms, or such slow writes "
    "added up to a quarter of the last minute",
    action=f"{_FASTER_DISK}; if the node leads, first run `quorate member transfer`",
    delay_s=5,
)
def _slow_disk(status: NodeStatus) -> Iterator[Occurrence]:
    disk = status.disk
    is_usual = 2 * disk.slow_writes > disk.recent_writes and disk.slow_ms >= _LEAST_SLOW_MS
    if disk.slow_writes >= _LEAST_SLOW_WRITES and (is_usual or disk.slow_ms >= _MUCH_SLOW_MS):
        is_starved = status.starved_percent >= START_PERCENT
        doubt = ", perhaps only because the node waits for a CPU" if is_starved else ""
        yield Occurrence(
            f"its disk took {disk.slow_ms // disk.slow_writes} ms on average for "
            f"{disk.slow_writes} of the last {disk.recent_writes} fsyncs of the log{doubt}",
            action=with_transfer_advice(status, _FASTER_DISK),
        )


@DISK.finding(
    "disk-filling",
    "warning",
    cause="free disk space is below 256 MiB plus twice the combined size of the snapshot and log",
    action="free or add space, but do not delete files from the data directory; a node that "
    "cannot write its log stops",
)
def _disk_filling(status: NodeStatus) -> Iterator[Occurrence]:
    # A new snapshot is written beside the old one, while the log grows.
    needed = 2 * (status.snapshot_bytes + status.raft_state_bytes) + _RESERVE_BYTES
    free = status.disk.free_bytes
    if free is not None and free < needed:
        yield Occurrence(f"its disk has {free // MIB} MiB free, and should have {needed // MIB}")


@DISK.finding(
    "snapshot-hangs",
    "critical",
    cause="a disk operation for a snapshot has been stuck for 10 s, and the log keeps growing",
    action="check the disk and the kernel's log; if the disk is lost, replace the node",
    delay_s=_CONFIRM_S,
    prevents_restart=True,
    prevents_failover=True,
)
def _snapshot_hangs(status: NodeStatus) -> Iterator[Occurrence]:
    if (wait_ms := status.disk.snapshot_wait_ms) >= _SNAPSHOT_HANG_MS:
        yield Occurrence(f"a snapshot has waited for its disk for {format_duration(wait_ms)}")


@DISK.finding(
    "snapshot-failed",
    "critical",
    cause="the last snapshot has failed, usually for lack of disk space, and the log keeps growing",
    action="free or add disk space; the node retries automatically",
    prevents_failover=True,
)
def _snapshot_failed(status: NodeStatus) -> Iterator[Occurrence]:
    if status.snapshot_refusal:
        yield Occurrence(
            f"no snapshot can be taken, and the log grows: {status.snapshot_refusal}",
            action="remove that value with a command; the node retries automatically",
        )
    elif status.snapshot_has_failed:
        yield Occurrence("no snapshot can be taken, because its disk has no space for one")


@DISK.finding(
    "snapshot-lost",
    "critical",
    cause="the node waits for a snapshot from the leader, because it cannot read its own",
    action="check the node's disk; the node serves again once a leader has sent it a snapshot",
    prevents_serving=True,
    prevents_failover=True,
)
def _snapshot_lost(status: NodeStatus) -> Iterator[Occurrence]:
    if status.snapshot_is_lost:
        yield Occurrence("its snapshot is lost, so it cannot lead or serve")
