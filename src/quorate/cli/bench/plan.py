"""The loads that the options of `quorate bench` ask for, and the limits that protect a cluster."""

from typing import NamedTuple

import click
import msgspec

from quorate.cli.common.formatting import format_bytes

DEFAULT_CONNECTIONS = 50
DEFAULT_KEYS = 10_000
MAX_DATA_BYTES = 256 * 2**20
"""The most memory that the keys may take on each node without `--allow-large`."""
MAX_IN_FLIGHT_BYTES = 64 * 2**20
"""The limit on the values of all unanswered commands. A node accepts no more at a time."""

_DEFAULT_DATA_BYTES = 16 * 2**20
_KEY_BYTES = 400
"""The memory of one key with its name and its time to live, without its value."""
_DEFAULT_SHAPES = ((1, 1), (DEFAULT_CONNECTIONS, 1), (DEFAULT_CONNECTIONS, 16))
_COMMANDS = {"writes": ("SET",), "reads": ("GET",), None: ("SET", "GET")}


class LoadShape(msgspec.Struct, frozen=True):
    """One load.

    Attributes:
        command: `SET` or `GET`.
        rate: commands a second; None for as many as possible.
    """

    command: str
    connections: int
    pipeline: int
    rate: int | None

    def __str__(self) -> str:
        parts = [self.command, f"{self.connections:,} connection{'s' * (self.connections > 1)}"]
        if self.pipeline > 1:
            parts.append(f"pipelines of {self.pipeline}")
        if self.rate is not None:
            parts.append(f"{self.rate:,} a second")
        return ", ".join(parts)


class Plan(NamedTuple):
    """The loads and keys of one run; `seconds` is the duration of each load."""

    loads: list[LoadShape]
    seconds: float
    keys: int
    value_bytes: int
    spread: bool
    timeout_s: float

    @property
    def data_bytes(self) -> int:
        """The memory that the keys take on each node."""
        return self.keys * (_KEY_BYTES + self.value_bytes)

    @property
    def time_to_live_s(self) -> int:
        """Ten minutes more than the run takes, if it creates 1,000 keys or 1 MB a second."""
        filling_s = self.keys / 1000 + self.keys * self.value_bytes / 1e6
        return round(600 + filling_s + len(self.loads) * (self.seconds + self.timeout_s))


def make_plan(
    *,
    seconds: float,
    only: str | None,
    connections: int | None,
    pipeline: int | None,
    rate: int | None,
    value_bytes: int,
    keys: int | None,
    allow_large: bool,
    spread: bool,
    timeout_s: float,
) -> Plan:
    """Raises `click.UsageError` if the options contradict each other or exceed a limit."""
    if rate is not None and pipeline is not None:
        raise click.UsageError(
            "--rate sends commands when they are due, without waiting for replies: leave out "
            "--pipeline"
        )
    shapes = [(connections or DEFAULT_CONNECTIONS, pipeline or 1)]
    if not (connections or pipeline or rate):
        shapes = [(c, p) for c, p in _DEFAULT_SHAPES if c * p * value_bytes <= MAX_IN_FLIGHT_BYTES]
    in_flight = shapes[0][0] * shapes[0][1] * value_bytes
    if rate is None and in_flight > MAX_IN_FLIGHT_BYTES:
        raise click.UsageError(
            f"this load has {format_bytes(in_flight)} of values on the way at once, and a node "
            f"accepts {format_bytes(MAX_IN_FLIGHT_BYTES)}: lower --connections, --pipeline or "
            "--value-bytes"
        )
    loads = [LoadShape(command, *shape, rate) for command in _COMMANDS[only] for shape in shapes]
    keys = keys or max(1, min(DEFAULT_KEYS, _DEFAULT_DATA_BYTES // (_KEY_BYTES + value_bytes)))
    plan = Plan(loads, seconds, keys, value_bytes, spread, timeout_s)
    if plan.data_bytes > MAX_DATA_BYTES and not allow_large:
        raise click.UsageError(
            f"these keys take {format_bytes(plan.data_bytes)} of memory on each node: lower --keys "
            "or --value-bytes, or add --allow-large if the nodes have that much to spare"
        )
    return plan
