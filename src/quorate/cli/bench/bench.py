"""The options of `quorate bench`, and its disk benchmark, which imitates a node's log writes.

The cluster benchmark is in `cluster.py`. `loads.py` builds its workloads from the options.
"""

import shutil
from functools import partial
from pathlib import Path
from typing import Any

import click
import msgspec

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.cli.bench.cluster import bench_cluster
from quorate.cli.bench.disk import SyncSpeed, blank_segment, measure_syncs
from quorate.cli.bench.loads import (
    DEFAULT_CONNECTIONS,
    DEFAULT_KEYS,
    LATENCY_HEADINGS,
    format_latencies,
    make_plan,
)
from quorate.cli.common.cluster_options import cluster_options, servers_to_change
from quorate.cli.common.parameters import Directory, Seconds, Size, WholeNumber, typed_option
from quorate.cli.common.terminal import format_bytes
from quorate.client.connection.access import Access
from quorate.raft.settings import Settings
from quorate.runtime.files.system_errors import explained
from quorate.server.disk.log_writer import SLOW_SYNC_S
from quorate.storage.errors import DiskFullError, StorageError
from quorate.storage.segments import DEFAULT_SEGMENT_SIZE

MIN_FREE_BYTES = 4 * DEFAULT_SEGMENT_SIZE
"""The free space required, so that a node on the same disk can still create log segments."""

_WRITE_BYTES = (256, 16 * 1024, 1024 * 1024)
"""The write sizes to measure: one small command, a batch of many, and the largest batch."""
_IMPLAUSIBLE_SYNC_MS = 0.02


@click.command()
@partial(cluster_options, unless="disk")
@click.option(
    "--disk",
    type=Directory(),
    help="Measure the disk that holds this directory, instead of a cluster.",
)
@click.option(
    "--seconds",
    type=Seconds(0.01, 86_400),
    default=3.0,
    show_default=True,
    help="How long each workload runs.",
)
@click.option(
    "--only", type=click.Choice(["writes", "reads"]), help="Measure only writes or only reads."
)
@click.option(
    "--connections",
    type=WholeNumber(1, 10_000),
    metavar="N",
    help=f"The number of connections. Defaults to {DEFAULT_CONNECTIONS} if you use --pipeline or "
    "--rate.",
)
@click.option(
    "--pipeline",
    type=WholeNumber(1, 1024),
    metavar="N",
    help="How many commands each connection sends before waiting for the replies. Defaults to 1. "
    "The values in flight on all connections may total at most 64 MiB.",
)
@click.option(
    "--rate",
    type=WholeNumber(1, 1_000_000),
    metavar="N",
    help="Send this many commands per second, instead of as many as possible.",
)
@click.option(
    "--value-bytes",
    type=Size(0, 64 * 2**20),
    metavar="SIZE",
    default=64,
    show_default=True,
    help="The size of each value.",
)
@click.option(
    "--keys",
    type=WholeNumber(1, 100_000_000),
    metavar="N",
    help=f"How many keys to use. Defaults to {DEFAULT_KEYS:,}, or fewer if they would not fit in "
    "16 MiB.",
)
@click.option(
    "--allow-large",
    is_flag=True,
    help="Allow the benchmark's keys to use more than 256 MiB of memory per node.",
)
@click.option("--spread", is_flag=True, help="Connect to all of --servers, not only the leader.")
@click.option(
    "--timeout",
    "timeout_s",
    type=Seconds(0.01, 3600),
    default=10.0,
    show_default=True,
    help="Seconds to wait for a node.",
)
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
def bench(
    *,
    servers: tuple[str, ...],
    access: Access,
    disk: Path | None,
    seconds: float,
    as_json: bool,
    **loads: Any,  # noqa: ANN401 - the arguments of `make_plan`
) -> None:
    """Measures the throughput and latency of a cluster or a disk.

    By default, the command runs several write and read workloads against the cluster. Use
    --connections, --pipeline and --rate to define your own. The benchmark creates its own keys and
    removes them afterwards. Without --rate it saturates the cluster, which slows down other
    clients.

    With --disk, it measures how fast a node could write its log to that directory.

    The exit status is 1 if any request failed.
    """
    if disk is not None:
        if option := typed_option(other_than={"disk", "seconds", "as_json"}):
            raise click.UsageError(f"{option} is for a cluster: leave it out, or remove --disk")
        _bench_disk(disk, seconds=seconds, as_json=as_json)
    else:
        plan = make_plan(seconds=seconds, **loads)
        bench_cluster(servers_to_change(servers, access), access, plan, as_json=as_json)


