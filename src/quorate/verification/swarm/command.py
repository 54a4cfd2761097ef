"""The command `quorate swarm`: its options, its summary, and its report of failures."""

import statistics
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

import click

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.cli.common.parameters import WholeNumber
from quorate.cli.common.terminal import progress
from quorate.compilation import IS_COMPILED
from quorate.simulator.cluster import SECOND_US
from quorate.simulator.faults.schedule import KINDS
from quorate.simulator.page import render
from quorate.simulator.settings import RunOptions, draw_options
from quorate.simulator.workers import run_on_all_cores
from quorate.verification.swarm.rare_events import RARE_EVENTS
from quorate.verification.swarm.runs import RunResult, record, shrink, simulate
from quorate.verification.swarm.world import RunReport, is_client_name

_MAX_OPERATIONS = 500
"""The limit on `--operations`. The slowest clusters must do this many in their healing time."""
_MAX_SHRUNK = 3
"""The number of failed runs to reduce. Each reduction takes one or two dozen more runs."""


@click.command(context_settings={"show_default": True})
@click.option("--seeds", type=WholeNumber(min=1), default=1, help="The number of runs.")
@click.option("--first-seed", default=1, help="The seed of the first run.")
@click.option(
    "--seconds",
    type=WholeNumber(min=1),
    default=60,
    help="How long each run injects faults, in virtual seconds.",
)
@click.option(
    "--churn/--no-churn",
    default=None,
    help="Add and remove members, and lose disks.  [default: drawn from the seed]",
)
@click.option(
    "--upgrade/--no-upgrade",
    default=None,
    help="Upgrade the feature level, and test key expiry.  [default: drawn from the seed]",
)
@click.option(
    "--automatic-raise",
    is_flag=True,
    help="In an upgrade, nodes go back to the previous release, and raise the level by themselves.",
)
@click.option("--users", is_flag=True, help="ACL users change while their clients work.")
@click.option("--collections", is_flag=True, help="Clients share collections of each type.")
@click.option("--scripts", is_flag=True, help="Clients run Lua scripts and functions.")
@click.option("--queues", is_flag=True, help="Clients block, subscribe, consume streams and cache.")
@click.option("--coordination", is_flag=True, help="Clients use locks, elections and change feeds.")
@click.option("--preferred", is_flag=True, help="Preferred leaders keep failing and returning.")
@click.option(
    "--proxy", is_flag=True, help="Clients use `quorate proxy`, and disconnect, time out or retry."
)
@click.option(
    "--operations",
    type=WholeNumber(min=0, max=_MAX_OPERATIONS),
    default=0,
    help="The minimum number of successful operations per run. Clerks make many concurrent "
    "calls, and continue after the faults if necessary.",
)
@click.option(
    "--redis-clients/--no-redis-clients",
    default=True,
    show_default=True,
    help="Also run clients that use the core of quorate.Redis.",
)
@click.option(
    "--slices/--no-slices",
    default=None,
    help="Pause commands at random points, on servers of different speeds.  "
    "[default: drawn from the seed]",
)
@click.option(
    "--zones/--no-zones",
    default=None,
    help="Spread servers and clients over three distant zones.  [default: drawn from the seed]",
)
@click.option(
    "--foundings",
    type=WholeNumber(min=0),
    default=4,
    show_default=True,
    help="The number of cluster bootstraps with lost disks to simulate after each run.",
)
@click.option(
    "--tempo",
    type=WholeNumber(min=1),
    help="Make faults less frequent by this factor, and lengthen client pauses and timeouts.  "
    "[default: drawn from the seed]",
)
@click.option(
    "--without", multiple=True, metavar="NAME", help="A kind of fault, or a client, to leave out."
)
@click.option(
    "--record",
    "page",
    type=click.Path(dir_okay=False, path_type=Path),
    metavar="FILE.html",
    help="Write a web page that shows the run. With several runs, it shows the first that fails.",
)
@click.pass_context
def swarm(
    ctx: click.Context,
    /,
    *,
    seeds: int,
    first_seed: int,
    page: Path | None,
    **options: Any,  # noqa: ANN401 - the fields of `RunOptions`
) -> None:
    """Tests Quorate's production code on simulated clusters with injected faults.

    A seed determines everything in a run. Each run first injects faults of all kinds. Then the
    faults stop, and the cluster must recover fully. A failed run is reduced to the faults and
    clients needed to reproduce it, and the command that replays it is printed.
    """
    begun = time.monotonic()
    _check_names(options["without"])
    runs = [draw_options(seed, **options) for seed in range(first_seed, first_seed + seeds)]
    results = _simulate_all(runs)
    _print_summary(results)
    _print_verdict(results, time.monotonic() - begun)
    smallest = _shrink([result for result in results if result.failure is not None])
    for result in smallest:
        _print_smallest(result)
    if page is not None:
        _write_page(page, (smallest or results)[0].options)
    if smallest:
        ctx.exit(ExitStatus.FAILED)


def _check_names(without: tuple[str, ...]) -> None:
    for name in without:
        if name not in KINDS and not is_client_name(name):
            raise click.BadParameter(
                f"{name!r} is neither a kind of fault nor a client. Clients have names like "
                f"`clerk-0`, `plain-0`, `reader-0`; the faults are {', '.join(KINDS)}",
                param_hint="--without",
            )


def _write_page(path: Path, options: RunOptions) -> None:
    html = render(record(options), title=f"seed {options.seed}", replay=options.command)
    try:
        path.write_text(html, "utf-8")
    except OSError as error:
        raise CommandFailure(f"cannot write the page: {error}") from error
    click.echo(f"\na page on seed {options.seed}: {path}")


