"""Generates `benchmarks/README.md`, which lists each benchmark with its docstring summary."""

import ast
from pathlib import Path

from benchmarks import SUBJECTS
from scripts.reference import ROOT, generated_note

INTRODUCTION = """\
# Benchmarks

Run a benchmark from the root of a checkout, after `make compile`:

```sh
.venv/bin/python -m benchmarks.speed.comparison --against HEAD~1
```

Each file describes its options at the top. The results are in
[Performance](../docs/reference/performance.md), and `make figures` updates them
([`figures.py`](figures.py)). `harness/` contains the shared code, which generates load, runs the
systems that Quorate is compared with, and takes paired measurements.

A local SSD can fsync in 0.2 ms, but a cloud disk takes 1 to 2 ms. To measure such a disk, give
`comparison`, `job_rates` or `proxy` the option `--fsync-delay-ms 1`. It lengthens each fsync of all
systems, and the benchmark prints the resulting fsync time.

"""


def row(program: Path) -> str:
    summary = (ast.get_docstring(ast.parse(program.read_bytes())) or "").partition("\n")[0]
    return f"| [`{program.stem}`]({program.parent.name}/{program.name}) | {summary} |\n"


def pages() -> dict[Path, str]:
    folder = ROOT / "benchmarks"
    tables = "".join(
        f"\n## {title}\n\n| name | what it does |\n|---|---|\n"
        + "".join(map(row, sorted((folder / subject).glob("*.py"))))
        for subject, title in SUBJECTS.items()
    )
    return {folder / "README.md": INTRODUCTION + generated_note("their docstrings") + tables}
