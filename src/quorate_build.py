"""Quorate's build backend: setuptools, plus a compiled core if `QUORATE_COMPILE` is 1.

Compiling (see setup.py) takes minutes, and is not needed for a client or for trying Quorate out.
mypyc is installed only for builds that compile.
"""

import os
import shutil
import sys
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
    """Returns the build requirements: the compiler, and the packages whose types it reads."""
    if not _should_compile():
        return []
    settings = tomllib.loads(Path("pyproject.toml").read_text())
    return [settings["tool"]["quorate"]["compiler"], *settings["project"]["dependencies"]]


def build_wheel(
    wheel_directory: str,
    config_settings: ConfigSettings = None,
    metadata_directory: str | None = None,  # noqa: ARG001 - PEP 517
) -> str:
    """Builds a wheel, and returns its name."""
    for earlier in Path("build").glob("lib*"):  # setuptools would pack all that it finds there
        shutil.rmtree(earlier)
    return str(build_meta.build_wheel(wheel_directory, config_settings))


def _should_compile() -> bool:
    wanted = os.environ.get("QUORATE_COMPILE", "")
    if wanted not in {"", "0", "1"}:
        sys.exit(f"QUORATE_COMPILE is {wanted!r}: set it to 1 to compile, or to 0 not to")
    return wanted == "1"
