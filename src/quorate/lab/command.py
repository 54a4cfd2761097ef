"""`quorate lab`: runs the tests of MIT's Raft course and prints results in the course's format."""

import contextlib
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path

import click

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.cli.common.parameters import WholeNumber
from quorate.cli.common.terminal import progress
from quorate.lab.environment.world import SECOND_US, Edition, Scenario
from quorate.lab.planned_runs import PlannedRun, Record, Report, run_planned
from quorate.lab.runner import ClockKind, LabOutcome
from quorate.lab.suite import AS_IN_THE_COURSE, USUAL, VARIANTS, choose

UNFINISHED = Path("quorate-lab.jsonl")
"""The default file for the outcomes of a multi-seed run. It is deleted when the run finishes."""


@click.command(context_settings={"show_default": True})
@click.argument("tests", nargs=-1)
@click.option(
    "--clock",
    type=click.Choice([clock.value for clock in ClockKind]),
    default=ClockKind.VIRTUAL.value,
    help="`virtual` jumps to the next event, and the seed determines the whole run. `real` runs "
    "one test at a time, and takes as long as in the course.",
)
@click.option("--seed", default=1, help="The first seed.")
@click.option(
    "--count", type=WholeNumber(min=1), default=1, help="Number of seeds to run each test with."
)
@click.option(
    "--edition",
    type=click.Choice([str(edition.value) for edition in Edition]),
    default="2018",
    help="Course edition. Determines test titles, result columns and cluster sizes.",
)
@click.option(
    "--variant",
    type=click.Choice(list(VARIANTS)),
    help="Run only this variant: the first three are for lab 2, the others for lab 3. By default "
    "all but `snapshots` run in virtual time, and `figure2` and `clerk` in real time.",
)
@click.option(
    "--record",
    "record_path",
    type=click.Path(dir_okay=False, path_type=Path),
    metavar="FILE",
    help="Save all outcomes in FILE. Tests already recorded there are skipped, unless "
    "the code has changed.",
)
@click.pass_context
def lab(
    ctx: click.Context,
    tests: tuple[str, ...],
    clock: str,
    seed: int,
    count: int,
    edition: str,
    variant: str | None,
    record_path: Path | None,
) -> None:
    """Runs the tests of MIT's Raft course.

    TESTS are lab parts (2A, 3B), names of the course's test functions, or prefixes of either.
    `handout` stands for the 23 tests of lab 3 in the handout of 2018. By default, all tests run.

    With --count, each test runs with that many seeds. If such a run is interrupted, run the same
    command again to resume from quorate-lab.jsonl.
    """
    begun = time.monotonic()
    plan = [
        PlannedRun(
            name=scenario.name,
            variant=scenario.variant,
            seed=each,
            clock=ClockKind(clock),
            edition=Edition(int(edition)),
        )
        for each in range(seed, seed + count)
        for scenario in _choose(tests, variant, ClockKind(clock))
    ]
    unfinished = UNFINISHED if count > 1 and record_path is None else None
    with _open_record(record_path or unfinished) as record:
        outcomes = _run_many_seeds(plan, record) if count > 1 else _run_one_seed(plan, record)
    if unfinished is not None:
        unfinished.unlink()
    print_verdict(outcomes, time.monotonic() - begun)
    if any(outcome.failure is not None for _, outcome in outcomes):
        ctx.exit(ExitStatus.FAILED)


def _choose(tests: tuple[str, ...], variant: str | None, clock: ClockKind) -> list[Scenario]:
    unless_named = USUAL if clock is ClockKind.VIRTUAL else AS_IN_THE_COURSE
    try:
        return choose(tests, unless_named if variant is None else {variant})
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="TESTS") from error


@contextlib.contextmanager
def _open_record(path: Path | None) -> Iterator[Record | None]:
    if path is None:
        yield None
        return
    try:
        record = Record(path)
    except (OSError, ValueError) as error:
        raise CommandFailure(f"cannot use the record: {error}") from error
    with record:
        yield record


# --------------------------------------------------------------------- running


def _run_one_seed(
    plan: Sequence[PlannedRun], record: Record | None
) -> list[tuple[PlannedRun, LabOutcome]]:
    """Runs each test once, and prints its output in the course's format.

    In virtual time, output is printed in test order. In real time it is printed immediately, and a
    test's history may not be checked until the next test has started.
    """
    printer = _CoursePrinter()
    runs = _run(plan, record, printer.print_line)
    if any(planned.clock is ClockKind.VIRTUAL for planned in plan):
        runs = _in_order(plan, runs)
    outcomes = {}
    for planned, outcome in runs:
        outcomes[planned] = outcome
        printer.print_outcome(planned, outcome)
    return [(planned, outcomes[planned]) for planned in plan]


