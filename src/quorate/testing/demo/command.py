"""`quorate demo`: runs the demo in a temporary directory, and prints the result."""

import asyncio
import signal
import sys
import tempfile
from pathlib import Path

import click

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.client.connection.ask import NoAnswerError
from quorate.client.drivers.notices import silence_notices
from quorate.runtime.files.directories import temporary_folder
from quorate.server.process.output import write_output_in_background
from quorate.testing.demo.display import Display, PlainDisplay
from quorate.testing.demo.steps import MIN_APPENDS, Demo, DemoFailedError, DemoResult
from quorate.tools.local_cluster.cluster import LocalCluster
from quorate.tools.local_cluster.cluster_file import LocalClusterError


@click.command()
@click.pass_context
def demo(ctx: click.Context) -> None:
    """Kills real servers while clients write, then checks every write. Takes half a minute.

    The exit status is 0 only if no acknowledged write is lost or doubled, and at least 5,000 were
    acknowledged.
    """
    write_output_in_background(exit_flush_s=None)
    silence_notices()
    try:
        with tempfile.TemporaryDirectory(
            prefix="quorate-demo-", dir=temporary_folder()
        ) as directory:
            result = asyncio.run(_run(Path(directory), _display()))
    except (DemoFailedError, LocalClusterError, NoAnswerError) as error:
        raise CommandFailure(f"the demo has failed: {error}") from error
    except asyncio.CancelledError as error:
        raise click.Abort from error
    _print_result(result)
    if not result.has_passed:
        ctx.exit(ExitStatus.FAILED)


async def _run(directory: Path, display: Display) -> DemoResult:
    task = asyncio.current_task()
    assert task is not None
    # asyncio.run() already does this for Ctrl-C.
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
    with LocalCluster.create(directory) as cluster, display:
        return await Demo(cluster, display).run()


def _display() -> Display:
    if not sys.stdout.isatty():
        return PlainDisplay()
    # `rich` takes a tenth of a second to import, so it is only imported for a terminal.
    from quorate.testing.demo.live_display import LiveDisplay  # noqa: PLC0415

    return LiveDisplay()


def _print_result(result: DemoResult) -> None:
    click.echo("")
    click.echo(f"{result.acknowledged:>10,}  appends acknowledged")
    click.echo(f"{result.unknown:>10,}  appends with an unknown outcome: stored once or never")
    click.echo(f"{result.lost:>10,}  lost: acknowledged, but not stored")
    click.echo(f"{result.doubled:>10,}  doubled: stored more than once")
    click.echo(f"{result.misplaced:>10,}  misplaced: out of order, or stored although refused")
    click.echo("")
    if result.has_passed:
        click.echo("PASSED: every acknowledged append is on all three nodes, once and in order")
    elif result.acknowledged < MIN_APPENDS:
        click.echo(f"FAILED: fewer than {MIN_APPENDS:,} appends were acknowledged")
    else:
        click.echo("FAILED: the servers do not hold what they acknowledged")
