"""Checks whether the tests notice bugs in recently changed lines: `make mutate SINCE=COMMIT`.

This script picks changed lines at random, makes one small change to each (a *mutant*), and runs the
nearby tests. A mutant that passes them *survives*. A survivor shows a missing test, redundant code,
or a change that is harmless. A test that is further away may still detect it.

The mutations come from Cosmic Ray. Its command line is not used, because it cannot take a sample,
runs the same tests for every mutant, and edits files in place. This script edits only a temporary
copy of the checkout, so even SIGKILL leaves the checkout as it was.
"""

import argparse
import contextlib
import difflib
import enum
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import parso
from cosmic_ray import plugins
from cosmic_ray.ast import ast_nodes
from cosmic_ray.mutating import mutate_code
from cosmic_ray.operators.operator import Operator
from parso.tree import NodeOrLeaf

ROOT = Path(__file__).parents[1]
PYTHON = ROOT / ".venv/bin/python"
_TEARDOWN_S = 10
"""An interrupted pytest gets this long to stop the servers that its fixtures have started."""

_PLAUSIBLE = re.compile(
    r"core/(AddNot|ZeroIterationForLoop|Replace\w+With\w+|.*_(Delete_Not|Delete_USub"
    r"|Add_Sub|Sub_Add|Mul_Add|Div_Mul|FloorDiv_Mul"
    r"|Eq_NotEq|NotEq_Eq|Is_IsNot|IsNot_Is|Lt_LtE|LtE_Lt|Gt_GtE|GtE_Gt))"
)
"""The operators that resemble real mistakes. Others turn `+` into `<<`, which any test notices, or
add 1 to a tuning constant, which no test should notice."""


class _RemoveStatement(Operator):
    """Removes a call or an assignment to an attribute. Cosmic Ray has no such operator."""

    _EFFECT = re.compile(r"(await )?[\w.]+\(|\w+\.[\w.]+ [-+|]?= ")

    def mutation_positions(self, node: NodeOrLeaf) -> Iterator[tuple[tuple[int, int], ...]]:
        if node.type == "simple_stmt" and self._EFFECT.match(node.get_code(include_prefix=False)):
            yield node.start_pos, node.end_pos

    def mutate(self, node: NodeOrLeaf, _index: int) -> NodeOrLeaf:
        return parso.parse(node.get_first_leaf().prefix + "pass\n")

    @classmethod
    def examples(cls) -> tuple[()]:
        return ()


_OPERATORS = [
    *(
        plugins.get_operator(name)()
        for name in filter(_PLAUSIBLE.fullmatch, plugins.operator_names())
    ),
    _RemoveStatement(),
]


class Mutant(NamedTuple):
    path: Path
    """The module, relative to the checkout."""
    line: int
    original: str
    mutated: str

    def diff(self) -> str:
        lines = difflib.ndiff(self.original.splitlines(), self.mutated.splitlines())
        return "\n".join(f"    {line}" for line in lines if line.startswith(("-", "+")))


class Outcome(enum.StrEnum):
    KILLED = "killed"
    SURVIVED = "survived"
    TIMED_OUT = "timed out"
    """The mutant hangs, or its tests need more time."""
    UNCLEAR = "unclear"
    """A test failed, but perhaps not because of the mutation."""


# ---------------------------------------------------------------------- choosing mutants


