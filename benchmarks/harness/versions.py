"""Other versions of Quorate: commits, and the directories of other checkouts."""

import os
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Sequence
from pathlib import Path

from benchmarks.harness.systems.load import BUILD
from benchmarks.harness.turns import report

from quorate.cli.up.cluster import QUORATE
from quorate.compilation import COMPILE_VARIABLE, IS_COMPILED


def program_of(version: str, command: Sequence[str] = QUORATE) -> tuple[str, ...]:
    """Returns the `quorate` command of a checkout as it is, or of a commit.

    A commit is compiled if this checkout is. It stays in `build/commits/` for the next time. The
    word `interpreted` names this checkout without its compiled core. `command` replaces `quorate`
    with another Python program, which then imports that version.
    """
    if version == "interpreted":
        return ("env", f"{COMPILE_VARIABLE}=0", *command)
    is_checkout = (Path(version) / "src/quorate").is_dir()
    sources = Path(version).absolute() if is_checkout else _unpack(version)
    return ("env", f"PYTHONPATH={_write_metadata(sources)}:{sources / 'src'}", *command)


def version_of(checkout: Path) -> str:
    return tomllib.loads((checkout / "pyproject.toml").read_text())["project"]["version"]


def _write_metadata(sources: Path) -> Path:
    """Returns a folder for the import path, with the version and the entry points for Celery."""
    version = version_of(sources)
    folder = BUILD / "versions" / version / "quorate.dist-info"
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "METADATA").write_text(f"Name: quorate\nVersion: {version}\n")
    project = tomllib.loads((sources / "pyproject.toml").read_text())["project"]
    lines = (
        f"[{group}]\n{name} = {target}\n"
        for group, targets in project.get("entry-points", {}).items()
        for name, target in targets.items()
    )
    (folder / "entry_points.txt").write_text("".join(lines))
    return folder.parent


def _unpack(version: str) -> Path:
    command = ["git", "rev-parse", "--verify", "--quiet", f"{version}^{{commit}}"]
    commit = subprocess.run(command, capture_output=True, check=False, text=True).stdout.strip()
    if not commit:
        sys.exit(f"{version} is neither a commit nor the directory of a checkout")
    directory = BUILD / "commits" / f"{commit[:12]}-{'compiled' if IS_COMPILED else 'interpreted'}"
    if directory.exists():
        return directory
    new = directory.with_suffix(".new")  # an interrupted build is never used
    shutil.rmtree(new, ignore_errors=True)
    archive = subprocess.run(["git", "archive", commit], capture_output=True, check=True).stdout
    new.mkdir(parents=True)
    subprocess.run(["tar", "--extract", "--directory", new], input=archive, check=True)
    if IS_COMPILED:
        report(f"compiling {version}, which takes some minutes")
        subprocess.run(
            [sys.executable, "setup.py", "--quiet", "build_ext", "--inplace"],
            check=True,
            cwd=new,
            env=os.environ | {COMPILE_VARIABLE: "1"},
            stdout=sys.stderr,
        )
    return new.rename(directory)
