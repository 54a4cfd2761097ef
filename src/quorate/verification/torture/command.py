"""The `quorate torture` command: parses options, runs `TortureRunner` and prints the report."""

import asyncio
import importlib.util
import secrets
import shutil
import signal
import tempfile
from datetime import UTC, datetime
from pathlib import Path

import click
import uvloop

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.checker.page import render as render_history
from quorate.cli.common.parameters import Directory, Seconds, WholeNumber
from quorate.cli.up.cluster_file import LocalClusterError
from quorate.client.drivers.notices import silence_notices
from quorate.runtime.files.directories import temporary_directory
from quorate.server.process.output import write_output_in_background


@click.command(context_settings={"show_default": True})
@click.option(
    "--seconds", type=Seconds(1, 7_200), default=120.0, help="How long faults are injected."
)
@click.option("--nodes", type=WholeNumber(3, 9), default=3, help="Number of servers.")
@click.option("--seed", type=WholeNumber(min=0), help="Seed for the faults. Default: random.")
@click.option(
    "--directory",
    type=Directory(),
    help="Directory for data and logs. Default: a temporary directory, which is kept only after a "
    "failure.",
)
@click.option(
    "--report",
    "page",
    type=click.Path(path_type=Path, dir_okay=False),
    metavar="FILE.html",
    help="Write a web page that charts latency and faults over time.",
)
@click.pass_context
def torture(
    ctx: click.Context,
    seconds: float,
    nodes: int,
    seed: int | None,
    directory: Path | None,
    page: Path | None,
) -> None:
    """Injects faults into real servers, and checks the answers that their clients got.

    Servers are killed, paused and restarted, and lose their data. Disks slow down, fail and fill
    up. The network is partitioned, slow and unreliable. Meanwhile, clients read and write through
    Clerks and redis-py. Which node a fault hits depends on timing as well as the seed.

    The exit status is 0 if all answers were correct and all servers recovered. If a key's history
    is not linearizable, history.html in the run's directory shows the violation.
    """
    write_output_in_background(exit_flush_s=None)
    silence_notices()
    if importlib.util.find_spec("redis") is None:
        raise CommandFailure("some clients use redis-py: run `pip install redis` first")
    if page is not None:
        page.touch()  # fails now if the file cannot be written, not after the run
    # Imported here, because the other commands work without redis-py.
    from quorate.verification.torture.report import (  # noqa: PLC0415
        TortureResult,
        TortureSettings,
        render_page,
        render_text,
    )
    from quorate.verification.torture.runner import TortureRunner  # noqa: PLC0415

    settings = TortureSettings(
        seconds=seconds,
        nodes=nodes,
        seed=secrets.randbelow(1_000_000) if seed is None else seed,
        directory=directory
        or Path(tempfile.mkdtemp(prefix="quorate-torture-", dir=temporary_directory())),
    )
    # Use UTC, like the timestamps in the server logs.
    started = f"{datetime.now(UTC):%H:%M:%S.%f}"[:-3]
    click.echo(f"seed {settings.seed}; data and logs: {settings.directory}; 0.0 s is {started} UTC")

    async def run() -> TortureResult:
        task = asyncio.current_task()
        assert task is not None
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
        return await TortureRunner(settings, _log).run()

    try:
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            result = runner.run(run())
    except LocalClusterError as error:
        raise CommandFailure(f"the servers could not be started: {error}") from error
    except asyncio.CancelledError as error:
        raise click.Abort from error
    click.echo(f"\n{render_text(result)}")
    if page is not None:
        page.write_text(render_page(result), "utf-8")
        click.echo(f"page: {page}")
    if not result.has_passed:
        if result.check.first_illegal is not None:
            history = render_history(result.check.first_illegal)
            (settings.directory / "history.html").write_text(history, "utf-8")
        click.echo(f"data and logs of the servers are in {settings.directory}")
        ctx.exit(ExitStatus.FAILED)
    if directory is None:
        shutil.rmtree(settings.directory)


def _log(at_s: float, message: str) -> None:
    click.echo(f"{at_s:6.1f} s  {message}")
