"""Measures all figures of the manual, and writes them into its page and into the README.

    python -m benchmarks.figures

`make figures` compiles, installs what it can, and runs this. It takes hours on two cores,
which must have no other work.

`docs/reference/performance.md` is the list of what is measured: each table stands directly under
its commands. A cell gets what they print in the row and column of the same names, and an empty cell
stays empty. So the page chooses among a program's figures. The README's two tables follow from the
page. The prose of both draws conclusions from the figures, so read it again after a run.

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
JOBS_PER_RUN = 5000
"""The jobs of one run under server faults, as the heading of that table says."""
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
        partial(find_program, ["node"], "`make figures` installs Node.js"),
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


def safety(figures: Cells) -> Cells:
    """Returns the README's table of jobs under server faults, with totals over all runs."""

    def runs(rows: list[str], column: str) -> list[float]:
        return [float(run) for row in rows for run in figures[row, column].split(", ")]

    cells = {}
    for workers, programs in (
        ("Sidekiq, BullMQ and Celery", ("Sidekiq", "BullMQ", "Celery")),
        ("Sidekiq with a small backlog", ("Sidekiq with fetcher",)),
    ):
        for server, system in (("Quorate", "Quorate with proxy"), ("Redis", "Redis with Sentinel")):
            title, rows = f"{workers} on {server}", [f"{each}, {system}" for each in programs]
            cells[title, "jobs"] = f"{len(runs(rows, 'lost')) * JOBS_PER_RUN:,}"
            for column in ("lost", "duplicated", "errors"):
                cells[title, column] = f"{sum(runs(rows, column)):,.0f}"
            cells[title, "longest pause"] = f"{max(runs(rows, 'longest pause, s'))} s"
    return cells


def cost(figures: Cells) -> Cells:
    """Returns the README's table of throughput relative to Redis."""

    def ratio(row: str) -> str:
        return figures[row, "ratio"].split()[0]

    def writes(system: str) -> float:
        return float(figures["SET, 50 connections", system].replace(",", ""))

    ratios = {
        "`SET`, against one server": f"{writes('Quorate') / writes('Redis alone'):.2f}",
        "`SET`": ratio("`SET` of 64 bytes"),
        "`GET`": ratio("`GET` of 64 bytes"),
        "a rate limiter's Lua script": ratio("a token bucket: a script with four calls"),
        "Sidekiq": ratio("Sidekiq vs. Redis"),
        "BullMQ, 32 jobs at a time": ratio("BullMQ with concurrency 32 vs. Redis"),
        "RQ": ratio("RQ vs. Redis"),
        "Celery": ratio("Celery with default settings and its own transport vs. Redis"),
        "Celery with **Quorate's own batching transport**, `quorate.celery`": ratio(
            "Celery with default settings vs. Redis"
        ),
    }
    return {(title, "Quorate's throughput / Redis's"): cell for title, cell in ratios.items()}


def headlines(page: str) -> Cells:
    """Returns the cells of the README that follow from the page."""
    # A comparison of two builds of Quorate has the same row names as one with Redis.
    tables = [block[0] for block in BLOCK.finditer(page) if "--against" not in block["commands"]]
    figures = read_cells("\n".join(tables))
    return safety(figures) | cost(figures)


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
