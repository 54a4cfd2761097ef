"""What `quorate swarm` prints: a summary of all runs, and the failures."""

import statistics
from collections import Counter
from collections.abc import Callable, Iterable, Sequence

import click

from quorate.compilation import IS_COMPILED
from quorate.testing.simulator.cluster import SECOND_US
from quorate.testing.simulator.faults.schedule import KINDS
from quorate.testing.simulator.rare_events import RARE_EVENTS
from quorate.testing.simulator.run import RunReport
from quorate.testing.simulator.runner import RunResult

_MEASURES: tuple[tuple[str, Callable[[RunReport], int]], ...] = (
    ("operations acknowledged", lambda report: report.acknowledged + report.reads),
    ("of these appends", lambda report: report.acknowledged),
    ("appends whose result is unknown", lambda report: report.unknown),
    ("appends that were not executed", lambda report: report.not_executed),
    ("terms with a leader", lambda report: report.leaders),
    ("crashes", lambda report: report.happened.get("ended", 0)),
    ("entries committed", lambda report: report.committed),
    ("snapshots taken", lambda report: report.happened.get("snapshots taken", 0)),
    ("states restored from one", lambda report: report.happened.get("states restored", 0)),
    ("changes of members", lambda report: report.changes),
    ("messages between servers", lambda report: report.messages),
)


def print_summary(results: Sequence[RunResult]) -> None:
    """Prints measures of the runs, and how often each fault and each rare event happened."""
    reports = [result.report for result in results if result.report is not None]
    if reports:
        click.echo(f"{'in each run':<50} {'median':>9} {'least':>9} {'most':>9}")
        for name, measure in _MEASURES:
            values = sorted(map(measure, reports))
            middle = int(statistics.median(values))
            click.echo(f"{name:<50} {middle:>9,} {values[0]:>9,} {values[-1]:>9,}")
    _print_coverage("faults", KINDS, [result.faults for result in results])
    happened = [report.happened for report in reports]
    if events := {name for each in happened for name in each if name.startswith("coordination: ")}:
        _print_coverage("locks and feeds", sorted(events), happened)
    if IS_COMPILED:
        click.echo("\nrare events are counted in the source only: set QUORATE_COMPILE=0 for that")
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


def print_failure(result: RunResult) -> None:
    failure = result.failure
    assert failure is not None
    seconds = failure.at_us / SECOND_US
    click.echo(f"seed {result.options.seed} FAILED after {seconds:.3f} virtual seconds")
    _print_error(result)


def print_smallest(result: RunResult) -> None:
    """Prints the failure of a reduced run."""
    click.echo(f"\nreduced as far as possible, seed {result.options.seed} fails with")
    _print_error(result)


def _print_error(result: RunResult) -> None:
    failure = result.failure
    assert failure is not None
    click.echo(f"    {failure.kind} at {failure.where}: {failure.text}")
    click.echo(f"    replay it with: {result.options.command}")


def print_verdict(results: Sequence[RunResult], wall_s: float) -> None:
    """Prints `PASS` or `FAIL`, and the time that the runs took."""
    failed = sum(result.failure is not None for result in results)
    churn = sum(result.options.churn for result in results)
    hours = sum(r.report.virtual_us for r in results if r.report is not None) / SECOND_US / 3600
    cpu_s = sum(result.cpu_s for result in results)
    runs = "run" if len(results) == 1 else "runs"
    click.echo(
        f"\n{len(results):,} {runs}, {churn:,} of them with changing members; "
        f"{hours:.2f} virtual hours in {wall_s:,.0f} s, {cpu_s:,.0f} s of processor time"
    )
    click.echo(f"FAIL: {failed} of {len(results):,}" if failed else "PASS")