# ---------------------------------------------------------------------- --disk


class _DiskReport(msgspec.Struct, frozen=True):
    """The output of `--json`."""

    directory: str
    syncs: list[SyncSpeed]
    notes: list[str]


def _bench_disk(directory: Path, *, seconds: float, as_json: bool) -> None:
    """Measures each write size for `seconds`, and prints the result."""
    speeds = _measure(directory, seconds)
    notes = meaning_of(speeds[0], speeds[-1])
    if as_json:
        report = _DiskReport(str(directory), speeds, notes)
        click.echo(msgspec.json.format(msgspec.json.encode(report)))
        return
    click.echo(f"{'latency in ms':>66}")
    click.echo(f"{'write and sync':14}{'per second':>12}{'MB/s':>8}{LATENCY_HEADINGS}")
    for speed in speeds:
        click.echo(
            f"{format_bytes(speed.write_bytes):14}{speed.syncs_per_second:12,.0f}"
            f"{speed.bytes_per_second / 1e6:8.1f}{format_latencies(speed.latency_ms)}"
        )
    click.echo(f"\nFor a node with its data in {directory}:")
    for note in notes:
        click.echo(click.wrap_text(note, initial_indent="- ", subsequent_indent="  "))


def _measure(directory: Path, seconds: float) -> list[SyncSpeed]:
    try:
        if (free := shutil.disk_usage(directory).free) < MIN_FREE_BYTES:
            raise CommandFailure(
                f"{directory} has only {format_bytes(free)} free, and the measurement needs "
                f"{format_bytes(MIN_FREE_BYTES)}: free some space, or choose another directory"
            )
        with blank_segment(directory) as file:
            return [measure_syncs(file, write_bytes=n, seconds=seconds) for n in _WRITE_BYTES]
    except FileNotFoundError as error:
        raise CommandFailure(
            f"cannot make a file in {directory}: give an existing directory on the disk for the "
            "node's data",
            ExitStatus.USAGE,
        ) from error
    except OSError as error:
        raise CommandFailure(f"cannot write to {directory}: {explained(error)}") from error
    except DiskFullError as error:
        raise CommandFailure(f"no space is left in {directory}: free some") from error
    except StorageError as error:
        raise CommandFailure(str(error)) from error


def meaning_of(small: SyncSpeed, large: SyncSpeed) -> list[str]:
    """Explains what the speeds of the smallest and the largest writes mean for a node."""
    latency_ms = small.latency_ms
    if latency_ms.p50 < _IMPLAUSIBLE_SYNC_MS:
        return [
            (
                "The fsyncs are too fast to have reached a disk. If this directory is in memory "
                "(tmpfs), or its disk ignores fsync, a power failure loses acknowledged writes."
            )
        ]
    notes = [
        (
            f"Each write waits for an fsync of {latency_ms.p50:.2f} ms, so a client that sends one "
            f"at a time gets at most {small.syncs_per_second:,.0f} a second. Concurrent writes "
            "from many clients share one fsync."
        ),
        (
            f"Keep the node's disk writes below {large.bytes_per_second / 2e6:,.0f} MB/s, half of "
            "this disk's bandwidth. The manual's sizing page shows how to estimate them for your "
            "workload."
        ),
    ]
    if latency_ms.p99 > 1000 * SLOW_SYNC_S:
        notes.append(
            f"This disk is slow: one fsync in 100 takes {latency_ms.p99:,.0f} ms or more. Prefer a "
            f"local SSD that nothing else uses, with less than {1000 * SLOW_SYNC_S:g} ms."
        )
    longest_ms = max(latency_ms.max, large.latency_ms.max)
    if 2 * longest_ms > Settings().election_timeout_us / 1000:
        notes.append(
            f"One fsync took {longest_ms:,.0f} ms, and such pauses can cause elections. If they "
            "are usual here, give all nodes --election-timeout-ms "
            f"{round(5 * longest_ms, -2):.0f}."
        )
    return notes
