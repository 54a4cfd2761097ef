"""How pip builds Quorate: as setuptools does, but the core of a wheel is compiled (setup.py).

An editable install compiles nothing, so it does not wait for mypyc to be installed either.
"""

import os
import shlex
import shutil
import sys
import sysconfig
import tomllib
from pathlib import Path

from setuptools import build_meta
from setuptools.build_meta import (
    build_editable,
    build_sdist,
    prepare_metadata_for_build_editable,
    prepare_metadata_for_build_wheel,
)

__all__ = [
    "build_editable",
    "build_sdist",
    "build_wheel",
    "get_requires_for_build_wheel",
    "prepare_metadata_for_build_editable",
    "prepare_metadata_for_build_wheel",
]

ConfigSettings = dict[str, str | list[str]] | None


def get_requires_for_build_wheel(config_settings: ConfigSettings = None) -> list[str]:  # noqa: ARG001 - PEP 517
    """Returns the compiler, and the packages with the types that it reads."""
    if not _should_compile():
        return []
    settings = tomllib.loads(Path("pyproject.toml").read_text())
    return [settings["tool"]["quorate"]["compiler"], *settings["project"]["dependencies"]]


def build_wheel(
    wheel_directory: str,
    config_settings: ConfigSettings = None,
    metadata_directory: str | None = None,  # noqa: ARG001 - PEP 517
) -> str:
    """Builds a wheel, and returns its name. A failing compiler matters only if it was asked for."""
    for earlier in Path("build").glob("lib*"):  # setuptools would pack all that it finds there
        shutil.rmtree(earlier)
    if _should_compile():
        is_required = os.environ.get("QUORATE_COMPILE") == "1"
        os.environ["QUORATE_COMPILE"] = "1"
        try:
            return str(build_meta.build_wheel(wheel_directory, config_settings))
        except SystemExit as failure:
            if is_required:
                raise
            sys.stderr.write(f"{failure}\n")
            os.environ["QUORATE_COMPILE"] = "0"
    sys.stderr.write(
        "Quorate is not compiled, and will be slower: see docs/reference/performance.md\n"
    )
    return str(build_meta.build_wheel(wheel_directory, config_settings))


def _should_compile() -> bool:
    """Whether `QUORATE_COMPILE` says so, or else whether the machine has the tools."""
    wanted = os.environ.get("QUORATE_COMPILE", "")
    if wanted not in {"", "0", "1"}:
        sys.exit(f"QUORATE_COMPILE is {wanted!r}: set it to 1 to compile, or to 0 not to")
    if wanted:
        return wanted == "1"
    compiler = shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc")[0]
    has_headers = Path(sysconfig.get_path("include"), "Python.h").exists()
    return has_headers and shutil.which(compiler) is not None
