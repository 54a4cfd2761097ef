"""`quorate bench`: its options, and the choice between a cluster and a disk."""

from functools import partial
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from quorate.cli.bench.cluster import bench_cluster
from quorate.cli.bench.disk import bench_disk
from quorate.cli.bench.plan import DEFAULT_CONNECTIONS, DEFAULT_KEYS, make_plan
from quorate.cli.common.cluster_options import cluster_options
from quorate.cli.common.default_servers import servers_to_change
from quorate.cli.common.parameters import Directory, Seconds, WholeNumber
from quorate.client.connection.access import Access

_OF_DISK = {"disk", "seconds", "as_json"}


@click.command()
@partial(cluster_options, unless="disk")
@click.option("--disk", type=Directory(), help="Measure the disk of this directory instead.")
@click.option(
    "--seconds",
    type=Seconds(0.01, 86_400),
    default=3.0,
    show_default=True,
    help="How long each load runs.",
)
@click.option("--only", type=click.Choice(["writes", "reads"]), help="Measure only this kind.")
@click.option(
    "--connections",
    type=WholeNumber(1, 10_000),
    metavar="N",
    help=f"Connections of the load; {DEFAULT_CONNECTIONS} with --pipeline or --rate.",
)
@click.option(
    "--pipeline",
    type=WholeNumber(1, 1024),
    metavar="N",
    help="Commands that a connection sends before it waits for their replies; 1 by default, and "
    "at most 64 MiB of values in all.",
)
@click.option(
    "--rate",
    type=WholeNumber(1, 1_000_000),
    metavar="N",
    help="Send this many commands a second, instead of as many as possible.",
)
@click.option(
    "--value-bytes",
    type=WholeNumber(0, 64 * 2**20),
    metavar="N",
    default=64,
    show_default=True,
    help="The size of each value.",
)
@click.option(
    "--keys",
    type=WholeNumber(1, 100_000_000),
    metavar="N",
    help=f"How many keys to use; by default {DEFAULT_KEYS:,}, or as many as fit in 16 MiB.",
)
@click.option("--allow-large", is_flag=True, help="Allow keys that take over 256 MiB on a node.")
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
    """Measures the speed of a cluster, or of a disk.

    In a cluster, it measures writes and reads a second and their latency, in a few loads or in
    the one that --connections, --pipeline and --rate describe. It uses its own keys and removes
    them. A load without --rate saturates the cluster, which slows other clients down.

    With --disk, it measures how quickly a node could write its log there.

    The exit status is 1 if a command has failed.
    """
    if disk is not None:
        _refuse_options_of_cluster(click.get_current_context())
        bench_disk(disk, seconds=seconds, as_json=as_json)
    else:
        plan = make_plan(seconds=seconds, **loads)
        bench_cluster(servers_to_change(servers, access), access, plan, as_json=as_json)


def _refuse_options_of_cluster(ctx: click.Context) -> None:
    for option in ctx.command.params:
        assert option.name is not None
        is_typed = ctx.get_parameter_source(option.name) is ParameterSource.COMMANDLINE
        if is_typed and option.name not in _OF_DISK:
            raise click.UsageError(f"{option.opts[0]} is for a cluster: leave it out, or --disk")
