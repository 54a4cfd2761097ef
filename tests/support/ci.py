"""Runs everything that a change has to pass, and lists all failures at the end: `.ci/run`.

A stage that fails does not stop the others. A stage that passes leaves a checksum of its *inputs*
in `build/passed/`, and later runs skip it while that checksum is the same. With `CI=true`, nothing
is skipped. Nothing is ever retried within a run.

The inputs are the installed programs, and the files that git does not ignore. Most stages can leave
out two kinds of file: a test module that the stage does not collect and no other module imports,
and a Markdown page whose file name the stage's tests and their helpers never mention. The linters
and the tests in `tests/repository` read the whole checkout, so their stages leave out nothing.
"""

import hashlib
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from tests.support.stages import may_have_tests

PASSED = Path("build/passed")
_SETTING = re.compile(r"(PYTEST|PYTHON|QUORATE|HYPOTHESIS).*|.*_FOR_TESTS|JOBS_LIBRARIES")
"""The environment variables that can change which tests run, or their results."""
_CODE = re.compile(r"(tests|benchmarks)/.*\.py")
_IMPORT = re.compile(r"\btests\.[\w.]+(?: import (?:\([^)]*\)|.*))?")
_FAILED_TEST = re.compile(r"^(?:FAILED|ERROR) tests/.*", re.MULTILINE)
_PAGE = re.compile(r"([\w-]+|[*}])[.]md\b")


class Stage(NamedTuple):
    """A call of make.

    Attributes:
        name: its name in the output.
        targets: the arguments for make.
        tests: the stage in `tests.support.stages` that it runs; None if it reads every file.
    """

    name: str
    targets: str
    tests: str | None = None


class Result(NamedTuple):
    stage: Stage
    outcome: str
    seconds: float = 0.0
    failures: Sequence[str] = ()


PREPARATION = Stage("install and compile", "--jobs=3 --output-sync prepare-tests")
"""It always runs, because make itself knows what is up to date."""
LINT = Stage("linters", "lint")
TESTS = (
    Stage("quick tests", "test", "quick"),
    Stage("compiled core", "test-compiled"),
    Stage("interpreted core", "test-interpreted", "interpreted"),
    Stage("lowest versions", "test-lowest-versions", "lowest-versions"),
    Stage("real servers", "test-processes-concurrent", "processes"),
    Stage("real servers, one test at a time", "test-processes-serial", "serial"),
)


def inputs_of(stage: Stage, files: dict[str, bytes]) -> set[str]:
    """Returns the names of the files that can affect a stage's result."""
    if stage.tests is None:
        return set(files)
    code = {name: files[name].decode(errors="replace") for name in files if _CODE.fullmatch(name)}
    imported = set(re.findall(r"\w+", " ".join(_IMPORT.findall("\n".join(code.values())))))
    unused = {
        name
        for name, source in code.items()
        if Path(name).match("test_*.py")
        and Path(name).stem not in imported
        and not may_have_tests(source, stage.tests)
    }
    pages = set(_PAGE.findall("\n".join(code[name] for name in code.keys() - unused)))
    if not pages & {"*", "}"}:  # otherwise a pattern or an f-string can match any page
        unused |= {name for name in files if name.endswith(".md") and Path(name).stem not in pages}
    return files.keys() - unused


def installed_programs() -> object:
    """Returns a value that changes when a test may get a program that it has missed so far."""
    patterns = ".venv/.installed", "build/*/.installed", "build/*/bin", "build/*/usr"
    places = [found for pattern in patterns for found in sorted(Path().glob(pattern))]
    places += filter(Path.exists, map(Path, [*os.get_exec_path(), ".git/shallow"]))
    return os.getuid(), [(place, place.stat().st_mtime_ns) for place in places]


def checksum_of_inputs(stage: Stage) -> str | None:
    """Returns None if git cannot list the files, for example in an unpacked archive."""
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    try:
        names = os.fsdecode(subprocess.check_output(listing, stderr=subprocess.DEVNULL)).split("\0")
    except OSError, subprocess.CalledProcessError:
        return None
    files = {name: Path(name).read_bytes() for name in names if Path(name).is_file()}
    settings = sorted(each for each in os.environ.items() if _SETTING.fullmatch(each[0]))
    programs = None if stage is LINT else installed_programs()  # it runs beside their installation
    checksum = hashlib.sha256(repr((sys.version, settings, programs)).encode())
    for name in sorted(inputs_of(stage, files)):
        checksum.update(repr((name, os.access(name, os.X_OK), len(files[name]))).encode())
        checksum.update(files[name])
    return checksum.hexdigest()


def run(stage: Stage, *, is_live: bool = True) -> Result:
    """Runs a stage. Unless it `is_live`, its output appears in one piece when it has ended."""
    started = time.perf_counter()
    output = bytearray(f"\n=== {stage.name}\n".encode())
    shown = 0
    with subprocess.Popen(
        ["make", "--keep-going", "--no-print-directory", *stage.targets.split()],
        env=os.environ | {"MAKEFLAGS": ""},  # with -i or -n, a failure would go unnoticed
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        bufsize=0,
    ) as make:
        while data := make.stdout.read(65536):
            output += data
            if is_live:
                _show(output[shown:])
                shown = len(output)
    _show(output[shown:])
    seconds = time.perf_counter() - started
    if make.returncode == 0:
        return Result(stage, "passed", seconds)
    return Result(stage, "FAILED", seconds, _FAILED_TEST.findall(output.decode(errors="replace")))


def _show(output: bytearray) -> None:
    sys.stdout.buffer.write(output)
    sys.stdout.buffer.flush()


def run_if_needed(stage: Stage, *, is_prepared: bool = True, is_live: bool = True) -> Result:
    """Runs a stage unless it has passed with the same inputs.

    After a failed preparation, a stage may skip tests or test the wrong build. It still shows its
    failures, but is not remembered as passed.
    """
    record, inputs = PASSED / stage.targets, checksum_of_inputs(stage)
    if os.environ.get("CI") != "true" and record.exists() and record.read_text() == inputs:
        return Result(stage, "unchanged")
    record.unlink(missing_ok=True)
    result = run(stage, is_live=is_live)
    if (
        result.outcome == "passed"
        and is_prepared
        and inputs
        and checksum_of_inputs(stage) == inputs
    ):
        PASSED.mkdir(parents=True, exist_ok=True)
        record.write_text(inputs)
    return result


def run_all() -> Iterator[Result]:
    with ThreadPoolExecutor() as pool:
        lint = pool.submit(run_if_needed, LINT, is_live=False)
        yield (prepared := run(PREPARATION))
    yield lint.result()
    for stage in TESTS:
        yield run_if_needed(stage, is_prepared=prepared.outcome == "passed")


def main() -> int:
    started, results = time.perf_counter(), []
    try:
        for result in run_all():
            results.append(result)  # noqa: PERF402 - an interrupted run keeps its results
        is_failed = any(result.outcome == "FAILED" for result in results)
        outcome, status = ("FAILED", 1) if is_failed else ("passed", 0)
    except KeyboardInterrupt:
        outcome, status = "STOPPED", 130

    print("\n=== summary")
    for result in results:
        print(f"{result.outcome:9} {result.seconds:5.0f} s  {result.stage.name}")
        for failure in result.failures:
            print(f"    {failure}")
    print(f"{outcome:9} {time.perf_counter() - started:5.0f} s  in all")
    return status


if __name__ == "__main__":
    sys.exit(main())
