"""Measures all figures of the manual, and writes them into its page and into the README.

    python -m benchmarks.figures

`make figures` compiles, installs what it can, and runs this. It takes hours on two cores,
which must have no other work.

`docs/reference/performance.md` is the list of what is measured: each table stands directly under
its commands. A cell gets what they print in the row and column of the same names, and an empty cell
stays empty. So the page chooses among a program's figures. Its prose has none, but read it again
after a run.

All output stays in `build/figures/COMMIT/`, named after the last commit that changed the product. A
command that has succeeded there is not repeated until its `.out` file is deleted, so a second call
continues a run. The pages are written only when all figures are there.
"""

import argparse
import contextlib
import os
import re
import shlex
import signal
import subprocess
import sys
import textwrap
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import quorate
from benchmarks.harness.delay import find_ping
from benchmarks.harness.jobs.programs import INSTALLED, SIDEKIQ_MISSING, has_sidekiq
from benchmarks.harness.jobs.rates.systems import postgres_program
from benchmarks.harness.networks.hosts import why_impossible
from benchmarks.harness.systems.load import BUILD, find_compiler
from benchmarks.harness.systems.proxies import find_twemproxy
from benchmarks.harness.systems.system import NotInstalledError, find_program
from benchmarks.harness.tables import TABLE, Cells, read_cells, replace_cells
from benchmarks.harness.turns import SYSTEMS, installed, report
from benchmarks.harness.versions import version_of
from benchmarks.speed.comparison import hardware
from quorate.compilation import IS_COMPILED

ROOT = BUILD.parent
PAGE = ROOT / "docs/reference/performance.md"
README = ROOT / "README.md"
PRODUCT = ("src", "compiled-modules.toml", "pyproject.toml", "setup.py")
BLOCK = re.compile(rf"^```sh\n(?P<commands>(?:python .*\n)+)```\n\n{TABLE}", re.MULTILINE)
ORIGIN = re.compile(r"^\*\*The figures are(?:.+\n)+", re.MULTILINE)
COMMAND_TIMEOUT_S = 1200
CLEAN_UP_TIMEOUT_S = 20


# ------------------------------------------------------------------ before the run


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], text=True).rstrip()


def obstacles() -> Iterator[str]:
    if not IS_COMPILED or not Path(quorate.__file__).is_relative_to(ROOT / "src"):
        yield "this Python does not run the compiled source of this checkout: use `make figures`"
    if changes := git("status", "--porcelain", "--", *PRODUCT, "benchmarks"):
        yield f"commit these changes first:\n{changes}"
    if reason := why_impossible():
        yield reason
    if not has_sidekiq():
        yield SIDEKIQ_MISSING
    for find in (
        find_compiler,
        find_twemproxy,
        find_ping,
        partial(postgres_program, "postgres"),
        partial(find_program, ["node"], "apt-get install npm"),
        partial(find_program, [f"{INSTALLED}/bin/celery"], "`make figures` installs Celery"),
        *(kind(BUILD).version for kind in SYSTEMS),
    ):
        try:
            find()
        except NotInstalledError as error:
            yield f"a program is missing: {error}"


def describe_origin(commit: str) -> str:
    versions = {kind.name.split()[0]: version for kind, version in installed(()).items()}
    del versions["Quorate"]
    others = ", ".join(f"{name} {version}" for name, version in versions.items())
    text = (
        f"**The figures are from one run** of Quorate {version_of(ROOT)} (commit {commit}), "
        f"compiled, on {hardware()}; compared with {others}."
    )
    return textwrap.fill(text, 100, break_on_hyphens=False) + "\n"


# ------------------------------------------------------------------ the run


def run(command: str, output: Path, log: Path) -> bool:
    """Runs a command of the page, and returns whether it has succeeded."""
    with output.open("w") as stdout, log.open("w") as stderr:
        process = subprocess.Popen(
            [sys.executable, "-u", *shlex.split(command)[1:]],
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            stderr=stderr,
            start_new_session=True,
        )
    try:
        return process.wait(COMMAND_TIMEOUT_S) == 0
    except subprocess.TimeoutExpired:
        report("  timed out")
        return False
    finally:
        # A server that stayed behind would slow all later commands.
        process.send_signal(signal.SIGINT)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(CLEAN_UP_TIMEOUT_S)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def output_of(command: str, folder: Path) -> str:
    """Returns what a command has printed, now or earlier; nothing if it fails."""
    name = re.sub(r"\W+", "-", command.removeprefix("python -m benchmarks."))
    output, unfinished, log = (folder / f"{name}.{end}" for end in ("out", "unfinished", "log"))
    if not output.exists():
        report(command)
        begun = time.perf_counter()
        if not run(command, unfinished, log):
            report(f"  FAILED: see {log}")
            return ""
        unfinished.rename(output)
        report(f"  {time.perf_counter() - begun:.0f} s")
    return output.read_text()


