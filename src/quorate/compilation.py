"""Decides whether the core runs compiled or interpreted, before any of it is imported.

Each compiled module is stored next to its source file, and Python prefers the compiled one. The
source is used instead if `QUORATE_COMPILE` is 0, or if the source has changed since `make compile`.
A sub-interpreter, such as mod_wsgi creates, also uses the source: mypyc keeps a module's state in C
variables, and its classes get the main interpreter's objects.
"""

import _thread
import json
import os
import sys
import sysconfig
import zlib
from importlib.machinery import EXTENSION_SUFFIXES, SOURCE_SUFFIXES, FileFinder, SourceFileLoader
from pathlib import Path

COMPILE_VARIABLE = "QUORATE_COMPILE"
HOW_TO_COMPILE = (
    "in Quorate's source, run `make wheel` and install that wheel, or run `QUORATE_COMPILE=1 pip "
    "install --force-reinstall --no-deps .`, or `make compile` for the checkout's own .venv"
)

_PACKAGE = Path(__file__).parent


def _is_outdated(directory: Path) -> bool:
    """Whether a source was changed after it was compiled in a checkout."""
    record = directory / "compiled.json"  # written by setup.py; a wheel has none
    if not record.exists():
        return False
    try:
        return any(
            # Each new process pays for this, so it reads only the files that have been touched.
            os.stat(f"{directory}/{name}").st_mtime_ns != modified_ns  # noqa: PTH116 - faster
            and zlib.crc32((directory / name).read_bytes()) != checksum
            for name, modified_ns, checksum in json.loads(record.read_bytes())
        )
    except FileNotFoundError, ValueError:  # a source is gone, or the build did not finish
        return True


def _source_finder(directory: str) -> FileFinder:
    """A path hook that hides the compiled modules in this package's directories."""
    if not (directory.startswith(f"{_PACKAGE}{os.sep}") and Path(directory).is_dir()):
        raise ImportError("another hook finds the modules in this directory")
    return FileFinder(directory, (SourceFileLoader, SOURCE_SUFFIXES))


def reason_not_to_load(binary: Path) -> str:
    """Returns why a library built by setup.py cannot be used, or how to fix that; else empty."""
    if not binary.exists():
        return HOW_TO_COMPILE
    if os.environ.get(COMPILE_VARIABLE) == "0":
        return f"{COMPILE_VARIABLE} is 0"
    if not _thread._is_main_interpreter():  # type: ignore[attr-defined]  # noqa: SLF001 - no imports
        return "this is a sub-interpreter; with mod_wsgi, set `WSGIApplicationGroup %{GLOBAL}`"
    if _is_outdated(binary.parent):
        return "its source has changed, so run `make compile` again"
    return ""


_CORE = _PACKAGE / f"core__mypyc{EXTENSION_SUFFIXES[0]}"
_REASON = reason_not_to_load(_CORE)
if _REASON and _CORE.exists():
    sys.path_hooks.insert(0, _source_finder)

IS_COMPILED = not _REASON
BUILD = "compiled" if IS_COMPILED else "interpreted"


def _is_python_optimised() -> bool:
    # Debian and Ubuntu ship an optimised Python, but record the options of a different build.
    options = sysconfig.get_config_var("CONFIG_ARGS") or ""
    return "--enable-optimizations" in options or sys.base_prefix == "/usr"


def advice_on_speed() -> list[str]:
    """Returns a line for each way in which this installation is slow, the worst first."""
    lines = []
    if not IS_COMPILED:
        lines.append(f"the core is interpreted, which is two to five times slower: {_REASON}")
    if not _is_python_optimised():
        lines.append(
            "this Python was built without --enable-optimizations, which costs 5 to 20% of the "
            "speed: use the Python from a Linux distribution or from the `python` container image"
        )
    return lines