def git(*arguments: str) -> str:
    result = subprocess.run(
        ["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=False
    )
    if result.returncode:
        raise SystemExit(f"git {arguments[0]} failed: {result.stderr.strip()}")
    return result.stdout


def changed_lines(since: str, paths: list[str]) -> list[tuple[Path, int]]:
    """Returns the lines of Python source that differ from a commit, including uncommitted ones."""
    try:
        commit = git("rev-parse", "--verify", "--end-of-options", f"{since}^{{commit}}").strip()
    except SystemExit:
        raise SystemExit(
            f"SINCE must name a commit, as in `make mutate SINCE=HEAD~3`, but it is {since!r}"
        ) from None
    options = ["--unified=0", "--no-prefix", "--no-color", "--no-ext-diff"]
    lines, path = [], Path()
    for text in git("diff", *options, commit, "--", *paths).splitlines():
        if text.startswith("+++ "):
            path = Path(text[4:])
        elif (hunk := re.match(r"@@ \S+ \+(\d+),?(\d*)", text)) and path.suffix == ".py":
            first, count = int(hunk[1]), int(hunk[2] or 1)
            lines += [(path, line) for line in range(first, first + count)]
    return [(path, line) for path, line in lines if path.parts[0] == "src"]


def mutations(source: str) -> dict[int, list[tuple[Operator, int]]]:
    """Returns the possible mutations by line, each as an operator and its occurrence."""
    nodes = list(ast_nodes(parso.parse(source)))
    by_line: dict[int, list[tuple[Operator, int]]] = {}
    for operator in _OPERATORS:
        starts = (start for node in nodes for start, _ in operator.mutation_positions(node))
        for occurrence, (line, _) in enumerate(starts):
            by_line.setdefault(line, []).append((operator, occurrence))
    return by_line


def sample(lines: list[tuple[Path, int]], count: int, rng: random.Random) -> list[Mutant]:
    """Returns one mutant for each of `count` random lines. Fewer lines may have a mutation."""
    mutants: list[Mutant] = []
    known: dict[Path, dict[int, list[tuple[Operator, int]]]] = {}
    for path, line in rng.sample(lines, len(lines)):
        if len(mutants) == count:
            break
        source = (ROOT / path).read_text("utf-8")
        if path not in known:
            known[path] = mutations(source)
        if choices := known[path].get(line):
            mutated = mutate_code(source, *rng.choice(choices))
            with contextlib.suppress(SyntaxError):  # parso does not know all of Python's grammar
                compile(mutated, path, "exec")
                mutants.append(Mutant(path, line, source, mutated))
    return mutants


# ---------------------------------------------------------------------- choosing tests


def committed_with(path: Path, line: int) -> list[str]:
    """Returns the files of the commit that last changed a line, or all uncommitted files."""
    commit = git("blame", "--porcelain", f"-L{line},{line}", "--", str(path)).split()[0]
    change = ["show", "--format=", commit] if commit.strip("0") else ["diff", "HEAD"]
    return git(*change, "--name-only").splitlines()


def nearby_tests(copy: Path, mutant: Mutant) -> list[list[str]]:
    """Returns the arguments for one or two runs of pytest, the most promising tests first.

    The first run has the test files that were committed with the line. It also has the package's
    test files that are named after the module, import it, or are in the matching subdirectory. The
    second run has the package's other quick tests. If a package has no test directory, its test
    files are those that are named after it or import the module.
    """
    names = mutant.path.with_suffix("").parts[1:]  # such as quorate, raft, leader, progress
    parent, stem = ".".join(names[:-1]), names[-1]
    package = names[1] if len(names) > 1 else stem
    imports = re.compile(rf"\b{parent}\.{stem}\b|from {parent} import .*\b{stem}\b")
    directory, mirror = copy / "tests" / package, copy.joinpath("tests", *names[1:-1])
    has_directory = directory.is_dir()
    ranks: Counter[Path] = Counter()
    for file in sorted((directory if has_directory else copy / "tests").rglob("test_*.py")):
        is_sibling = file.parent == mirror != directory if has_directory else package in file.stem
        is_named = stem in file.stem and (has_directory or is_sibling)
        is_importer = bool(imports.search(file.read_text("utf-8")))
        ranks[file] = 4 * is_named + 2 * is_importer + is_sibling
    for name in committed_with(mutant.path, mutant.line):
        if re.fullmatch(r"tests/.*/test_\w+\.py", name) and (copy / name).is_file():
            ranks[copy / name] += 2
    nearest = [str(file) for file, rank in ranks.most_common() if rank]
    others = [str(file) for file, rank in ranks.items() if has_directory and not rank]
    runs = [(nearest, "not (soak or machines)"), (others, "not (soak or machines or long)")]
    return [["-m", markers, *files] for files, markers in runs if files]


# ---------------------------------------------------------------------- running tests


def copy_checkout(copy: Path) -> None:
    for name in git("ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0"):
        if (ROOT / name).is_file():
            (copy / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, copy / name)
    (copy / "build").symlink_to(ROOT / "build")  # tests look for other programs there


def write_module(path: Path, source: str) -> None:
    path.write_text(source, "utf-8")
    # Python would reuse the bytecode if the size and the second of the last change were the same.
    for bytecode in path.parent.glob(f"__pycache__/{path.stem}.*"):
        bytecode.unlink()


def first_failure(copy: Path, arguments: list[str], timeout_s: float) -> str | None:
    """Runs pytest, and returns the test or file that failed; "" if pytest did not name one."""
    environment = os.environ | {"PYTHONPATH": str(copy / "src"), "QUORATE_COMPILE": "0"}
    log = copy / "pytest.log"
    with log.open("w") as output:
        process = subprocess.Popen(
            [PYTHON, "-m", "pytest", "--quiet", "--exitfirst", "--tb=no", "--color=no", *arguments],
            cwd=copy,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    try:
        status = process.wait(timeout_s)
    finally:
        stop(process)
    if status in {0, 5}:  # 5 means that the markers selected no test
        return None
    failed = re.search(r"(?m)^(?:FAILED|ERROR) (tests/[^\s\[]+)", log.read_text(errors="replace"))
    return failed[1] if failed else ""


def stop(process: subprocess.Popen[bytes]) -> None:
    """Stops pytest and whatever it has left running."""
    try:
        process.send_signal(signal.SIGINT)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(_TEARDOWN_S)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def judge(copy: Path, mutant: Mutant, timeout_s: float) -> tuple[Outcome, str]:
    """Returns what became of a mutant, and a remark about its tests."""

    def run(source: str, arguments: list[str]) -> str | None:
        write_module(copy / mutant.path, source)
        try:
            return first_failure(copy, arguments, timeout_s)
        finally:
            write_module(copy / mutant.path, mutant.original)

    runs = nearby_tests(copy, mutant)
    try:
        for arguments in runs:
            if (failed := run(mutant.mutated, arguments)) is None:
                continue
            # Checking only the failed test is much quicker than running all tests beforehand.
            alone = [*arguments[:2], failed] if failed else arguments
            if run(mutant.original, alone) is not None:
                return Outcome.UNCLEAR, f"{failed or 'pytest'} also fails without the mutation"
            if run(mutant.mutated, alone) is None:
                return Outcome.UNCLEAR, f"{failed or 'pytest'} failed, but not a second time"
            return Outcome.KILLED, failed or "pytest crashed"
    except subprocess.TimeoutExpired:
        return Outcome.TIMED_OUT, f"no result in {timeout_s:g} s"
    return Outcome.SURVIVED, f"{sum(len(arguments[2:]) for arguments in runs)} test files"


def main() -> int:
    parser = argparse.ArgumentParser(prog="make mutate", description=__doc__)
    parser.add_argument("--since", required=True)
    parser.add_argument("--mutants", type=int, required=True)
    parser.add_argument("--seed", type=int, default=random.randrange(10_000))
    parser.add_argument("--seconds", type=float, required=True)
    parser.add_argument("--only", type=int, nargs="*")
    parser.add_argument("--paths", nargs="*", default=[])
    options = parser.parse_args()
    lines = changed_lines(options.since, options.paths)
    mutants = sample(lines, options.mutants, random.Random(options.seed))
    print(f"{len(mutants)} mutants in {len(lines)} changed lines, SEED={options.seed}", flush=True)
    counts: Counter[Outcome] = Counter()
    unkilled = []
    with tempfile.TemporaryDirectory(prefix="quorate-mutate-") as directory:
        copy = Path(directory).resolve()
        copy_checkout(copy)
        for number, mutant in enumerate(mutants, 1):
            if options.only and number not in options.only:
                continue
            outcome, remark = judge(copy, mutant, options.seconds)
            counts[outcome] += 1
            report = f"{number}. {mutant.path}:{mutant.line} {outcome} ({remark})\n{mutant.diff()}"
            print(report, flush=True)
            if outcome is not Outcome.KILLED:
                unkilled.append(report)
    if unkilled:
        print(
            "\nNot killed. ONLY='NUMBER ...' with the same SEED tries them again.",
            *unkilled,
            sep="\n",
        )
    print(", ".join(f"{counts[outcome]} {outcome}" for outcome in Outcome))
    return 1 if unkilled else 0


if __name__ == "__main__":
    for ending in (signal.SIGTERM, signal.SIGHUP):  # clean up as after Ctrl-C
        signal.signal(ending, signal.default_int_handler)
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
