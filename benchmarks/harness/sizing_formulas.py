"""The formulas behind `docs/operate/deploy/sizing.md`, with rounded constants, in bytes.

That page gives some of them, with simpler bounds for log and disk space.
"""

from typing import NamedTuple

from quorate.node.memory_plan import MemoryPlan
from quorate.node.settings import NodeSettings
from quorate.protocol.levels import Since

MIB = 2**20
BLOCK_BYTES = 4096
SNAPSHOT_BYTES_PER_S = 10e6
MAX_BATCHES_PER_S = 2000


class Case(NamedTuple):
    """Data and load.

    Attributes:
        size: of a key's name and its value together.
        writes: a second.
        expiring: how many of the keys have a time to live.
        members: of all collections.
        member_size: of a member, with its value or score.
        member_memory: as `docs/reference/performance.md` gives it for the type of the collections.
        max_raft_state: the option's value, if it is set.
        measured_batches: a second, if they are known.
    """

    keys: int
    size: int
    writes: float
    connections: int
    expiring: int = 0
    members: int = 0
    member_size: int = 0
    member_memory: int = 0
    max_raft_state: int | None = None
    nodes: int = 3
    measured_batches: float | None = None

    @property
    def data(self) -> float:
        of_keys = self.keys * (1.2 * self.size + 130) + self.expiring * 70
        return of_keys + self.members * self.member_memory

    @property
    def snapshot(self) -> float:
        of_keys = self.keys * (self.size + 8) + self.expiring * 8
        return of_keys + self.members * (self.member_size + 4)

    @property
    def batches(self) -> float:
        return self.measured_batches or min(self.writes, MAX_BATCHES_PER_S)

    @property
    def log_rate(self) -> float:
        return self.writes * (self.size + 30) + self.batches * 65

    @property
    def planned_memory(self) -> float:
        """The memory of a node whose default `maxmemory` holds the data."""
        data = self.data
        return 48 * MIB + min(5 * data, 1024 * MIB + 2.5 * data, 3.2 * 1024 * MIB + 1.87 * data)

    @property
    def log_memory_factor(self) -> float:
        return 1 + self.batches * 140 / self.log_rate

    @property
    def threshold(self) -> float:
        if self.max_raft_state is not None:
            return self.max_raft_state
        fitting = (64 * MIB + self.planned_memory / 16) / self.log_memory_factor
        steps = self.writes * 25 + self.batches * 40
        replayable = self.log_rate * max(30e6, self.snapshot / 32) / steps
        return max(64 * MIB, min(self.snapshot, fitting, replayable))

    @property
    def log(self) -> float:
        return self.threshold + self.log_rate * self.snapshot / SNAPSHOT_BYTES_PER_S

    @property
    def memory(self) -> float:
        return 70 * MIB + self.data + 2.5 * self.log + self.connections * 33_000

    @property
    def memory_to_give(self) -> float:
        return max(self.memory, self.planned_memory)

    @property
    def disk_space(self) -> float:
        longest = self.threshold + 7 * max(self.max_raft_state or 0, 64 * MIB)
        return 3 * self.snapshot + max(self.log, longest) + 48 * MIB

    @property
    def snapshot_period(self) -> float:
        return 0.7 * self.threshold / self.log_rate

    @property
    def file_rate(self) -> float:
        return 2 * self.log_rate + self.snapshot / self.snapshot_period

    @property
    def disk_rate(self) -> float:
        return self.file_rate + self.batches * BLOCK_BYTES

    @property
    def leader_sends(self) -> float:
        return (self.nodes - 1) * (1.05 * self.log_rate + self.batches * 100)


TYPICAL = (
    Case(10_000, 200, 100, 50),
    Case(1_000_000, 100, 1_000, 200),
    Case(1_000_000, 1_000, 2_000, 500, expiring=1_000_000),
    Case(10_000_000, 100, 10_000, 1_000),
    Case(100_000, 16_000, 100, 100),
)


def memory_rows() -> list[str]:
    """Returns the rows of the manual's table of the limits that follow from a node's memory."""
    rows = []
    for mib in (160, 256, 512, 1024, 2048, 4096, 8192, 16_384, 32_768):
        plan = MemoryPlan(mib * MIB)
        settings = plan.fit(NodeSettings())
        limits = settings.limits.at_level(Since.FITTED_MEMORY)
        sizes = (
            plan.max_memory,
            min(plan.log_bytes, settings.snapshots.max_raft_state),
            limits.max_large_value_bytes,
            limits.large_request.max_request_bytes,
            limits.max_reply_bytes,
            limits.node_output_bytes,
        )
        cells = [
            mib,
            *(size // MIB for size in sizes),
            limits.max_connections,
        ]
        rows.append(f"| {' | '.join(f'{cell:,}' for cell in cells)} |")
    return rows


def typical_rows() -> list[str]:
    """Returns the rows of the manual's table of typical sizes."""
    rows = []
    for case in TYPICAL:
        cells = [
            f"{case.keys:,}{', expiring' * bool(case.expiring)}",
            *(f"{number:,}" for number in (case.size, case.writes, case.connections)),
            *(f"{size / 1e9:.1f} GB" for size in (case.memory_to_give, case.disk_space)),
            f"{case.disk_rate / 1e6:.1f} MB/s",
            f"{8 * case.leader_sends / 1e6:.1f} Mbit/s",
        ]
        rows.append(f"| {' | '.join(cells)} |")
    return rows
