"""Generates the manual's reference pages and the alert rules from the product's definitions.

Each module here defines a function `pages`, which maps file paths to their generated contents.
`make reference` writes these files, and a test fails if a file is out of date.
"""

import importlib
import pkgutil
from pathlib import Path

ROOT = Path(__file__).parents[2]
REFERENCE = ROOT / "docs/reference"


def generated_note(source: str) -> str:
    """Returns the comment that tells the editor of a page where its text comes from."""
    return f"<!-- `make reference` writes this from {source}. -->\n"


def after_written_part(path: Path, source: str, text: str) -> dict[Path, str]:
    """Returns the page at `path`, with everything after the generated note replaced by `text`."""
    note = generated_note(source)
    return {path: path.read_text("utf-8").partition(note)[0] + note + text}


def all_pages() -> dict[Path, str]:
    pages: dict[Path, str] = {}
    for module in pkgutil.iter_modules(__path__):
        if module.name != "__main__":
            pages |= importlib.import_module(f"{__name__}.{module.name}").pages()
    return pages