def _simulate_all(runs: Sequence[RunOptions]) -> list[RunResult]:
    """Simulates all runs, and reports each failure as soon as it is known."""
    known: dict[RunOptions, RunResult] = {}
    with progress(len(runs)) as advance:
        for options, result in _on_cores(runs, simulate):
            known[options] = result
            if result.failure is not None:
                _print_failure(result)
            advance(f"seed {options.seed}", failed=result.failure is not None)
    return [known[options] for options in runs]


def _shrink(failed: Sequence[RunResult]) -> list[RunResult]:
    """Reduces the first few of the runs that failed."""
    some = failed[:_MAX_SHRUNK]
    smallest = {result.options: smaller for result, smaller in _on_cores(some, shrink)}
    return [smallest[result.options] for result in some]


def _on_cores[Task](
    tasks: Sequence[Task], work: Callable[[Task], RunResult]
) -> Iterator[tuple[Task, RunResult]]:
    """Runs `work` for each item on all cores, or in this process if there is only one item."""
    return (
        run_on_all_cores(tasks, work) if len(tasks) > 1 else ((task, work(task)) for task in tasks)
    )


# ---------------------------------------------------------------------- output

_MEASURES: tuple[tuple[str, Callable[[RunReport], int]], ...] = (
    ("operations acknowledged", lambda report: report.acknowledged + report.reads),
    ("appends acknowledged", lambda report: report.acknowledged),
    ("appends whose result is unknown", lambda report: report.unknown),
    ("appends that were not executed", lambda report: report.not_executed),
    ("terms with a leader", lambda report: report.leaders),
    ("crashes", lambda report: report.happened.get("ended", 0)),
    ("entries committed", lambda report: report.committed),
    ("commits that a follower knew first", lambda report: report.happened.get("early commits", 0)),
    ("snapshots taken", lambda report: report.happened.get("snapshots taken", 0)),
    ("snapshots restored", lambda report: report.happened.get("states restored", 0)),
    ("membership changes", lambda report: report.changes),
    ("messages between servers", lambda report: report.messages),
)


def _print_summary(results: Sequence[RunResult]) -> None:
    """Prints statistics on the runs, and how often each fault and each rare event happened."""
    reports = [result.report for result in results if result.report is not None]
    if reports:
        click.echo(f"{'in each run':<50} {'median':>9} {'least':>9} {'most':>9}")
        for name, measure in _MEASURES:
            values = sorted(map(measure, reports))
            middle = int(statistics.median(values))
            click.echo(f"{name:<50} {middle:>9,} {values[0]:>9,} {values[-1]:>9,}")
    _print_coverage("faults", KINDS, [result.faults for result in results])
    happened = [report.happened for report in reports]
    titles = {
        "collections": "collections",
        "coordination": "locks and feeds",
        "overload": "overloads",
        "proxy": "the proxy",
        "libraries": "its clients",
        "senders": "its clients with a send timeout",
        "caches": "its client-side caches",
    }
    for prefix, title in titles.items():
        if events := {name for each in happened for name in each if name.startswith(f"{prefix}: ")}:
            _print_coverage(title, sorted(events), happened)
    if IS_COMPILED:
        click.echo("\nrare events are not counted in compiled code: set QUORATE_COMPILE=0")
        return
    names = [event.name for event in RARE_EVENTS]
    _print_coverage("rare events", names, [result.rare_events for result in results])


def _print_coverage(title: str, names: Iterable[str], counts: Sequence[dict[str, int]]) -> None:
    times: Counter[str] = Counter()
    runs: Counter[str] = Counter()
    for of_run in counts:
        times.update(of_run)
        runs.update(name for name, count in of_run.items() if count)
    click.echo(f"\n{title:<50} {'times':>9} {'in runs':>9}")
    for name in names:
        click.echo(f"{name:<50} {times[name]:>9,} {runs[name]:>9,}")
    never = [name for name in names if not times[name]]
    if never:
        click.echo(f"never: {', '.join(never)}")


def _print_failure(result: RunResult) -> None:
    failure = result.failure
    assert failure is not None
    seconds = failure.at_us / SECOND_US
    click.echo(f"seed {result.options.seed} FAILED after {seconds:.3f} virtual seconds")
    _print_error(result)


def _print_smallest(result: RunResult) -> None:
    """Prints the failure of a reduced run."""
    click.echo(f"\nreduced as far as possible, seed {result.options.seed} fails with")
    _print_error(result)


def _print_error(result: RunResult) -> None:
    failure = result.failure
    assert failure is not None
    click.echo(f"    {failure.kind} at {failure.where}: {failure.text}")
    click.echo(f"    replay it with: {result.options.command}")


def _print_verdict(results: Sequence[RunResult], wall_s: float) -> None:
    """Prints `PASS` or `FAIL`, and the time that the runs took."""
    failed = sum(result.failure is not None for result in results)
    churn = sum(result.options.churn for result in results)
    hours = sum(r.report.virtual_us for r in results if r.report is not None) / SECOND_US / 3600
    cpu_s = sum(result.cpu_s for result in results)
    runs = "run" if len(results) == 1 else "runs"
    click.echo(
        f"\n{len(results):,} {runs}, {churn:,} of them with changing members; "
        f"{hours:.2f} virtual hours in {wall_s:,.0f} s, {cpu_s:,.0f} s of CPU time"
    )
    click.echo(f"FAIL: {failed} of {len(results):,}" if failed else "PASS")
