"""Earlier releases: their code from the repository's history, beside the code of this checkout."""

import contextlib
import functools
import io
import subprocess
import sys
import tarfile
import tempfile
import tomllib
from pathlib import Path

from tests.support.steady import STEADY_QUORATE, steady

from quorate.wire.announcement import LEVELS

RELEASES = {
    "0.1.0": ("1ef8e93", 1),
    "0.2.0": ("0a299c1", 6),
    "0.3.0": ("59b7f0da", 7),
    "0.4.0": ("6fc4a9a6", 8),
    "0.5.0": ("0fe276a8", 9),
    "0.6.0": ("a26e5158", 10),
    "0.7.0": ("5af06912", 10),
    "0.8.0": ("56981451", 11),
}
"""The commit and the highest level of each release. The data of all of them must open."""
PREVIOUS, PREVIOUS_LEVEL = [*RELEASES.values()][-1]
"""The previous release. Only its nodes, proxies and workers must work with this checkout's."""
COMMIT, LEVEL_6 = RELEASES["0.1.0"][0], RELEASES["0.2.0"][0]
"""The commits whose code the first recorders run."""

_ROOT = Path(__file__).parents[3]


def program_with_draft(draft):
    """This checkout's `quorate` command, with another number for the draft of its latest level."""
    code = (
        "from quorate.wire import announcement as a; "
        f"a.LEVELS = a.Levels(1, a.LEVELS.highest, draft={draft}); "
        "from quorate.cli.main import main; main()"
    )
    return steady("-c", code)


NEXT_RELEASE = program_with_draft(0) if LEVELS.draft else STEADY_QUORATE
"""Raises an existing cluster to the latest level, even while that is a draft."""


class NoHistoryError(Exception):
    """This checkout does not have the commit; the text says how to get it."""


@functools.cache
def released_python(commit=COMMIT):
    """The command that runs this interpreter with the release's code in place of this checkout's.

    Raises:
        NoHistoryError: the commit is not in this checkout.
    """
    source = _ROOT / "build/released" / commit  # shared, so that each module is compiled once
    if not source.exists():
        _unpack(commit, source)
    python = ("env", f"PYTHONPATH={source}:{_ROOT}", sys.executable, "-P")
    where = subprocess.check_output(
        [*python, "-c", "import quorate; print(quorate.__file__)"], text=True
    )
    assert Path(where.strip()).is_relative_to(source), f"{where} is not the release's code"
    return python


def released_program(commit=COMMIT):
    """The `quorate` command of any release, with real timeouts; see `released_python`."""
    return (*released_python(commit), "-m", "quorate.cli")


def _unpack(commit, source):
    git = ["git", "-C", str(_ROOT), "archive", "--format=tar", commit, "src", "pyproject.toml"]
    try:
        archive = subprocess.run(git, capture_output=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError) as error:
        raise NoHistoryError(
            f"commit {commit} is not in this checkout: run the tests in a full clone "
            "(`git fetch --unshallow` completes a shallow one)"
        ) from error
    source.parent.mkdir(parents=True, exist_ok=True)
    with (
        tempfile.TemporaryDirectory(dir=source.parent) as directory,
        tarfile.open(fileobj=io.BytesIO(archive)) as files,
    ):
        files.extractall(directory)
        _write_metadata(Path(directory))
        with contextlib.suppress(OSError):  # another worker was quicker
            Path(directory, "src").rename(source)


def _write_metadata(tree):
    """Gives the release its own version and entry points, which hide those of this checkout."""
    project = tomllib.loads((tree / "pyproject.toml").read_text())["project"]
    metadata = tree / f"src/quorate-{project['version']}.dist-info"
    metadata.mkdir()
    (metadata / "METADATA").write_text(f"Name: quorate\nVersion: {project['version']}\n")
    with (metadata / "entry_points.txt").open("w") as file:
        for group, entries in project.get("entry-points", {}).items():
            print(f"[{group}]", *map(" = ".join, entries.items()), sep="\n", file=file)
