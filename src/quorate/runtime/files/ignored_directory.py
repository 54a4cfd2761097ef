"""Directories for data that often lie inside a user's project."""

from pathlib import Path


def make_ignored_directory(path: Path) -> None:
    """Makes a directory that Git ignores. One that exists is left as it is: it may be a project."""
    if not path.is_dir():
        path.mkdir(parents=True, exist_ok=True)
        (path / ".gitignore").write_text("*\n")