def _run_many_seeds(
    plan: Sequence[PlannedRun], record: Record | None
) -> list[tuple[PlannedRun, LabOutcome]]:
    outcomes = {}
    with progress(len(plan)) as advance:
        for planned, outcome in _run(plan, record, lambda _planned, _line: None):
            outcomes[planned] = outcome
            advance(f"{planned.name}, seed {planned.seed}", failed=outcome.failure is not None)
    in_order = [(planned, outcomes[planned]) for planned in plan]
    print_summary(in_order)
    return in_order


def _run(
    plan: Sequence[PlannedRun], record: Record | None, report: Report
) -> Iterator[tuple[PlannedRun, LabOutcome]]:
    """Yields all outcomes. Runs only the tests missing from the record, and records them."""
    done = {} if record is None else record.done
    yield from ((planned, done[planned]) for planned in plan if planned in done)
    for planned, outcome in run_planned(
        [planned for planned in plan if planned not in done], report
    ):
        if record is not None:
            record.add(planned, outcome)
        yield planned, outcome


def _in_order(
    plan: Sequence[PlannedRun], runs: Iterator[tuple[PlannedRun, LabOutcome]]
) -> Iterator[tuple[PlannedRun, LabOutcome]]:
    early: dict[PlannedRun, LabOutcome] = {}
    for planned in plan:
        while planned not in early:
            finished, outcome = next(runs)
            early[finished] = outcome
        yield planned, early[planned]


# --------------------------------------------------------------------- printing


class _CoursePrinter:
    """Prints test output in the course's format, with a heading above each variant."""

    def __init__(self) -> None:
        self._variant = ""
        self._begun: set[PlannedRun] = set()

    def print_line(self, planned: PlannedRun, line: str) -> None:
        self._begin(planned)
        click.echo(line)

    def print_outcome(self, planned: PlannedRun, outcome: LabOutcome) -> None:
        """Prints the test's output, unless `print_line` already did, and then any failure."""
        if planned not in self._begun:
            self._begin(planned)
            for line in outcome.lines:
                click.echo(line)
        if outcome.failure is not None:
            print_failure(planned, outcome)

    def _begin(self, planned: PlannedRun) -> None:
        self._begun.add(planned)
        if planned.variant != self._variant:
            self._variant = planned.variant
            click.echo(f"--- {VARIANTS[planned.variant]}")


def print_failure(planned: PlannedRun, outcome: LabOutcome) -> None:
    """Prints what Go prints for a failed test, and the command that runs the test again."""
    seconds = outcome.duration_us / SECOND_US
    click.echo(f"--- FAIL: {planned.name} ({seconds:.2f}s)")
    click.echo(f"    {outcome.failure}")
    for line in outcome.details.splitlines():
        click.echo(f"    {line}")
    click.echo(f"    seed {planned.seed}; run it again with: {planned.command}")


def print_summary(outcomes: Sequence[tuple[PlannedRun, LabOutcome]]) -> None:
    """Prints how often each test ran and failed, then all failures.

    The `Raft state` column is the largest size, in bytes, that a size check found on any server.
    """
    runs: defaultdict[tuple[str, str], list[LabOutcome]] = defaultdict(list)
    for planned, outcome in outcomes:
        runs[planned.name, planned.variant].append(outcome)
    click.echo(
        f"{'test':<62} {'variant':<10} {'runs':>5} {'failed':>6} {'seconds each':>14} "
        f"{'Raft state':>10}"
    )
    for (name, variant), found in runs.items():
        failed = sum(outcome.failure is not None for outcome in found)
        durations = sorted(outcome.duration_us / SECOND_US for outcome in found)
        spread = f"{durations[0]:.1f} to {durations[-1]:.1f}"
        size = max(outcome.largest_raft_state for outcome in found)
        click.echo(
            f"{name:<62} {variant:<10} {len(found):>5} {failed:>6} {spread:>14} {size or '-':>10}"
        )
    for planned, outcome in outcomes:
        if outcome.failure is not None:
            print_failure(planned, outcome)


def print_verdict(outcomes: Sequence[tuple[PlannedRun, LabOutcome]], wall_s: float) -> None:
    """Prints how many histories were checked, then `PASS` or `FAIL` and the time it took."""
    judged = [outcome.judged for _, outcome in outcomes if outcome.judged]
    if judged:
        runs = f"{len(judged)} run{'' if len(judged) == 1 else 's'}"
        click.echo(f"linearizable: the histories of {runs}, {sum(judged):,} operations")
    failed = any(outcome.failure is not None for _, outcome in outcomes)
    test_time_s = sum(outcome.duration_us for _, outcome in outcomes) / SECOND_US
    is_virtual = any(planned.clock is ClockKind.VIRTUAL for planned, _ in outcomes)
    note = f" ({test_time_s:,.1f} s of virtual time)" if is_virtual else ""
    click.echo("FAIL" if failed else "PASS")
    click.echo(f"{'FAIL' if failed else 'ok'}  quorate/lab  {wall_s:.3f}s{note}")