def measure(page: str, folder: Path) -> tuple[str, list[str]]:
    """Returns the page with new figures, and a message for each table that lacks some."""
    failures = []

    def renew(block: re.Match[str]) -> str:
        commands = block["commands"].splitlines()
        printed = read_cells("\n".join(output_of(command, folder) for command in commands))
        cells = {name: printed.get(name, "") for name, old in read_cells(block[0]).items() if old}
        if missing := [name for name, cell in cells.items() if not cell]:
            failures.append(f"{'; '.join(commands)}: no figure for {missing[0]}")
        return replace_cells(block[0], cells)

    return BLOCK.sub(renew, page), failures


# ------------------------------------------------------------------ the README


def job_headlines(figures: Cells) -> Cells:
    """Returns the README's table of jobs under faults. A cell lists the result of each run."""

    def runs(rows: list[str], column: str) -> list[tuple[float, ...]]:
        """Returns the figures of these rows for each run."""
        return list(
            zip(*(map(float, figures[row, column].split(", ")) for row in rows), strict=True)
        )

    cells = {}
    for title, system in (
        ("Quorate, through `quorate proxy`", "Quorate with proxy"),
        ("Redis with Sentinel", "Redis with Sentinel"),
    ):
        rows = [f"{program}, {system}" for program in ("Sidekiq", "BullMQ", "Celery")]
        for column in ("lost", "duplicated", "errors"):
            cells[title, column] = ", ".join(f"{sum(run):.0f}" for run in runs(rows, column))
        cells[title, "longest pause"] = f"{max(map(max, runs(rows, 'longest pause, s')))} s"
    return cells


def job_ratios(figures: Cells) -> Cells:
    """Returns the README's table of job throughput relative to Redis."""

    def ratio(library: str) -> str:
        return figures[f"{library} vs. Redis", "ratio"].split()[0]

    bullmq = sorted((ratio(f"BullMQ with concurrency {each}") for each in (1, 32)), key=float)
    ratios = {
        "`quorate.celery`": ratio("Celery"),
        "with results": ratio("Celery with results"),
        "Sidekiq": ratio("Sidekiq"),
        "RQ": ratio("RQ"),
        "BullMQ": " to ".join(bullmq),
    }
    return {("relative to Redis", heading): cell for heading, cell in ratios.items()}


def headlines(page: str) -> Cells:
    """Returns the cells of the README that follow from the page."""
    figures = read_cells(page)
    cells = job_headlines(figures) | job_ratios(figures)
    # Throughput varies between runs, so each row takes both figures from the same table.
    for title, load, other in (
        ("Redis without replicas", "SET, 50 connections", "Redis alone"),
        (
            "Redis with two replicas, waiting for one with `WAITAOF`",
            "`SET` of 64 bytes",
            "Redis with two replicas",
        ),
        ("etcd with three nodes", "SET, 50 connections", "etcd"),
    ):
        for heading, system in (("that system", other), ("Quorate", "Quorate")):
            throughput = round(float(figures[load, system].replace(",", "")), -2)
            cells[title, heading] = f"{throughput:,.0f}"
    return cells


def main() -> None:
    argparse.ArgumentParser(description=__doc__.partition("\n")[0]).parse_args()
    os.chdir(ROOT)
    if reasons := list(obstacles()):
        sys.exit("\n".join(reasons))
    for each in (signal.SIGINT, signal.SIGTERM):  # both end the running command too
        signal.signal(each, signal.default_int_handler)
    commit = git("log", "-1", "--format=%H", "--", *PRODUCT)[:8]
    folder = BUILD / "figures" / commit
    folder.mkdir(parents=True, exist_ok=True)
    page, failures = measure(ORIGIN.sub(describe_origin(commit), PAGE.read_text()), folder)
    if failures:
        sys.exit("\n".join([*failures, "No page is changed. The same command continues the run."]))
    PAGE.write_text(page)
    README.write_text(replace_cells(README.read_text(), headlines(page)))
    report(f"written: {PAGE.name} and {README.name}; all output is in {folder}")


if __name__ == "__main__":
    main()
