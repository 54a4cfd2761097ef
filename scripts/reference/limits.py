"""The tables of the settings classes on the page of limits."""

import inspect
import pkgutil
import re
from pathlib import Path

import msgspec
from scripts.reference import REFERENCE

PAGE = REFERENCE / "limits.md"
SECTION = re.compile(r"^(`(quorate[\w.]+)`:.*\n(?:.+\n)*\n)(?:\|.*\n)+", re.MULTILINE)
"""A paragraph that begins with the path of a class, and the table after it."""


def descriptions(settings: type) -> dict[str, str]:
    """Returns the section `Attributes` of a docstring, by field."""
    section = inspect.cleandoc(settings.__doc__ or "").partition("Attributes:\n")[2]
    entries = re.findall(r"^    (\w+): (.*(?:\n {8}.*)*)", section, re.MULTILINE)
    return {name: " ".join(text.split()) for name, text in entries}


def shown(name: str, default: object) -> str:
    """Returns a default with the unit that the name of its field implies."""
    if isinstance(default, msgspec.Struct):
        return f"`{type(default).__name__}()`"
    if not isinstance(default, int) or isinstance(default, bool):
        return f"`{default}`"
    units: dict[str, int] = {}
    if name.endswith(("_bytes", "_state")):
        units = {"GiB": 2**30, "MiB": 2**20, "KiB": 2**10}
    elif name.endswith("_us"):
        units = {"min": 60_000_000, "s": 1_000_000, "ms": 1000}
    elif name.endswith("_ms"):
        units = {"min": 60_000, "s": 1000, "ms": 1}
    for unit, size in units.items():
        if default and default % size == 0:
            return f"{default // size:,} {unit}"
    return f"{default:,}"


def table(settings: type[msgspec.Struct]) -> str:
    """Returns a row for each field, in the order of the docstring."""
    texts, defaults = descriptions(settings), settings()
    assert set(texts) == set(settings.__struct_fields__), f"{settings}: describe each field"
    rows = (
        f"| `{name}` | {shown(name, getattr(defaults, name))} | {text} |\n"
        for name, text in texts.items()
    )
    return "| field | default | meaning |\n|---|---|---|\n" + "".join(rows)


def pages() -> dict[Path, str]:
    text = PAGE.read_text("utf-8")
    return {PAGE: SECTION.sub(lambda found: found[1] + table(pkgutil.resolve_name(found[2])), text)}
